"""Stop a drain that can be undone, if a pod needs its Node.

Regrow judges only some of the scheduler's rules. So it also watches what the scheduler does with
the successors of the evicted pods.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from datetime import datetime, timedelta

from functions.domain.disruption.placement import spans_nodes
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Facts, ManagedGroups
from functions.domain.machine.unplaced_pods import REMEMBERED_FOR, STOPPED_FOR, DrainRecord
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import NO_SANDBOX, REGISTER_PROCESS, Node, Pod
from functions.reconcile.plan import (
    LATER,
    SOON,
    JoinLoadBalancers,
    RemoveMarks,
    Requeue,
    Step,
    StopDrain,
)

UNSCHEDULABLE_FOR = timedelta(seconds=30)
_WHILE_LAUNCHING = timedelta(seconds=110)
# Other pods stop only a drain that takes longer than this, so that a queue of Jobs stops not all.
_SHORT_DRAIN = timedelta(minutes=2)
_WATCHED_FOR = timedelta(minutes=2)
# Around the time at which AWS stops a machine, its Node is no place to return to.
LAST_MINUTES = timedelta(minutes=3)


def is_watched(verdict: Verdict, facts: Facts) -> bool:
    """Return whether Regrow drains a worker that could take its pods back."""
    node, member, notice = facts.node, verdict.member, verdict.notice
    if not isinstance(node, Node) or node.control_plane or not node.cordoned_by_regrow:
        return False
    starts_no_pods = any((one.type, one.status) == (NO_SANDBOX, "True") for one in node.conditions)
    if not node.ready or starts_no_pods or facts.is_stopping or (member and member.terminating):
        return False
    if verdict.kind is VerdictKind.LEAVING and notice and facts.draining_since:
        ends_now = abs(notice.until - facts.observed_at) < LAST_MINUTES and notice.is_interruption
        return notice.cause is not Cause.SPOT and not ends_now
    is_withdrawn = verdict.kind is VerdictKind.JOINING and bool(
        facts.renewal and facts.draining_since
    )
    is_in_service = verdict.kind in (VerdictKind.HEALTHY, VerdictKind.UNHEALTHY)
    return is_withdrawn or (is_in_service and facts.is_drained_in_service)


def stranded_pods(pending: Collection[Pod], facts: Facts) -> list[Pod]:
    """Return the pods that were created since the cordon, and have long found no Node."""
    node, now, record = facts.node, facts.observed_at, facts.drain_record
    since = node.cordoned_since(now) if isinstance(node, Node) else None
    if since is None or _awaits_reboot(facts):
        return []
    groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else ()
    wait = UNSCHEDULABLE_FOR if all(one.is_complete for one in groups) else _WHILE_LAUNCHING
    owners = record.owners if record else ()
    cordoned_at = since.replace(microsecond=0)
    hopeless = [_needs(pod) for pod in pending if _was_unschedulable(pod, cordoned_at)]
    ending = {pod.owner for pod in facts.known_pods if pod.is_terminating}

    def is_stranded(pod: Pod) -> bool:
        is_new = pod.created_at is not None and pod.created_at >= cordoned_at
        failed_at = pod.unschedulable.since if pod.unschedulable else None
        if not (is_new and failed_at) or pod.priority < 0:
            return False
        if pod.owner not in owners and (now - since < _SHORT_DRAIN or pod.owner in ending):
            return False
        if pod.owner not in owners and _needs(pod) in hopeless:
            return False
        # Until the evicted pod has ended, it keeps its successor out of its zone.
        return now - failed_at >= wait + (pod.grace_period if spans_nodes(pod) else timedelta(0))

    return list(filter(is_stranded, pending))


def _was_unschedulable(pod: Pod, cordoned_at: datetime) -> bool:
    since = pod.unschedulable.since if pod.unschedulable else None
    return since is not None and since < cordoned_at - UNSCHEDULABLE_FOR


def _needs(pod: Pod) -> object:
    """Return what the runs of a CronJob share, although each has another owner."""
    return pod.namespace, pod.requests, pod.selectors, pod.tolerations, pod.claims


def _awaits_reboot(facts: Facts) -> bool:
    """Return whether Pending pods are the price of a reboot that is about to come, or runs."""
    reboot = facts.repair_record.reboot if facts.repair_record else None
    if reboot and isinstance(facts.node, Node) and facts.observed_at < reboot.until:
        return facts.node.boot_id == reboot.boot_id
    due_by = facts.drain_record.reboots_by if facts.drain_record else None
    return due_by is not None and facts.observed_at < due_by


def watched(steps: tuple[Step, ...], verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Return the stop of the drain if pods are stranded. Otherwise keep the passes coming."""
    record, node = facts.drain_record, facts.node
    if any(isinstance(step, RemoveMarks) for step in steps) or not isinstance(node, Node):
        return steps
    if facts.stranded:
        first, owners = facts.stranded[0], record.owners if record else ()
        messages = {pod: pod.unschedulable.message for pod in facts.stranded if pod.unschedulable}
        refusals = {pod.owner: text for pod, text in messages.items() if pod.owner in owners}
        reason = f"the pod {first} finds no Node. The scheduler says: {messages[first]}"
        if facts.repair_record and facts.repair_record.reboot:
            return plan_stop(verdict, node, facts, reason)
        # If its last pods have gone in vain, or it is stopped again, a repair must not go on so.
        has_stalled = bool(
            record and (record.reboots_by or (record.stopped_until and not refusals))
        )
        return plan_stop(
            verdict, node, facts, reason, refusals.items(), has_repair_stalled=has_stalled
        )
    is_recent = (
        record and record.evicted_at and facts.observed_at - record.evicted_at < _WATCHED_FOR
    )
    if (
        is_recent
        and is_watched(verdict, facts)
        and not any(isinstance(one, Requeue) for one in steps)
    ):
        return (*steps, Requeue(LATER, "Regrow watches whether its pods find a Node"))
    return steps


