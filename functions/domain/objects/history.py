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


class Entry(TypedDict, total=False):
    """An entry of a history. It has `at`, and the fields of one of these shapes."""

    at: str
    # A pass. If it only went on without a failed step, it has no verdict and begins no incident.
    because: str
    verdict: str
    reason: str
    steps: list[DoneStep]
    # What the pass waited for at its end, in which step, and what ends its refusal.
    then: str
    waits_in: str
    found_drain: bool
    """Pods had been evicted from the Node before this pass, by Regrow or by another tool."""
    lifted_by: str
    # The call that ended the pass, and those that failed without ending it.
    failure: FailedCall
    failed_steps: list[FailedCall]
    # An observation is like a pass without steps. `then` says what Regrow would have done.
    only_observed: bool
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
