"""Decide whether the pods that a renewal has evicted are Ready again elsewhere. Pure."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from datetime import timedelta

from functions.domain.disruption.volumes import are_disposable
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import listed
from functions.domain.objects.resources import Pod
from functions.domain.policy.renewal import Attempt, Evicted, Renewal
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.rules import exhausted_budgets, pace, running_drains

READY_WITHIN = timedelta(minutes=10)
# A pod's creationTimestamp has whole seconds, and comes from another clock.
_SKEW = timedelta(seconds=2)


def wait_for_pods(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move | None:
    """Return the wait for a drain or for the successors of its pods. None if all are Ready.

    Successors are counted, because a quota or a webhook may refuse to create them. So a workload
    that is scaled down at this moment stops the renewal too. But a pod whose disposable volume is
    gone starts only after the operator has deleted its claim, so that wait is no failure.
    """
    now = facts.now
    missing = {name for evicted in facts.evicted for name in _missing(evicted, renewal, facts)}
    drains = running_drains(facts)
    if not drains and not missing:
        return None
    drained_at = None if drains else attempt.drained_at or now
    is_disposable = are_disposable(facts.group)
    is_late = drained_at and now - drained_at >= READY_WITHIN and not is_disposable
    late = set(missing) if is_late else set()
    late |= {
        pod.workload
        for evicted in facts.evicted
        for pod in _successors(evicted, facts.pods)
        if pod.workload in missing and not pod.ready and not (is_disposable and pod.claims)
        if pod.workload and pod.created_at and now - pod.created_at >= READY_WITHIN
    }
    if late:
        reason = (
            f"the evicted pods of {listed(late)} have no Ready successors after "
            f"{duration_text(READY_WITHIN)}"
        )
        details = "If the workload was only scaled down or deleted, nothing is wrong."
        return Move(renewal.failed(reason, now, details))
    reason = drains or f"the evicted pods of {listed(missing)} are not Ready again"
    waiting = replace(renewal, attempt=replace(attempt, drained_at=drained_at))
    is_blocked = bool(exhausted_budgets(facts.draining, facts))
    waiting = waiting.waiting_for(reason, now, is_blocked=is_blocked)
    return Move(waiting, pace(waiting, now, eager=not drains))


def _missing(evicted: Evicted, renewal: Renewal, facts: RenewalFacts) -> set[str]:
    """Return the workloads that lack Ready successors.

    Pods of later drains count too, so that one successor does not stand for two pods. A pod that is
    pinned to its old Node never starts, which matters only if another machine would follow.
    """
    needed: Counter[str] = Counter()
    for other in facts.evicted:
        if other.at >= evicted.at:
            needed.update(dict(other.counts))
            needed.subtract(pod.workload for pod in _stayed(other, facts) if pod.workload)
    ready = Counter(
        pod.workload
        for pod in _successors(evicted, facts.pods)
        if pod.ready or (pod.is_pinned and not renewal.remaining)
    )
    return {workload for workload, count in needed.items() if ready[workload] < count}


def _stayed(evicted: Evicted, facts: RenewalFacts) -> list[Pod]:
    """Return the pods that need no successor, because their drain was undone before they left."""
    member, node = facts.group.member(evicted.instance), facts.cluster.nodes.get(evicted.instance)
    if not (member and member.in_service and node and node.ready and not node.unschedulable):
        return []
    new = _successors(evicted, facts.pods)
    there = (pod for pod in facts.pods if pod.node_name == node.name and pod not in new)
    return [pod for pod in there if pod.ready and not pod.is_terminating]


def _successors(evicted: Evicted, pods: tuple[Pod, ...]) -> list[Pod]:
    new = (pod for pod in pods if pod.created_at and pod.created_at >= evicted.at - _SKEW)
    return [pod for pod in new if not (pod.is_terminating or pod.finished)]
