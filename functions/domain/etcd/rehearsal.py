"""The records of rehearsals, in which a serving control plane restores a snapshot beside etcd."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum

from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.snapshots import PassedOver
from functions.domain.objects.resources import InstanceId


class Result(Enum):
    RUNNING = "running"
    PASSED = "passed"
    FAILED = "failed"
    # It has ended without a verdict, for example because the machine had no room.
    POSTPONED = "postponed"


@dataclass(frozen=True)
class RehearsalReport:
    """`counts` says how many keys, nodes, namespaces and secrets the restored etcd had."""

    result: Result
    error: str = ""
    counts: Mapping[str, int] = field(default_factory=dict, hash=False)


@dataclass(frozen=True)
class Rehearsal:
    """`subject` stands for all that can break a restore, and `at` is the time of `report`."""

    machine: InstanceId
    snapshot: StoredSnapshot
    opens_authorities: bool
    subject: str
    began_at: datetime
    at: datetime
    report: RehearsalReport = RehearsalReport(Result.RUNNING)

    @property
    def number(self) -> int:
        """A machine tells rehearsals apart by six digits, also after the table was lost."""
        return 1 + int(self.began_at.timestamp()) % 999_999


@dataclass(frozen=True)
class Rehearsals:
    """The record in the table. `version` rises with each write.

    - `open`: a rehearsal whose machine may still read the backup.
    - `last`: the last one that has ended.
    - `verdict`: the last one that has passed or failed.
    - `failures`: how many have failed since one has passed, with the snapshot of `proven_at`.
    - `checked_at`: when a pass has last decided whether one begins. That answers each request.
    - `waits_for`: why none has begun then.
    - `passed_over`: the snapshots that have failed.
    """

    version: int = 0
    open: Rehearsal | None = None
    last: Rehearsal | None = None
    verdict: Rehearsal | None = None
    checked_at: datetime | None = None
    waits_for: str = ""
    passed_over: tuple[PassedOver, ...] = ()
    failures: int = 0
    proven_at: datetime | None = None
