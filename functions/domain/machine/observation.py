"""The steps that Regrow would have taken for a machine in a group that it only observes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from functions.domain.objects.resources import InstanceId


@dataclass(frozen=True)
class Observation:
    """A problem of one machine. `steps` are the first steps that Regrow would have taken.

    `until` is when the problem ended without Regrow. It is None while the problem lasts.
    `drained_by_others` means that another tool has drained the Node.
    """

    instance: InstanceId
    group: str
    verdict: str
    reason: str
    steps: tuple[str, ...]
    since: datetime
    until: datetime | None = None
    drained_by_others: bool = False
