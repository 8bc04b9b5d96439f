"""The types of the JSON that commands put together. functions/admin/answers has the others."""

from typing import Any, NotRequired, TypedDict

from functions.admin.answers.etcd import (
    ControlPlaneReport,
    ReadinessReport,
    RehearsalReport,
    RestorePreview,
)
from regrow.basics.changes import PlannedChange


class DryRun(TypedDict):
    """`renew` adds the fields of its own answer."""

    # Stable. The plan as text.
    plan: str
    # Stable. The plan as a list, if the command compares the current state with the desired one.
    changes: NotRequired[list[PlannedChange]]


class ChangedSetting(TypedDict):
    # Stable. What the command has changed.
    changes: list[PlannedChange]


class EtcdAnswer(ControlPlaneReport):
    # Whether a restore would be possible. None if that was not read.
    restore: RestorePreview | None


class RehearsalAnswer(TypedDict):
    # None if no rehearsal took place. `waits_for` then says why.
    rehearsal: RehearsalReport | None
    waits_for: str | None
    readiness: ReadinessReport | None


class RecoveryAnswer(TypedDict):
    cluster: str
    # The control planes that get new certificates.
    renewed: list[str]
    expired_workers: list[str]
    # For each machine that has not answered, the reason.
    unreached: dict[str, str]
    replaced_workers: list[str]


class IamPolicy(TypedDict):
    name: str
    document: dict[str, Any]


class Policies(TypedDict):
    # Stable. The managed policies that the command needs.
    policies: list[IamPolicy]
    # The policies demand a permissions boundary.
    has_boundary: bool


class CheckedFile(TypedDict):
    """The file of an existing cluster gets `notes`, and any other file the remaining fields."""

    cluster: str
    notes: NotRequired[list[str]]
    # The cluster does not exist yet.
    new: NotRequired[bool]
    zones: NotRequired[list[str]]
    warnings: NotRequired[list[str]]


class Connected(TypedDict):
    """With `--close`, the command prints only a list in `closed`."""

    cluster: str
    context: str
    # The file that has the context.
    kubeconfig: str
    server: str
    tunnel: bool


class ImageAnswer(TypedDict):
    image: str
    architecture: str
    # The image from which it is built.
    stock_image: str
    fingerprint: str
    # False if the image existed already.
    built: bool


class Upgraded(TypedDict):
    cluster: str
    kubernetes: str
    # How many Nodes run each version.
    nodes: dict[str, int]


class VsphereNode(TypedDict):
    name: str
    vm: str | None
    host: str | None
    power: str | None
    # The Node has the taint `out-of-service`.
    out_of_service: bool
    state: str
    reason: str
    # What Regrow would do next.
    action: str | None


class VsphereStatus(TypedDict):
    healthy: bool
    # Why vCenter or Kubernetes could not be read.
    problem: str | None
    warnings: list[str]
    # Stable. All Nodes, also the healthy ones.
    nodes: list[VsphereNode]
