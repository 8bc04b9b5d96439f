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
    # Its alarms in etcd, such as `NOSPACE`.
    alarms: list[str]
    version: str | None


class EtcdReport(TypedDict, total=False):
    """If etcd was not read, this has only the `reason`."""

    members: list[MemberReport]
    linearizable: bool
    reason: str


class ControlPlaneReport(TypedDict):
    etcd: EtcdReport
    # The time of the last snapshot.
    snapshot_at: str | UnknownReport | None


class SnapshotReport(TypedDict):
    # Its key in the S3 bucket.
    key: str
    at: str
    # The revision of etcd that it has.
    revision: int | None
    kubernetes: str | None
    # The certificate authorities were saved with it.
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
    # The rehearsal that runs now.
    open: RehearsalReport | None
    last: RehearsalReport | None
    # The last one that has passed or failed.
    verdict: RehearsalReport | None
    checked_at: str | None
    waits_for: str | None


class ObstacleReport(TypedDict):
    reason: str
    remedy: str | None
    # Regrow sends an alert about it.
    alerts: NotRequired[bool]


class ReadinessReport(TypedDict):
    """What would stop a restore if the quorum were lost now."""

    # The value of `REGROW_RESTORE`.
    setting: str
    saves_authorities: bool
    # What would stop a restore from a surviving control plane.
    against_survivor: list[str]
    # What would stop a restore from a snapshot.
    against_snapshot: list[str]
    # All obstacles, with what helps.
    obstacles: list[ObstacleReport]
    # Stable. Why no snapshot would bring a lost cluster back, unless the operator has chosen that.
    unrestorable: ObstacleReport | None
    # What Regrow could not check.
    unread: list[str]
    warnings: list[str]
    # The control planes join by the operator's own script.
    protected: bool
    # The time between snapshots, or the age of the last one if that is longer.
    loses_at_most_s: int | None
    # A restore is rehearsed each day.
    rehearses: bool
    rehearsals: RehearsalsReport


class SurvivorReport(TypedDict):
    machine: str
    zone: str | None
    # The state of the instance in EC2.
    state: str | None
    lifecycle_state: str | None
    # Whether it has usable data: `yes`, `damaged`, `outdated`, `incomplete`, `no` or `unknown`.
    data: str
    # Why that is unknown.
    problem: str | None
    # Its data has all writes before this time.
    data_not_older_than: str | None
    cluster_id: str | None
    member_id: str | None
    revision: int | None


class EvidenceReport(TypedDict):
    has_quorum: bool
    # How many control planes the cluster should have.
    desired: int
    # Each control plane that is not proven to be terminated.
    machines: list[SurvivorReport]
    snapshot: SnapshotReport | None
    pause: str | None


class RemedyReport(TypedDict):
    kind: str
    reason: str
    # What would be lost, in words.
    loss: str
    machines: list[str]
    broken_hosts: list[str]
    survivors: list[str]
    snapshot: SnapshotReport | None
    # Stable. No write before this time is lost. It is None if nothing is lost, and a time in 1970
    # if the age of the data is unknown.
    data_not_older_than: str | None
    warning: str | None


class RefusalReport(TypedDict):
    obstacle: str
    reason: str
    # What would end the refusal.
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
    # It has not ended yet.
    open: bool
    stage: str
    # When the operator asked for it. None for an automatic restore.
    requested_at: str | None
    begins_at: str
    # Stable. How it brings etcd back.
    remedy: RemedyReport
    steps: list[RestoreStep]
    waits_for: str | None
    # Where the data comes from. None until that is chosen.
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
    # Stable. How Regrow would bring etcd back.
    remedy: RemedyReport | None
    # What a request for this remedy must contain.
    accept: dict[str, Any] | None
    # Why no remedy is possible.
    refused: RefusalReport | None
    # The control planes join by the operator's own script.
    protected: bool
    # The last snapshot up to the time that was asked for. `readiness` is then about it.
    chosen: NotRequired[SnapshotReport]
    intervals: NotRequired[Intervals]
