"""Find the reboot or termination in the plan of one machine, as a question for the gate. Pure."""

from __future__ import annotations

from functions.domain.disruption.gate import Disruption, Purpose
from functions.domain.disruption.standalone import rebootable
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Facts
from functions.domain.machine.unplaced_pods import Fate
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import NO_SANDBOX, Node, Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal import Renewal
from functions.domain.policy.repair_policy import MEMBER_DOWN, RepairAction
from functions.reconcile.plan import Cordon, Plan, RebootInstance, ReplaceInstance


def disruption_of(plan: Plan, verdict: Verdict, facts: Facts, policy: Policy) -> Disruption | None:
    """Return None if the plan disrupts nothing. A drain counts as what it prepares."""
    group, problem, now = verdict.group, verdict.problem, facts.observed_at
    node = facts.node if isinstance(facts.node, Node) else None
    acting = (
        one for one in plan.steps if isinstance(one, Cordon | RebootInstance | ReplaceInstance)
    )
    step = next(acting, None)
    if group is None and plan.repair_action is RepairAction.REBOOT:
        group = rebootable(facts, policy)
    if group is None or step is None:
        return None
    if verdict.kind is VerdictKind.JOINING and isinstance(facts.renewal, Renewal):
        return Disruption(Purpose.WITHDRAWAL, facts.instance_id, node, group, now)
    if isinstance(step, Cordon) and _follows_advice(step, verdict):
        return Disruption(Purpose.REBALANCE, facts.instance_id, node, group, now, fate=Fate.STAYS)
    if plan.repair_action is None:
        return None
    if verdict.kind is VerdictKind.LEAVING and group.role is Role.WORKER:
        return Disruption(Purpose.RETIREMENT, facts.instance_id, node, group, now)
    is_silent = problem is not None and not problem.kubelet_answers
    serves = not is_silent and node is not None and node.ready
    if isinstance(step, ReplaceInstance) and step.record.condition == MEMBER_DOWN:
        purpose = Purpose.BROKEN_CONTROL_PLANE
        # Its pods may still run, but a missing hook never kept a broken control plane.
        is_silent = problem is None or is_silent
    elif isinstance(step, Cordon) and step.for_flapping:
        purpose = Purpose.FLAPPING
    elif serves:
        purpose = Purpose.NODE_CONDITION
    else:
        purpose = Purpose.DOWN
    is_cordoned = node is not None and node.unschedulable and not isinstance(step, Cordon)
    return Disruption(
        purpose,
        facts.instance_id,
        node,
        group,
        now,
        terminates=plan.repair_action is RepairAction.REPLACE,
        is_drained=serves and is_cordoned and facts.draining_for_reboot_since is not None,
        is_silent=is_silent,
        former_node=facts.record.node_name if facts.record else "",
        fate=Fate.STARTS_NO_PODS if problem and problem.condition == NO_SANDBOX else Fate.REPLACED,
    )


def _follows_advice(cordon: Cordon, verdict: Verdict) -> bool:
    is_advised = cordon.notice is not None and cordon.notice.cause is Cause.REBALANCE
    return (
        is_advised and cordon.starts_drain and not (verdict.member and verdict.member.terminating)
    )