def plan_stop(
    verdict: Verdict,
    node: Node,
    facts: Facts,
    reason: str,
    refusals: Iterable[tuple[str | None, str]] = (),
    *,
    has_repair_stalled: bool = False,
) -> tuple[Step, ...]:
    """Uncordon the Node, and let no drain begin for a while."""
    earlier = facts.drain_record or DrainRecord(facts.instance_id)
    known = dict(earlier.refusals) | {owner: text for owner, text in refusals if owner}
    now = facts.observed_at
    record = DrainRecord(
        facts.instance_id,
        refusals=tuple(known.items()),
        doubted_after=None if earlier.refusals else now,
        stopped_until=now + STOPPED_FOR,
        repair_stopped_until=now + REMEMBERED_FOR if has_repair_stalled else None,
        stop_reason=reason,
    )
    return (StopDrain(record, reason), *plan_undoing(verdict, node, facts, reason))


def plan_undoing(verdict: Verdict, node: Node, facts: Facts, reason: str) -> tuple[Step, ...]:
    """Put a drained machine back into service, although the reason for its drain still holds."""
    is_pending = verdict.member is not None and verdict.member.pending
    register = () if is_pending else register_again(verdict, node, facts, reason)
    return (*register, RemoveMarks(node.name, node.uid, reason), Requeue(SOON, reason))


def register_again(
    verdict: Verdict, node: Node, facts: Facts, reason: str
) -> tuple[JoinLoadBalancers, ...]:
    """Register a machine with its load balancers if Regrow had deregistered it.

    Auto Scaling registers a machine only when it enters service. Regrow's marks on the Node show
    what it has changed, so they are removed last. An open case shows the same, even if the Node was
    replaced.
    """
    group = verdict.group
    if group is None or not group.load_balancers:
        return ()
    if REGISTER_PROCESS in group.suspended_processes:
        return ()
    if facts.case is None and not node.may_be_deregistered:
        return ()
    return (JoinLoadBalancers(facts.instance_id, group.load_balancers, reason),)
