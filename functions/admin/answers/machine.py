"""The answer to `explain` about one machine, and what an overview says about each."""

from typing import Any, Literal, NotRequired, TypedDict

from functions.admin.answers.etcd import ControlPlaneReport
from functions.admin.answers.renewals import OutdatedFields, RenewalReport

DrainOutcome = Literal[
    "terminated", "terminated-if-etcd-allows", "warm-pool", "interrupted", "hook-times-out",
    "repaired", "drain-cancelled", "waits", "other-hook",
]  # fmt: skip


class DrainEnd(TypedDict):
    outcome: DrainOutcome
    at: str | None


class HookReport(TypedDict):
    name: str
    timeout_s: int


class OtherHooksReport(TypedDict):
    hooks: list[HookReport]
    # No hook of Regrow holds the machine.
    alone: bool


class AlertReport(TypedDict):
    """The fields have the names of the alert's attributes in SNS."""

    alert: str
    severity: str
    subject: str
    text: str
    group: str | None
    machines: list[str]


class FailingStep(TypedDict):
    # None stands for etcd.
    machine: str | None
    step: str
    cause: str
    at: str
    # The command that helps if the call was denied.
    command: str | None
    went_on: bool


class PlannedStep(TypedDict):
    """A step also has its `JSON_FIELDS`."""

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
    machine: str
    verdict: str
    reason: str
    # Why the steps must not run now. With `only_observed`, the reason is that Regrow only observes.
    refused: str | None
    only_observed: bool
    # What the last pass waited for, such as a PDB. Only its own calls show that.
    waits_for: str | None
    drain_end: DrainEnd | None
    other_hooks: OtherHooksReport | None
    possible_node: str | None


class MachineSummary(MachineFields):
    group: str | None
    role: str | None
    node: str | None
    ready: bool
    protected: bool
    # The names of the steps that are due, and what Regrow waits for after them.
    planned: list[str]
    then: str | None
    step_reasons: dict[str, str]
    waits_in: str | None
    draining_since: str | None
    # Only the command sets this, if it reads the cluster without an installation.
    steps: list[PlannedStep] | None


class ExplainedMachine(MachineFields, WorkloadFields):
    plan: list[PlannedStep]
    # What would end the refusal.
    lifted_by: str | None
    # Why facts could not be read.
    unknown: list[str]
    facts: dict[str, Any]
    alerts: list[AlertReport]
    paused: str | None
    without_place: str | None
    renewals: list[RenewalReport] | None
    control_plane: ControlPlaneReport | None
    failing_steps: list[FailingStep]
