"""The record of a renewal, which replaces the outdated machines of one group.

Only the renewal pass writes the record. The operator's commands store requests, which it answers.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.objects.resources import InstanceId

# A request to start that no pass has answered by then must not surprise the operator later.
REQUEST_VALID_FOR = timedelta(minutes=15)


class Stage(Enum):
    # A condition for the start is not met. The renewal continues by itself.
    WAITING = "waiting"
    RUNNING = "running"
    # The window has closed. The next one continues.
    POSTPONED = "postponed"
    FINISHED = "finished"
    STOPPED = "stopped"
    FAILED = "failed"


@dataclass(frozen=True)
class Attempt:
    """One instance refresh, or the replacement of one control plane.

    It stays in the record until the refresh has ended and Regrow has undone its own changes.

    - `outdated_count`: how many machines were outdated at its start.
    - `previous_refresh`: the id of the group's latest refresh before it. StartInstanceRefresh has
      no client token, so only this shows whose refresh runs after a lost answer.
    - `protected`: the workers that Regrow protects from scale-in: current ones, and outdated
      ones that the gate has not permitted or that go later.
    - `launching`: the new machines that had not joined at the last pass.
    - `released`: new workers whose launch hook may be completed. Others wait since `held_since`.
    - `drained_at`: since when only the successors of evicted pods are missing.
    - `drained_first`: the last worker that Regrow has begun to drain while it was in service.
    - `start_error`: why Auto Scaling has refused to start the refresh.
    """

    started_at: datetime
    outdated_count: int = 0
    control_plane: InstanceId | None = None
    previous_refresh: str = ""
    refresh: str = ""
    skips_matching: bool = False
    protected: tuple[InstanceId, ...] = ()
    launching: tuple[InstanceId, ...] = ()
    released: tuple[InstanceId, ...] = ()
    held_since: datetime | None = None
    drained_at: datetime | None = None
    draining_count: int = 0
    drained_first: InstanceId | None = None
    drained_first_since: datetime | None = None
    start_error: str = ""


@dataclass(frozen=True)
class Renewal:
    """The latest renewal of a group.

    - `reason`: what it waits for, or why it has ended. It was last changed at `changed_at`.
    - `since`: when it was requested, or when its window found outdated machines.
    - `target`: the `Launches.fingerprint` that it renews to.
    - `total`, `remaining`: its outdated machines. Both are 0 until a pass has counted them.
    - `answered`: the time of the last request that a pass has applied.
    - `replaced_at`: since when the last new control plane serves.
    - `progress_at`: when a machine last left, or it last waited for a pause or another renewal.
    - `details`: further lines about a failure or a refusal. `is_unreported` holds until its alert
      is sent.
    - `is_blocked`: `reason` names an obstacle, such as a PDB, and not work that is under way.
    """

    group: str
    stage: Stage
    reason: str
    since: datetime
    changed_at: datetime
    by_command: bool = False
    target: str = ""
    total: int = 0
    remaining: int = 0
    attempt: Attempt | None = None
    answered: datetime | None = None
    replaced_at: datetime | None = None
    details: str = ""
    is_unreported: bool = False
    progress_at: datetime | None = None
    is_blocked: bool = False

    @property
    def waits_since(self) -> datetime:
        return self.progress_at or self.changed_at

    @property
    def is_open(self) -> bool:
        return self.stage in (Stage.WAITING, Stage.RUNNING)

    @property
    def needs_pass(self) -> bool:
        """Return whether it is open, or has something left to undo or to report."""
        return self.is_open or self.attempt is not None or self.is_unreported

    @property
    def not_replaced(self) -> int:
        """Return the `remaining` machines and those that are being drained.

        A control plane ends before its successor joins, so it counts until its attempt is over.
        """
        draining = self.attempt.draining_count if self.attempt else 0
        at_start = self.attempt.outdated_count if self.attempt and self.attempt.control_plane else 0
        return min(self.total, max(self.remaining + draining, at_start))

    def at_stage(self, stage: Stage, reason: str, now: datetime) -> Renewal:
        if (stage, reason) == (self.stage, self.reason):
            return self
        return replace(self, stage=stage, reason=reason, changed_at=now, is_blocked=False)

    def waiting_for(self, reason: str, now: datetime, *, is_blocked: bool = False) -> Renewal:
        return replace(self.at_stage(self.stage, reason, now), is_blocked=is_blocked)

    def failed(self, reason: str, now: datetime, details: str = "") -> Renewal:
        return replace(
            self.at_stage(Stage.FAILED, reason, now), details=details, is_unreported=True
        )

    def refused(self, reason: str, now: datetime, details: str) -> Renewal:
        """Return it stopped, because the gate keeps all machines that are still outdated."""
        return replace(self.failed(reason, now, details), stage=Stage.STOPPED)

    @property
    def is_refused(self) -> bool:
        return self.stage is Stage.STOPPED and bool(self.details)


@dataclass(frozen=True)
class RenewalRequest:
    group: str
    at: datetime
    stop: bool = False


@dataclass(frozen=True)
class Refresh:
    """An instance refresh (Auto Scaling API reference, InstanceRefresh)."""

    id: str
    status: str
    reason: str = ""
    # None while it is pending.
    started_at: datetime | None = None

    @property
    def is_active(self) -> bool:
        return self.status in (
            "Pending",
            "InProgress",
            "Cancelling",
            "RollbackInProgress",
            "Baking",
        )


def refresh_preferences(*, extra_percent: int, skips_matching: bool) -> dict[str, int | str]:
    return {
        # Auto Scaling launches first only if the maximum is given, even if that is 100.
        "MinHealthyPercentage": 100,
        "MaxHealthyPercentage": 100 + extra_percent,
        # The launch hook sets the pace. The default would be the health check's grace period.
        "InstanceWarmup": 0,
        "SkipMatching": skips_matching,
        "ScaleInProtectedInstances": "Ignore",
        "StandbyInstances": "Ignore",
    }


@dataclass(frozen=True)
class Evicted:
    """The Ready pods that a drain began to evict `at` that time, counted by `Pod.workload`."""

    group: str
    instance: InstanceId
    at: datetime
    counts: tuple[tuple[str, int], ...]


def answer(renewal: Renewal | None, request: RenewalRequest, now: datetime) -> Renewal | None:
    """Return the group's renewal with this request applied, unless it is old or answered."""
    is_answered = renewal and renewal.answered and request.at <= renewal.answered
    if is_answered or (now - request.at > REQUEST_VALID_FOR and not request.stop):
        return renewal
    if request.stop:
        if renewal is None or not renewal.is_open or request.at < renewal.since:
            return renewal
        stopped = renewal.at_stage(Stage.STOPPED, "you have stopped it", request.at)
        return replace(stopped, answered=request.at)
    if renewal and renewal.is_open:
        return replace(renewal, by_command=True, answered=request.at)
    return Renewal(
        request.group,
        Stage.WAITING,
        "Regrow checks whether it may start",
        since=request.at,
        changed_at=request.at,
        by_command=True,
        attempt=renewal.attempt if renewal else None,
        answered=request.at,
        replaced_at=renewal.replaced_at if renewal else None,
    )
