"""The entries of a machine's history, as the table stores them."""

from typing import NotRequired, TypedDict


class DoneStep(TypedDict):
    step: str
    at: str
    reason: str
    # The completed hook gives a control plane its turn, so its join only begins.
    begins_join: NotRequired[bool]


class FailedCall(TypedDict):
    step: str
    cause: str
    kind: str


class LostPod(TypedDict):
    """A pod that was Ready until `lost_at`. Its times are seconds since the epoch."""

    namespace: str
    workload: str
    kind: str
    # A controller keeps such a pod running.
    is_kept: bool
    uid: str
    # The uid of its controller, and a label selector that finds the workload's pods.
    owner: str
    selector: str
    ready_at: int
    lost_at: int


class WorkloadImpact(TypedDict):
    # NAMESPACE/NAME
    workload: str
    kind: str
    # Its Ready pods before the loss, and the fewest since. None for Jobs, and if not measured.
    ready_before: int | None
    fewest_ready: int | None
    # Seconds without a Ready pod.
    down_s: int
    # It had no Ready pod when it was last measured.
    is_down: bool
    # Seconds from its first lost pod until all were Ready again.
    recovered_after_s: int | None
    # Such as `recovered` or `job-failed`. None while Regrow measures it.
    ending: str | None
    # False if its times are estimates.
    is_exact: bool


class ImpactReport(TypedDict):
    # The workloads that have lost a pod, the worst first.
    workloads: list[WorkloadImpact]
    left_out: int
    # False if the machine may have lost pods that Regrow has not seen.
    knows_all_pods: bool


class Entry(TypedDict, total=False):
    """An entry of a history. It has `at`, and the fields of one of these shapes."""

    at: str
    # Why a pass ran. If it only went on without a failed step, it has no verdict and begins no
    # incident.
    because: str
    verdict: str
    reason: str
    # The steps that the pass has taken.
    steps: list[DoneStep]
    # The cause that the pass saw, such as `scale-in`, and the Ready pods that the machine lost.
    cause_code: str
    lost_pods: list[LostPod]
    # What the pass waited for at its end.
    then: str
    # The step in which it waited.
    waits_in: str
    found_drain: bool
    """Pods had been evicted from the Node before this pass, by Regrow or by another tool."""
    # No pod that the drain waits for was left.
    is_drained: bool
    # What ends its refusal.
    lifted_by: str
    # The call that ended the pass.
    failure: FailedCall
    # Stable. The calls that failed without ending the pass.
    failed_steps: list[FailedCall]
    # An observation is like a pass without steps. `then` says what Regrow would have done.
    only_observed: bool
    # A command has terminated the machine. This is the `cause_code` of the incident that follows.
    asked_by: str
    # A report adds this to the last entry of an incident. It is not stored there.
    impact: ImpactReport
    # A failed launch.
    gave_up: str
    boot_log: str
    # A call of the zone pass, with `reason`.
    zone_step: str
    group: str
    # Open circuit breakers. Only the history of the cluster has these.
    brakes: dict[str, str]
    # A machine that looks healthy although a step for it has failed.
    machine: str
