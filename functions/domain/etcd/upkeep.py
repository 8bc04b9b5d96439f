"""What control planes report about their certificates and their member's database."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.objects.resources import InstanceId

YEAR = timedelta(days=365)
WARNED_AHEAD = timedelta(days=60)


class Task(Enum):
    RENEW_CERTIFICATES = "renew-certificates"
    COMPACT = "compact"
    DEFRAGMENT = "defragment"
    DISARM = "disarm"


@dataclass(frozen=True)
class Certificate:
    file: str
    not_before: datetime
    not_after: datetime

    @property
    def lifetime(self) -> timedelta:
        """A year at most, because kubeadm may date a certificate back to its authority's start."""
        return min(self.not_after - self.not_before, YEAR)

    @property
    def renew_at(self) -> datetime:
        return self.not_after - self.lifetime / 3

    @property
    def warn_at(self) -> datetime:
        return self.not_after - min(WARNED_AHEAD, self.lifetime / 6)


@dataclass(frozen=True)
class DatabaseSize:
    """All values are bytes. A `quota` of 0 means that there is none."""

    size: int
    in_use: int
    quota: int


@dataclass(frozen=True)
class Outcome:
    at: datetime
    error: str = ""


@dataclass(frozen=True)
class Report:
    """The answer of one machine. While it `works_on` a task, the other fields are empty.

    `certificate` is the first of kubeadm's to end, and `authority` the first of the three.
    `has_ca_keys` is false with an external CA, and if the SSM document is too old to say it.
    """

    certificate: Certificate | None = None
    authority: Certificate | None = None
    kubelet: Certificate | None = None
    database: DatabaseSize | None = None
    ended: Mapping[Task, Outcome] = field(default_factory=dict, hash=False)
    works_on: Task | None = None
    has_ca_keys: bool = False


@dataclass(frozen=True)
class Upkeep:
    """The record in the table.

    - `due_at`: when the sweep orders the next pass.
    - `quiet_until`: no task begins earlier, because the last one may still take effect.
    - `reports`: the last whole answer of each machine.
    - `problem`: why a machine has not answered, or has not accepted its task.
    - `working`: which machine works on which task.
    - `problem_since`: since when there is a problem, or a machine is at work.
    """

    read_at: datetime
    due_at: datetime
    quiet_until: datetime
    reports: Mapping[InstanceId, Report] = field(default_factory=dict, hash=False)
    waits_for: str = ""
    problem: str = ""
    problem_since: datetime | None = None
    working: str = ""

    def ending_soon(self, now: datetime) -> Certificate | None:
        """Return the first to end of the certificates and authorities that deserve a warning."""
        ending = []
        for report in self.reports.values():
            if report.certificate and report.certificate.warn_at <= now:
                ending.append(report.certificate)
            if report.authority and report.authority.not_after - now <= YEAR:
                ending.append(report.authority)
        return min(ending, key=lambda one: one.not_after, default=None)
