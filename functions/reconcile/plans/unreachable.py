"""Plan the move of stateless pods off a worker whose host is unreachable.

Kubernetes deletes the same pods five minutes later, also without regard to their budgets. Volumes
wait until EC2 says that the instance has ended.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Facts
from functions.domain.machine.silent_hosts import may_move, moves_pods
from functions.domain.objects.resources import Node
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import IMMEDIATELY, CordonUnreachable, MovePods, Requeue, Step

# After this time, the witnesses must agree again.
_TESTIMONY_HOLDS = timedelta(seconds=20)


def has_two_witnesses(facts: Facts) -> bool:
    found_at = facts.unreachable_at
    return isinstance(found_at, datetime) and facts.observed_at - found_at <= _TESTIMONY_HOLDS


def plan_move(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Step, ...]:
    """Return nothing if the witnesses have not just agreed, or if all is done."""
    node = facts.node
    if not isinstance(node, Node) or not has_two_witnesses(facts):
        return ()
    # In a large cluster, the check knows the tag only as the last sweep saw it.
    if verdict.group and not moves_pods(verdict.group):
        return ()
    steps: list[Step] = []
    if node.unreachable_since is None:
        steps.append(CordonUnreachable(node.name, node.uid, verdict.reason))
    pods = tuple(
        pod
        for pod in facts.known_pods
        if may_move(pod, policy.drain) and facts.shared_claims.issuperset(pod.claims)
    )
    if pods:
        steps.append(MovePods(node.name, pods, verdict.reason))
    if not steps:
        return ()
    return (*steps, Requeue(IMMEDIATELY, "Regrow checks for pods that came before the cordon"))
