"""Plan the drain of a machine that leaves while its operating system may still run.

The machine keeps its pods and requests until others can take them:

1. Cordon the Node, so that it gets no new pods.
2. Deregister the machine from its load balancers, and let its open requests end.
3. Evict its pods.
4. When the pods are gone, complete the terminate hook of its group.

The plan for a dead machine deletes the Node, once EC2 reports that the instance has ended.

The first pass only cordons the Node and deregisters the machine. If AWS announces the end of many
machines at once, all are cordoned before the first one is drained.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.assess import Verdict
from functions.domain.drain_policy import DrainPolicy, OnDeadline
from functions.domain.durations import duration_text
from functions.domain.facts import Facts, Unknown
from functions.domain.health import kubelet_silent_for
from functions.domain.interruptions import cordon_blocker
from functions.domain.notice import Cause, Notice
from functions.domain.policy import Policy, Rebalance
from functions.domain.repair_policy import repair_policy_of
from functions.domain.resources import Node, Pod, Transition
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AlertDrainTimedOut,
    CompleteLifecycleAction,
    Cordon,
    DeleteRemainingPods,
    DeregisterTargets,
    EvictPods,
    RecordRebalanceNotice,
    Requeue,
    RevokeJoinToken,
    SendHeartbeat,
    Step,
)
from functions.reconcile.plans.joining import has_open_join
from functions.reconcile.plans.pod_eviction import EvictionPlan, plan_eviction

# The drain ends this long before AWS interrupts the machine, so that the last alert is still sent.
INTERRUPTION_MARGIN = timedelta(seconds=10)
# Deleted pods get their own grace period, which is 30 s for most pods.
POD_DELETION_TIME = timedelta(seconds=45)
# If a drain has no deadline, open requests may take this long. A load balancer waits as long by
# default.
REQUESTS_END_WITHIN = timedelta(minutes=5)
# In the first and the last minutes of a drain, passes come every second or two.
FAST_REQUEUE_PERIOD = timedelta(minutes=2)
SLOW_REQUEUE = timedelta(minutes=1)
# AWS may recommend to leave other workers a moment later, so wait before the cordon. Otherwise the
# pods could move to such a worker.
REBALANCE_SETTLE_TIME = timedelta(seconds=5)
# The notice of maintenance has this action on the Node of a machine that its group terminates.
_TERMINATE = "terminate"
_NAMED = 3


@dataclass(frozen=True)
class DrainSchedule:
    """The times of one drain, planned backwards from its end.

    `ends_at` is None if the drain has no deadline. Load balancers may let requests end until
    `requests_until`. Pods of a higher priority wait for those of a lower one until `order_until`.
    From `deletes_from` on, the remaining pods are deleted.
    """

    requests_until: datetime
    ends_at: datetime | None = None
    order_until: datetime | None = None
    deletes_from: datetime | None = None


def plan_departure(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Step, ...]:
    """Return the steps for a machine that leaves.

    Annotations on its Node say why it leaves, and since when it is drained. Root on the machine can
    renew these annotations. This delays the end of the machine by two days at most, because a
    lifecycle hook cannot wait longer.
    """
    machine = facts.instance_id
    now = facts.observed_at
    hook_group = verdict.group if verdict.waits_in_hook(Transition.TERMINATING) else None
    node = facts.node if isinstance(facts.node, Node) else None
    revoke: list[Step] = []
    if has_open_join(facts):
        because = "it leaves, so its token and bundle are deleted first"
        revoke.append(RevokeJoinToken(machine, because))
    if _is_rebalance_only(verdict):
        without_drain = _plan_rebalance(verdict, facts, policy, revoke)
        if without_drain is not None:
            return without_drain

    steps: list[Step] = []
    if hook_group:
        steps.append(
            SendHeartbeat(machine, hook_group.name, Transition.TERMINATING, "it is not drained yet")
        )
    targets = deregister(verdict, facts)
    notice = _notice_to_record(node, verdict, now) if node else None
    if node and not node.is_marked_for(notice, drains=True, at=now):
        cordon = Cordon(node.name, node.uid, verdict.reason, notice)
        again = Requeue(IMMEDIATELY, "its Node is cordoned, so the drain begins")
        return (*steps, cordon, *targets, *revoke, again)

    drain = _running_drain(node, verdict, facts, policy) if node else None
    if drain and now < drain.schedule.requests_until:
        # Try this only while requests may still take time to end. So a load balancer that refuses
        # the call does not delay the drain for longer.
        steps += targets
    steps += revoke
    drain_steps = _next_drain_steps(drain, policy) if drain else ()
    if drain_steps and isinstance(drain_steps[-1], Requeue):
        return (*steps, *drain_steps)
    timeouts = (step for step in drain_steps if isinstance(step, AlertDrainTimedOut))
    timeout = next(timeouts, None)
    if timeout:
        # The time of the drain is over, so leave out all steps that do not end it.
        steps = []
    steps += drain_steps
    if hook_group:
        because = timeout.reason if timeout else "no pod is left on it"
        steps.append(
            CompleteLifecycleAction(
                machine, hook_group.name, Transition.TERMINATING, because, is_drained=not timeout
            )
        )
    if node is None:
        steps += targets
    return (*steps, *_requeue_after_drain(verdict, facts))


def _plan_rebalance(
    verdict: Verdict, facts: Facts, policy: Policy, revoke: Sequence[Step]
) -> tuple[Step, ...] | None:
    """Return what follows from a rebalance recommendation, None if the machine is drained now.

    The first pass only records the notice on the Node. A later pass cordons or drains the machine,
    as the policy says, unless `cordon_blocker` objects. `revoke` has the step that deletes its join
    token, if there is one.
    """
    notice = verdict.notice
    node = facts.node if isinstance(facts.node, Node) else None
    if node and notice and facts.draining_since is None:
        if node.notice != notice:
            return (
                RecordRebalanceNotice(node.name, node.uid, verdict.reason, notice),
                *revoke,
                Requeue(REBALANCE_SETTLE_TIME, "AWS may recommend to leave other workers too"),
            )
        # The sweep notices when the machine can be cordoned.
        if cordon_blocker(facts):
            return tuple(revoke)
    if policy.rebalance is not Rebalance.CORDON:
        return None
    if node is None or node.is_marked_for(notice, drains=False, at=facts.observed_at):
        return tuple(revoke)
    cordon = Cordon(node.name, node.uid, verdict.reason, notice, starts_drain=False)
    return (cordon, *revoke)


def _notice_to_record(node: Node, verdict: Verdict, at: datetime) -> Notice | None:
    """Return the notice that the Node must have during the drain.

    If the group terminates the machine, a notice of maintenance also keeps since when it does.
    """
    notice = verdict.notice
    if not _is_terminated_by_group(verdict):
        return notice
    notice = notice or node.notice
    if notice is None or notice.cause is not Cause.MAINTENANCE:
        return notice
    began_at = _termination_began(node, at) or at
    return replace(notice, action=_TERMINATE, received_at=began_at)


def _termination_began(node: Node, at: datetime) -> datetime | None:
    """Return since when a machine is drained because its group terminates it.

    The machine may have been drained for maintenance long before. The terminate hook still gets all
    of its own time. So None means that this time has not begun yet.
    """
    since = node.draining_since(at)
    notice = node.notice
    if since is None or notice is None or notice.cause is not Cause.MAINTENANCE:
        return since
    has_begun = notice.action == _TERMINATE and notice.received_at <= at
    return notice.received_at if has_begun else None


def _is_terminated_by_group(verdict: Verdict) -> bool:
    """Return whether Auto Scaling takes the machine out of service, also into a warm pool."""
    return verdict.member is not None and verdict.member.terminating


@dataclass(frozen=True)
class _RunningDrain:
    """A drain that has begun, with everything that its next steps depend on."""

    node: Node
    since: datetime
    schedule: DrainSchedule
    verdict: Verdict
    facts: Facts
    policy: DrainPolicy

    @property
    def is_over(self) -> bool:
        """Return whether the drain has a deadline, and that deadline has come."""
        ends_at = self.schedule.ends_at
        return ends_at is not None and self.facts.observed_at >= ends_at

    @property
    def in_lifecycle_hook(self) -> bool:
        """Return whether the terminate hook of its group holds the machine."""
        return self.verdict.waits_in_hook(Transition.TERMINATING) and self.verdict.group is not None

    @property
    def requeue_interval(self) -> timedelta:
        """Return when the next pass of the drain is due.

        Passes come often while most pods end, and when the deadline is near. In between, the
        remaining pods wait for something else, such as a disruption budget.

        The interval is then LATER if the drain has a deadline or EC2 stops the machine. Otherwise
        it is SLOW_REQUEUE.
        """
        now = self.facts.observed_at
        ends_at = self.schedule.ends_at
        ends_soon = ends_at is not None and ends_at - now < FAST_REQUEUE_PERIOD
        if ends_soon or now - self.since < FAST_REQUEUE_PERIOD:
            return SOON
        return LATER if ends_at or self.facts.is_stopping else SLOW_REQUEUE

    def plan_eviction(
        self, *, overdue: bool = False, since: datetime | None = None, in_order: bool = False
    ) -> EvictionPlan:
        """Decide about each pod of this drain now. `pod_eviction.py` explains the parameters."""
        return plan_eviction(
            self.facts.known_pods,
            self.policy,
            overdue=overdue,
            at=self.facts.observed_at,
            since=since,
            in_order=in_order,
        )


def _running_drain(
    node: Node, verdict: Verdict, facts: Facts, policy: Policy
) -> _RunningDrain | None:
    """Return the drain of this Node, or None if its time has not begun yet."""
    since = facts.draining_since
    if _is_terminated_by_group(verdict):
        since = _termination_began(node, facts.observed_at)
    if since is None:
        return None
    schedule = drain_schedule(verdict, since, policy.drain, facts.observed_at)
    drain_policy = replace(policy.drain, disk_stays=verdict.comes_back)
    return _RunningDrain(node, since, schedule, verdict, facts, drain_policy)


def _next_drain_steps(drain: _RunningDrain, policy: Policy) -> tuple[Step, ...]:
    """Return the next steps of a drain.

    If the last step is a Requeue, the drain goes on. Otherwise the machine may end.

    The drain first waits for open requests, then for the pods. With a silent kubelet, it waits for
    neither. If the pods could not be read, it waits until they can.
    """
    facts = drain.facts
    repair = repair_policy_of(drain.verdict.group, policy.repair)
    is_silent = kubelet_silent_for(facts) >= repair.silent_after
    wait_reason = None if is_silent else _open_requests(facts, drain.schedule)
    if wait_reason:
        return (Requeue(SOON, wait_reason),)
    if isinstance(facts.pods, Unknown):
        return (Requeue(LATER, facts.pods.reason),)
    if is_silent and not drain.is_over:
        return _silent_drain_steps(drain)
    return _drain_steps(drain)


def _drain_steps(drain: _RunningDrain) -> tuple[Step, ...]:
    """Return the next steps for a machine whose kubelet can end its pods.

    The steps end with a Requeue while the drain has time and waits for pods. If pods remain after
    that, the steps end with an alert about them.
    """
    node = drain.node
    schedule = drain.schedule
    now = drain.facts.observed_at
    is_deletion_due = schedule.deletes_from is not None and now >= schedule.deletes_from
    has_time_for_order = schedule.order_until is None or now < schedule.order_until
    eviction = drain.plan_eviction(
        overdue=drain.is_over or is_deletion_due,
        since=node.cordoned_since(now),
        in_order=has_time_for_order and not drain.facts.is_stopping,
    )
    steps: tuple[Step, ...] = ()
    if not drain.is_over:
        after = drain.requeue_interval
        steps = _evict_or_delete(node, eviction, drain.verdict, after)
        if eviction.waited_for:
            return (*steps, Requeue(after, _waiting(eviction)))
    if not eviction.remaining:
        return steps
    remaining = _list_pods(eviction.remaining)
    drained_for = duration_text(now - drain.since)
    because = f"{remaining} not gone yet, {drained_for} after the drain began"
    if eviction.released_because:
        because += f": {eviction.released_because}"
    # Try all pods once more, because a pause or an outage may have used up the time.
    last_try = drain.plan_eviction()
    evictions = _evict_or_delete(node, last_try, drain.verdict, None)
    timeout = AlertDrainTimedOut(
        drain.facts.instance_id, because, in_lifecycle_hook=drain.in_lifecycle_hook
    )
    return (*evictions, timeout)


def _silent_drain_steps(drain: _RunningDrain) -> tuple[Step, ...]:
    """Return the next steps for a machine whose kubelet is silent.

    Its pods are evicted, so that new ones start elsewhere. The drain does not wait for them,
    because no kubelet ends them.

    If the terminate hook holds the machine, the remaining pods are reported at once, and the
    machine may end. Otherwise the drain goes on.
    """
    eviction = drain.plan_eviction()
    steps = _evict_or_delete(drain.node, eviction, drain.verdict, None)
    if not eviction.remaining:
        return steps
    silent_for = duration_text(kubelet_silent_for(drain.facts))
    remaining = _list_pods(eviction.remaining)
    because = f"its kubelet has been silent for {silent_for}, and {remaining} not gone"
    if drain.in_lifecycle_hook:
        timeout = AlertDrainTimedOut(drain.facts.instance_id, because, in_lifecycle_hook=True)
        return (*steps, timeout)
    return (*steps, Requeue(drain.requeue_interval, because))


def drain_schedule(
    verdict: Verdict, since: datetime, policy: DrainPolicy, at: datetime
) -> DrainSchedule:
    """Plan a drain backwards from its end.

    The drain ends when its hook's deadline is over, or before AWS interrupts the machine. The
    earlier of the two times counts.

    Open requests may end during the first third of the drain. Pods go in the order of their
    priority during the first two thirds. If the policy deletes the remaining pods, that begins
    POD_DELETION_TIME before the end, but not in the first half.
    """
    ends: list[datetime] = []
    if verdict.waits_in_hook(Transition.TERMINATING):
        ends.append(since + policy.deadline)
    # If the machine still runs after the announced time, AWS has not interrupted it. That time then
    # no longer limits the drain.
    interrupted_at = verdict.notice.interrupted_at if verdict.notice else None
    if interrupted_at and at < interrupted_at:
        ends.append(interrupted_at - INTERRUPTION_MARGIN)
    if not ends:
        return DrainSchedule(since + REQUESTS_END_WITHIN)
    ends_at = min(ends)
    duration = max(ends_at - since, timedelta(0))
    deletes_from = None
    if policy.on_deadline is OnDeadline.DELETE:
        deletes_from = ends_at - min(POD_DELETION_TIME, duration / 2)
    return DrainSchedule(
        requests_until=since + duration / 3,
        ends_at=ends_at,
        order_until=since + duration * 2 / 3,
        deletes_from=deletes_from,
    )


def _is_rebalance_only(verdict: Verdict) -> bool:
    """Return whether the machine leaves only because of a rebalance recommendation."""
    if _is_terminated_by_group(verdict):
        return False
    return verdict.notice is not None and verdict.notice.cause is Cause.REBALANCE


def deregister(verdict: Verdict, facts: Facts) -> tuple[DeregisterTargets, ...]:
    """Deregister the machine from the load balancers of its group that still send it requests.

    If they are unknown, use all load balancers of the group, but only at the start of a drain.
    """
    if not isinstance(facts.targets, Unknown):
        serving = tuple(target.load_balancer for target in facts.targets if not target.draining)
    elif verdict.group and facts.draining_since is None:
        serving = verdict.group.load_balancers
    else:
        serving = ()
    if not serving:
        return ()
    return (DeregisterTargets(facts.instance_id, serving, verdict.reason),)


def _open_requests(facts: Facts, schedule: DrainSchedule) -> str | None:
    """Return which load balancers still let requests of the machine end.

    None means that the drain need not wait for them.

    The wait ends at `schedule.requests_until`, or when EC2 stops the machine. If the load balancers
    could not be read, the result is the reason for that.
    """
    if facts.observed_at >= schedule.requests_until or facts.is_stopping:
        return None
    if isinstance(facts.targets, Unknown):
        return facts.targets.reason
    # Of a target group's ARN, keep only the end. The name of a classic load balancer stays whole.
    short_names = (target.load_balancer.rpartition("targetgroup/")[2] for target in facts.targets)
    names = ", ".join(short_names)
    return f"{names} still waits for its requests to end" if names else None


def _evict_or_delete(
    node: Node, eviction: EvictionPlan, verdict: Verdict, retry_after: timedelta | None
) -> tuple[Step, ...]:
    """Return the steps that delete or evict the pods of this eviction plan.

    Pods that have to stay are tried again after `retry_after`. With None, the drain does not wait
    for them.
    """
    steps: list[Step] = []
    if eviction.delete:
        steps.append(DeleteRemainingPods(node.name, eviction.delete, verdict.reason))
    if eviction.evict:
        steps.append(EvictPods(node.name, eviction.evict, verdict.reason, retry_after))
    return tuple(steps)


def _requeue_after_drain(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Order another pass while the machine is about to end.

    For maintenance on a later day, the passes of the sweep are enough.
    """
    if _is_terminated_by_group(verdict) or facts.is_stopping:
        since = facts.draining_since
        is_recent = since is None or facts.observed_at - since < FAST_REQUEUE_PERIOD
        after = SOON if is_recent else LATER
        return (Requeue(after, "it is not gone yet"),)
    if verdict.notice and verdict.notice.cause is Cause.SPOT:
        return (Requeue(LATER, f"it is empty. {verdict.notice}"),)
    return ()


def _waiting(eviction: EvictionPlan) -> str:
    """Describe which pods the drain waits for, and why some of them are not evicted yet."""
    reasons = f"; {eviction.kept_because}" if eviction.kept_because else ""
    return f"{_list_pods(eviction.waited_for)} not gone yet{reasons}"


def _list_pods(pods: tuple[Pod, ...]) -> str:
    """Return the beginning of a sentence about these pods, with at most _NAMED of their names.

    For example: "1 pod (shop/web-0) is", or "2 pods (shop/web-0, shop/web-1) are".
    """
    named_pods = pods[:_NAMED]
    names = ", ".join(str(pod) for pod in named_pods)
    if len(pods) > _NAMED:
        names += ", …"
    if len(pods) == 1:
        return f"1 pod ({names}) is"
    return f"{len(pods)} pods ({names}) are"
