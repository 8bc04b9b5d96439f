"""The causes of incidents, as the history stores them and the totals count them. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Facts
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Instance, Node
from functions.domain.policy.repair_policy import Symptom


class IncidentCause(Enum):
    """One incident may show several. The first in this order explains the others."""

    DRILL = "drill"
    REPLACE_COMMAND = "replace-command"
    SPOT = "spot-interruption"
    MAINTENANCE = "maintenance"
    DEAD_HOST = "dead-host"
    NODE_CONDITION = "node-condition"
    SILENT_KUBELET = "silent-kubelet"
    RENEWAL = "renewal"
    REBALANCE = "rebalance-recommendation"
    FAILED_LAUNCH = "failed-launch"
    # Auto Scaling does not show why it terminates a member, so this includes its other reasons.
    SCALE_IN = "scale-in"
    TERMINATED = "terminated"
    STOPPED = "stopped"
    UNKNOWN = "unknown"


_OF_NOTICE = {
    Cause.SPOT: IncidentCause.SPOT,
    Cause.MAINTENANCE: IncidentCause.MAINTENANCE,
    Cause.REBALANCE: IncidentCause.REBALANCE,
}
# These are codes of EC2 (API reference, StateReason).
_SPOT_CODES = ("Server.SpotInstanceTermination", "Server.SpotInstanceShutdown")


def cause_of(verdict: Verdict, facts: Facts) -> IncidentCause | None:
    """Return the cause that one pass can see, None if the machine is not in trouble."""
    if problem := verdict.problem:
        if problem.kubelet_answers or problem.runtime_failed:
            return IncidentCause.NODE_CONDITION
        is_dead = problem.symptom is Symptom.IMPAIRED or _is_unreachable(facts)
        return IncidentCause.DEAD_HOST if is_dead else IncidentCause.SILENT_KUBELET
    if verdict.kind not in (VerdictKind.LEAVING, VerdictKind.DEAD):
        return IncidentCause.RENEWAL if facts.is_drained_first else None
    instance = facts.instance
    if isinstance(instance, Instance) and instance.state_reason.startswith(_SPOT_CODES):
        return IncidentCause.SPOT
    if facts.is_drained_for_renewal:
        return IncidentCause.RENEWAL
    if verdict.notice:
        return _OF_NOTICE[verdict.notice.cause]
    if verdict.kind is VerdictKind.LEAVING and not facts.is_stopping:
        return IncidentCause.SCALE_IN
    is_terminated = verdict.terminated or facts.is_shutting_down
    return IncidentCause.TERMINATED if is_terminated else IncidentCause.STOPPED


def root_cause(stored: Iterable[str | None]) -> IncidentCause:
    """Return the cause that explains the others. Histories of 0.4.0 have none."""
    seen = set(stored)
    return next((one for one in IncidentCause if one.value in seen), IncidentCause.UNKNOWN)


def _is_unreachable(facts: Facts) -> bool:
    return isinstance(facts.node, Node) and facts.node.unreachable_since is not None
