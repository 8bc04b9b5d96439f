"""The answer to `explain` about one machine, and what an overview says about each."""

from typing import Any, Literal, NotRequired, TypedDict

from functions.admin.answers.etcd import ControlPlaneReport
from functions.admin.answers.renewals import OutdatedFields, RenewalReport

DrainOutcome = Literal[
    "terminated", "terminated-if-etcd-allows", "warm-pool", "interrupted", "hook-times-out",
    "repaired", "drain-cancelled", "waits", "other-hook",
]  # fmt: skip


class DrainEnd(TypedDict):
    # What happens to the machine if its pods do not leave.
    outcome: DrainOutcome
    # When that happens. None if there is no deadline, or if another tool may extend it.
    at: str | None


class HookReport(TypedDict):
    name: str
    timeout_s: int


class OtherHooksReport(TypedDict):
    # The lifecycle hooks of other tools, each with its timeout.
    hooks: list[HookReport]
    # No hook of Regrow holds the machine.
    alone: bool


class AlertReport(TypedDict):
    """The fields have the names of the alert's attributes in SNS."""

    # The name of the alert.
    alert: str
    # `info`, `warning` or `critical`.
    severity: str
    subject: str
    text: str
    group: str | None
    # The ids of the instances that it concerns.
    machines: list[str]


class FailingStep(TypedDict):
    # The instance id. None stands for etcd.
    machine: str | None
    step: str
    # Why the step fails.
    cause: str
    at: str
    # The command that helps if the call was denied.
    command: str | None
    # Stable. Regrow has continued without the step, such as a move of etcd's leadership. If Regrow
    # does not retry it, it shows for ten minutes.
    went_on: bool


class PlannedStep(TypedDict):
    """A step also has further fields, which depend on its kind."""

    step: str
    reason: str
    pods: NotRequired[list[dict[str, Any]]]


class ShortWorkload(TypedDict):
    # NAMESPACE/NAME
    workload: str
    kind: str
    ready: int
    # Its Ready pods before it lost one.
    ready_before: int
    since: str
    # Since when it has no Ready pod. None if it has one.
    down_since: str | None
    # Why a pod is missing, such as the scheduler's message.
    reason: str
    # The machines that have lost its pods.
    machines: list[str]


class WorkloadFields(TypedDict):
    # What drains and lost machines have left short of Ready pods. None without Regrow's table.
    short_workloads: list[ShortWorkload] | None
    # Why that list may be incomplete or outdated.
    workloads_unread: str | None


class MachineFields(OutdatedFields):
    # The instance id.
    machine: str
    # `healthy`, `unhealthy`, `joining`, `leaving`, `dead`, `standby`, `unmanaged` or `undecided`.
    verdict: str
    # Why Regrow has come to this verdict.
    reason: str
    # Why the steps must not run now.
    refused: str | None
    # The reason for that is that Regrow only observes.
    only_observed: bool
    # What the last pass waited for, such as a PDB. Only its own calls show that.
    waits_for: str | None
    # Stable. For a draining machine: when it will be terminated even if pods are left, or that it
    # will not be.
    drain_end: DrainEnd | None
    # Stable. The lifecycle hooks of other tools that the machine waits for.
    other_hooks: OtherHooksReport | None
    # A sentence about a Node that may belong to the machine, although Regrow cannot match them.
    possible_node: str | None


class MachineSummary(MachineFields):
    group: str | None
    # `worker` or `control-plane`.
    role: str | None
    # The name of its Node.
    node: str | None
    # It has a Node, and that is Ready.
    ready: bool
    # It is a worker that is protected from scale-in.
    protected: bool
    # The names of the steps that are due.
    planned: list[str]
    # What Regrow waits for after them.
    then: str | None
    # The reason for each of these steps.
    step_reasons: dict[str, str]
    # The step in which the last pass waited.
    waits_in: str | None
    draining_since: str | None
    # Only the command sets this, if it reads the cluster without an installation.
    steps: list[PlannedStep] | None


class ExplainedMachine(MachineFields, WorkloadFields):
    # Stable. The steps that Regrow would take now.
    plan: list[PlannedStep]
    # What would end the refusal.
    lifted_by: str | None
    # Stable. Why facts could not be read.
    unknown: list[str]
    # All that Regrow has read about the machine.
    facts: dict[str, Any]
    # Stable. The active alerts that concern the machine.
    alerts: list[AlertReport]
    # The pause that applies to it.
    paused: str | None
    # A sentence about its pods that no other Node could run.
    without_place: str | None
    # The open renewal of its group. None if Regrow's table could not be read.
    renewals: list[RenewalReport] | None
    # The state of etcd, if the machine is a control plane.
    control_plane: ControlPlaneReport | None
    # Stable. Its steps that fail now, from their first failure.
    failing_steps: list[FailingStep]
