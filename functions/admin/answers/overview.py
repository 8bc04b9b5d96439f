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
    heals: bool
    protected: bool
    repairs: bool
    decides_joins: bool
    renew_window: str | None
    window_may_mean: str | None
    # The time of the overview while the window is open.
    next_window: str | None


class PauseReport(TypedDict):
    of: str
    # None if it lasts until the operator corrects a tag.
    until: str | None
    reason: str
    source: str


class SuspendedGroup(TypedDict):
    group: str
    processes: list[str]
    # When Regrow resumes the launches that it has suspended.
    until: str | None


class OwnControlPlane(TypedDict):
    """What Regrow cannot find is None."""

    machine: str | None
    zone: str | None
    group: str | None
    node: str | None
    ready: bool
    etcd_pod: PodState


class OwnControlPlanes(TypedDict):
    """The control planes of a cluster that Regrow did not create."""

    stage: Literal["look", "save", "heal"]
    machines: list[OwnControlPlane]
    # How many more etcd can lose, and what shows that.
    may_fail: int | None
    counted: Literal["members", "pods"]


class ExpiryReport(TypedDict):
    what: str
    machine: str
    file: str
    at: str
    renewed_by: str
    renew_at: str | None


class UpkeepReport(TypedDict):
    read_at: str
    waits_for: str | None
    problem: str | None
    working: str | None
    # The earliest is first.
    expires: list[ExpiryReport]


class ZonesReport(TypedDict):
    impaired: dict[str, Any] | None
    shifts: list[dict[str, Any]]
    standby: list[str]
    warnings: list[str]


class ImageReport(TypedDict):
    image: str
    machines: int
    created_at: str | None
    age_days: int
    # None unless the image is old.
    advice: str | None


class SlowHealthCheck(TypedDict):
    target_group: str
    notices_after_s: int
    command: str


class MissingPermission(TypedDict):
    permission: str
    role: str
    effect: str
    command: str


class OfInstallation(TypedDict, total=False):
    """An overview lacks these without an installation. None means that Regrow does not know."""

    images: list[ImageReport] | None
    kubernetes: str | None
    readiness: ReadinessReport | None
    slow_health_checks: list[SlowHealthCheck] | None
    failing_steps: list[FailingStep]
    # The `FailureKind` behind `held`, and the command that helps.
    held_kind: str
    held_command: str | None
    # The names of the settings that `held` is about.
    invalid_settings: list[str]
    size_warnings: list[str]
    missing_permissions: list[MissingPermission] | None
    # The command adds these two, because the functions cannot see them.
    incomplete: str
    readable_secrets: list[str]


class OverviewReport(OfInstallation, WorkloadFields):
    cluster: str
    at: str
    last_sweep: str | None
    # Why Regrow does nothing at all.
    held: str | None
    machines: list[MachineSummary]
    # The alerts whose cause lasts.
    alerts: list[AlertReport]
    groups: list[GroupReport]
    open_cases: list[CaseReport]
    joining: list[JoinReport]
    # The dead workers that use a slot for their clean-up.
    in_flight: list[str]
    nodes_without_machine: list[str]
    missing_capacity: list[str]
    # The Nodes of control planes and of workers that the operator manages.
    control_plane_nodes: list[NodeReport]
    other_nodes: list[NodeReport]
    # None if Regrow lets the control planes join, or if no Node is one.
    control_planes: OwnControlPlanes | None
    # These two are None if the table could not be read.
    pauses: list[PauseReport] | None
    renewals: list[RenewalReport] | None
    pauses_not_understood: list[dict[str, Any]]
    suspended: list[SuspendedGroup]
    control_plane: ControlPlaneReport | None
    quorum_lost_since: str | None
    # The open restore of etcd.
    restore: RestoreReport | None
    upkeep: UpkeepReport | None
    zones: ZonesReport
    # The risks of the address that `regrow install` has set for the API.
    api_warnings: list[str]
