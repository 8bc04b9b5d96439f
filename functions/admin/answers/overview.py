"""The answer to `explain` without a machine."""

from typing import Any, Literal, TypedDict

from functions.admin.answers.etcd import ControlPlaneReport, ReadinessReport, RestoreReport
from functions.admin.answers.history import CaseReport, JoinReport
from functions.admin.answers.machine import AlertReport, FailingStep, MachineSummary, WorkloadFields
from functions.admin.answers.renewals import RenewalReport

PodState = Literal["ready", "not-ready", "missing", "unknown"]


class NodeReport(TypedDict):
    node: str
    ready: bool


class GroupReport(TypedDict):
    group: str
    # Regrow acts in the group. Otherwise it only reports.
    heals: bool
    # The group has the control planes of `regrow protect`.
    protected: bool
    # Regrow also repairs its unhealthy machines.
    repairs: bool
    # Its machines join through Regrow.
    decides_joins: bool
    # When Regrow renews the group by itself.
    renew_window: str | None
    # The office hours that were possibly meant by that window.
    window_may_mean: str | None
    # When the window opens next. While it is open, this is the time of the answer.
    next_window: str | None


class PauseReport(TypedDict):
    # What is paused: the cluster, a group or a machine.
    of: str
    # None if it lasts until the operator corrects a tag.
    until: str | None
    reason: str
    # `table` for `regrow pause`, or else the tag or the annotation.
    source: str


class SuspendedGroup(TypedDict):
    group: str
    # The suspended processes of Auto Scaling.
    processes: list[str]
    # When Regrow resumes the launches that it has suspended.
    until: str | None


class OwnControlPlane(TypedDict):
    """What Regrow cannot find is None."""

    machine: str | None
    zone: str | None
    group: str | None
    node: str | None
    # The Node is Ready, and its instance is not known to have stopped.
    ready: bool
    etcd_pod: PodState


class OwnControlPlanes(TypedDict):
    """The control planes of a cluster that Regrow did not create."""

    # `save` follows `regrow protect`, and `heal` follows `regrow heal control-planes`.
    stage: Literal["look", "save", "heal"]
    machines: list[OwnControlPlane]
    # How many more members etcd can lose.
    may_fail: int | None
    # What shows that. Until Regrow may query etcd, it counts etcd's pods.
    counted: Literal["members", "pods"]


class ExpiryReport(TypedDict):
    what: str
    machine: str
    file: str
    # When the certificate expires.
    at: str
    # Who renews it.
    renewed_by: str
    renew_at: str | None


class UpkeepReport(TypedDict):
    # When Regrow last read the certificates.
    read_at: str
    waits_for: str | None
    problem: str | None
    working: str | None
    # The certificates. The one that expires first is first.
    expires: list[ExpiryReport]


class ZonesReport(TypedDict):
    # The zone with an outage, with the evidence.
    impaired: dict[str, Any] | None
    # The zonal shifts that apply now.
    shifts: list[dict[str, Any]]
    # The workers that Regrow has put into standby.
    standby: list[str]
    # A zone has the majority of etcd's members.
    warnings: list[str]


class ImageReport(TypedDict):
    # The id of the AMI.
    image: str
    # How many machines run it.
    machines: int
    created_at: str | None
    age_days: int
    # What to do. None unless the image is old.
    advice: str | None


class SlowHealthCheck(TypedDict):
    target_group: str
    # How long the target group needs to notice a dead worker.
    notices_after_s: int
    # The command that shortens that.
    command: str


class MissingPermission(TypedDict):
    permission: str
    # The role in Kubernetes that lacks it.
    role: str
    # What Regrow cannot do without it.
    effect: str
    # The command that grants it.
    command: str


class OfInstallation(TypedDict, total=False):
    """An overview lacks these without an installation. None means that Regrow does not know."""

    # The images that the machines run.
    images: list[ImageReport] | None
    # The version of Kubernetes.
    kubernetes: str | None
    # Stable. Whether etcd could be restored. None if Regrow restores nothing here, or does not
    # know.
    readiness: ReadinessReport | None
    # The target groups that send requests to a dead worker for long.
    slow_health_checks: list[SlowHealthCheck] | None
    # Stable. The steps that fail now, from their first failure. Regrow checks at most ten machines,
    # dead ones first.
    failing_steps: list[FailingStep]
    # The kind of failure behind `held`.
    held_kind: str
    # The command that helps against that failure.
    held_command: str | None
    # The names of the settings that `held` is about.
    invalid_settings: list[str]
    # Warnings about the size of the cluster.
    size_warnings: list[str]
    # Stable. The permissions to list PersistentVolumes or events that the functions lack. None if
    # that is not known.
    missing_permissions: list[MissingPermission] | None
    # Why the installation is not complete. The command adds this, because the functions cannot see
    # it.
    incomplete: str
    # Stable. How others can read the functions' credentials. The command adds this too.
    readable_secrets: list[str]


class OverviewReport(OfInstallation, WorkloadFields):
    cluster: str
    # The time of the answer.
    at: str
    # When the sweep last ran.
    last_sweep: str | None
    # Why Regrow does nothing at all.
    held: str | None
    # Each managed machine, also the healthy ones.
    machines: list[MachineSummary]
    # Stable. The alerts whose cause lasts.
    alerts: list[AlertReport]
    # The managed groups.
    groups: list[GroupReport]
    # The dead machines that Regrow still works on.
    open_cases: list[CaseReport]
    # The machines that Regrow lets join now.
    joining: list[JoinReport]
    # The dead workers that use a slot for their clean-up.
    in_flight: list[str]
    # The Nodes that Regrow matches to no instance.
    nodes_without_machine: list[str]
    # A sentence for each group that lacks machines.
    missing_capacity: list[str]
    # The Nodes of the control planes that the operator manages.
    control_plane_nodes: list[NodeReport]
    # The workers that Regrow does not manage, such as those of Karpenter.
    other_nodes: list[NodeReport]
    # Stable. In a cluster that Regrow did not create: each control plane with its zone, its Node
    # and its etcd pod, and how many may fail. None if Regrow lets the control planes join, or if no
    # Node is one.
    control_planes: OwnControlPlanes | None
    # The current pauses. None if Regrow's table could not be read.
    pauses: list[PauseReport] | None
    # The latest renewal of each group. None if the table could not be read.
    renewals: list[RenewalReport] | None
    # The pauses in tags and annotations that are not valid.
    pauses_not_understood: list[dict[str, Any]]
    # The groups with suspended processes.
    suspended: list[SuspendedGroup]
    # etcd's members and its last snapshot, if Regrow manages the control planes.
    control_plane: ControlPlaneReport | None
    # Since when Regrow finds no quorum of etcd.
    quorum_lost_since: str | None
    # The open restore of etcd.
    restore: RestoreReport | None
    # The certificates of the control planes.
    upkeep: UpkeepReport | None
    zones: ZonesReport
    # The risks of the address that `regrow install` has set for the API.
    api_warnings: list[str]
