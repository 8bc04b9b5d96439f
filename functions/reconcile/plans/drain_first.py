"""Plan the drain of a worker that a renewal has cordoned while it is still in service.

Its PDBs allowed no eviction, but some operators open them as soon as the Node is cordoned. This
drain only evicts: whatever the settings say, it deletes no pod. The renewal ends it at the
deadline; see `renewal/next_workers.py`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.unplaced_pods import Fate, Places, described
from functions.domain.objects.resources import Node, Pod
from functions.domain.policy.drain_policy import DrainPolicy
from functions.reconcile.plan import LATER, SOON, Requeue, Step
from functions.reconcile.plans.drain import (
    FAST_REQUEUE_PERIOD,
    REQUESTS_END_WITHIN,
    DrainSchedule,
    deregister,
    evict_or_delete,
    open_requests,
    waiting_for,
    with_stuck_pod_timeout,
)
from functions.reconcile.plans.eviction_order import EvictionPlan, plan_eviction
from functions.reconcile.plans.stopping import plan_stop

# The launch hook of the successor must outlast this drain.
_LONGEST = timedelta(hours=1)
_REASON = "a renewal drains it before it is terminated"


def deadline_of(policy: DrainPolicy) -> timedelta:
    return min(policy.deadline, _LONGEST)


def eviction_of(
    pods: Iterable[Pod], places: Places, node: Node, policy: DrainPolicy, at: datetime
) -> EvictionPlan:
    policy, since = with_stuck_pod_timeout(replace(policy, evict=True)), node.cordoned_since(at)
    return plan_eviction(pods, policy, places, Fate.REPLACED, overdue=False, at=at, since=since)


def is_empty(eviction: EvictionPlan) -> bool:
    """Return whether only pods are left that the drain in the terminate hook would keep too."""
    return {pod for pod, _ in eviction.kept}.issuperset(eviction.waited_for)


def plan_drain_first(verdict: Verdict, facts: Facts, policy: DrainPolicy) -> tuple[Step, ...]:
    node, since, now = facts.node, facts.draining_since, facts.observed_at
    if not isinstance(node, Node) or since is None:
        return ()
    verdict = replace(verdict, reason=_REASON)
    schedule = DrainSchedule(since + min(deadline_of(policy) / 3, REQUESTS_END_WITHIN))
    if wait_reason := open_requests(facts, schedule):
        return (*deregister(verdict, facts), Requeue(SOON, wait_reason))
    if isinstance(facts.pods, Unknown):
        return (Requeue(LATER, facts.pods.reason, facts.pods),)
    if lacks := facts.places.staying(Fate.REPLACED):
        return plan_stop(verdict, node, facts, described(lacks))
    eviction = eviction_of(facts.pods, facts.places, node, policy, now)
    if is_empty(eviction):
        return (Requeue(LATER, "it is drained, and waits for its renewal"),)
    after = SOON if now - since < FAST_REQUEUE_PERIOD else LATER
    return (*evict_or_delete(node, eviction, verdict, after), Requeue(after, waiting_for(eviction)))
