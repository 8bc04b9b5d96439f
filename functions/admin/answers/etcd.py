"""etcd's members, snapshots, restores and rehearsals."""

from typing import Any, NotRequired, TypedDict


class UnknownReport(TypedDict):
    reason: str


class MemberReport(TypedDict):
    # A member has no name until it has started for the first time.
    name: str
    is_learner: bool
    is_leader: bool
    responds: bool
    alarms: list[str]
    version: str | None


class EtcdReport(TypedDict, total=False):
    """If etcd was not read, this has only the `reason`."""

    members: list[MemberReport]
    linearizable: bool
    reason: str


class ControlPlaneReport(TypedDict):
    etcd: EtcdReport
    snapshot_at: str | UnknownReport | None


class SnapshotReport(TypedDict):
    key: str
    at: str
    revision: int | None
    kubernetes: str | None
    authorities_saved: bool
    # Only a snapshot that the operator has chosen has this.
    bucket: NotRequired[str]


class SnapshotList(TypedDict):
    at: str
    snapshots: list[SnapshotReport]


class RehearsalReport(TypedDict):
    machine: str
    snapshot: SnapshotReport
    opens_authorities: bool
    began_at: str
    at: str
    result: str
    error: str | None
    counts: dict[str, int]


class RehearsalsReport(TypedDict):
    """The fields are those of `Rehearsals`."""

    open: RehearsalReport | None
    last: RehearsalReport | None
    verdict: RehearsalReport | None
    checked_at: str | None
    waits_for: str | None


class ObstacleReport(TypedDict):
    reason: str
    remedy: str | None
    alerts: NotRequired[bool]


class ReadinessReport(TypedDict):
    """What would stop a restore if the quorum were lost now."""

    setting: str
    saves_authorities: bool
    # These two are empty if nothing would stop that remedy. `obstacles` adds what helps.
    against_survivor: list[str]
    against_snapshot: list[str]
    obstacles: list[ObstacleReport]
    # The snapshots are useless, and the operator has not chosen that.
    unrestorable: ObstacleReport | None
    unread: list[str]
    warnings: list[str]
    protected: bool
    loses_at_most_s: int | None
    rehearses: bool
    rehearsals: RehearsalsReport


class SurvivorReport(TypedDict):
    machine: str
    zone: str | None
    state: str | None
    lifecycle_state: str | None
    # yes, damaged, outdated, incomplete, no or unknown. `problem` explains the last.
    data: str
    problem: str | None
    data_not_older_than: str | None
    cluster_id: str | None
    member_id: str | None
    revision: int | None


class EvidenceReport(TypedDict):
    has_quorum: bool
    desired: int
    # Each control plane that is not proven to be terminated.
    machines: list[SurvivorReport]
    snapshot: SnapshotReport | None
    pause: str | None


class RemedyReport(TypedDict):
    kind: str
    reason: str
    loss: str
    machines: list[str]
    broken_hosts: list[str]
    survivors: list[str]
    snapshot: SnapshotReport | None
    data_not_older_than: str | None
    warning: str | None


class RefusalReport(TypedDict):
    obstacle: str
    reason: str
    lifted_by: str | None


class RestoreStep(TypedDict):
    stage: str
    at: str
    text: str


class RestoreSource(TypedDict):
    machine: str
    revision: int
    written_at: str
    snapshot: SnapshotReport | None


class RestoreReport(TypedDict):
    number: int
    open: bool
    stage: str
    # None for an automatic restore.
    requested_at: str | None
    begins_at: str
    remedy: RemedyReport
    steps: list[RestoreStep]
    waits_for: str | None
    # None until the data is chosen.
    source: RestoreSource | None
    # The lines of the alert about its end.
    report: list[str]


class Intervals(TypedDict):
    regular_s: float
    wanted_s: float | None
    # The true interval of frequent snapshots, or None if none are taken.
    frequent_s: int | None


class RestoreAnswer(TypedDict):
    """`restore` is the latest restore. In the answer to a stop, it is the one that will end."""

    at: str
    restore: RestoreReport | None
    did: NotRequired[str]


class RestoreProgress(RestoreAnswer):
    rehearsals: RehearsalsReport


class RestorePreview(RestoreAnswer):
    """While a restore is under way, the machines are not asked, and their fields are None."""

    cluster: str
    evidence: EvidenceReport | None
    readiness: ReadinessReport | None
    remedy: RemedyReport | None
    # What a request for this remedy must contain.
    accept: dict[str, Any] | None
    refused: RefusalReport | None
    # The control planes join by the operator's own script.
    protected: bool
    # The last snapshot up to the time that was asked for. `readiness` is then about it.
    chosen: NotRequired[SnapshotReport]
    intervals: NotRequired[Intervals]
