"""Plan the drain of a machine that leaves while its operating system may still run.

The machine keeps its pods and requests until others can take them:

1. Cordon the Node, so that it gets no new pods.
2. If AWS takes it, let its group launch a successor; see `successor.py`.
3. Deregister the machine from its load balancers, and let its open requests end.
4. Evict its pods.
5. Take snapshots of its disks if it has local volumes; see `snapshots.py`.
6. When the pods and their volumes are gone and no load balancer uses the machine, complete its
   terminate hook.

The plan for a dead machine deletes the Node, once EC2 reports that the instance has ended.

The first pass only cordons the Node and deregisters the machine. If AWS announces the end of many
machines at once, all are cordoned before the first one is drained.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.machine.assess import Verdict, claimed_roles
from functions.domain.machine.facts import Facts
from functions.domain.machine.health import kubelet_silent_for
from functions.domain.machine.interruptions import cordon_blocker
from functions.domain.machine.unplaced_pods import Fate
from functions.domain.objects.lifecycle_hooks import longest_drain
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import Node, Role, Transition
from functions.domain.policy.drain_policy import OnDeadline
from functions.domain.policy.policy import Policy, Rebalance
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AlertDrainTimedOut,
    CompleteHook,
    Cordon,
    Heartbeat,
    RecordRebalanceNotice,
    Requeue,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.plans.dead import keep_node
from functions.reconcile.plans.drain import (
    RunningDrain,
    deregister,
    drain_schedule,
    is_drain_young,
    next_drain_steps,
    wait_for_targets,
    wait_for_volumes,
    with_stuck_pod_timeout,
)
from functions.reconcile.plans.joining import has_open_join
from functions.reconcile.plans.snapshots import before_interruption, before_release, without_drain
from functions.reconcile.plans.successor import launch_successor, retire

# AWS may recommend to leave other workers a moment later, so wait before the cordon. Otherwise the
# pods could move to such a worker.
REBALANCE_SETTLE_TIME = timedelta(seconds=5)
# The notice of maintenance has this action on the Node of a machine that its group terminates.
_TERMINATE = "terminate"
# The table keeps a repair record for a day.
_REPLACEMENT_KNOWN_FOR = timedelta(hours=23)
# The scheduler may bind a pod that it had placed just before it saw the cordon.
_LAST_BINDING_WITHIN = timedelta(seconds=3)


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
        advised = _plan_rebalance(verdict, facts, policy, revoke)
        if advised is not None:
            return advised

    steps: list[Step] = []
    if hook_group:
        steps.append(
            Heartbeat(machine, hook_group.name, Transition.TERMINATING, "it is not drained yet")
        )
    targets = deregister(verdict, facts)
    finalizer = keep_node(facts) if facts.is_shutting_down else ()
    notice = _notice_to_record(node, verdict, now) if node else None
    if node and not node.is_marked_for(notice, drains=True, at=now):
        cordon = Cordon(node.name, node.uid, verdict.reason, notice)
        again = Requeue(IMMEDIATELY, "its Node is cordoned, so the drain begins")
        # So late, the cordon has probably failed before.
        saving = without_drain(verdict, facts)
        return (*saving, *steps, cordon, *finalizer, *targets, *revoke, again)
    steps += (*finalizer, *launch_successor(verdict, facts))

    drain = running_drain(node, verdict, facts, policy) if node else None
    if drain and now < drain.schedule.requests_until:
        # Try this only while requests may still take time to end. So a load balancer that refuses
        # the call does not delay the drain for longer.
        steps += targets
    steps += revoke
    if replacement := retire(verdict, facts, policy):
        return (*steps, *replacement, Requeue(SOON, "its group launches a successor"))
    drain_steps = next_drain_steps(drain, policy) if drain else ()
    if drain_steps and isinstance(drain_steps[-1], Requeue):
        return (*before_interruption(verdict, facts, is_drained=False), *steps, *drain_steps)
    timeouts = (step for step in drain_steps if isinstance(step, AlertDrainTimedOut))
    timeout = next(timeouts, None)
    if timeout:
        # The time of the drain is over, so leave out all steps that do not end it.
        steps = []
    if drain and not drain.releases_hook:
        hook_group = None
    steps += drain_steps
    if drain and not hook_group:
        steps += before_interruption(verdict, facts, is_drained=True)
    if drain and hook_group and not (drain.is_over or kubelet_silent_for(facts)):
        cordoned_for = now - (drain.node.cordoned_since(now) or now)
        if drain.node.ready and cordoned_for < _LAST_BINDING_WITHIN:
            return (*steps, Requeue(SOON, "the scheduler may still bind a pod to its Node"))
        steps += (*(() if timeout else wait_for_targets(drain)), *wait_for_volumes(drain))
    if hook_group:
        if verdict.member and not verdict.member.returns and not finalizer:
            steps += keep_node(facts)
        because = timeout.reason if timeout else "no pod is left on it"
        steps.append(
            CompleteHook(
                machine, hook_group.name, Transition.TERMINATING, because, is_drained=not timeout
            )
        )
    if node is None:
        steps += targets
    return before_release((*steps, *_requeue_after_drain(verdict, facts)), verdict, facts)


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


def running_drain(
    node: Node, verdict: Verdict, facts: Facts, policy: Policy
) -> RunningDrain | None:
    """Return the drain of this Node, or None if its time has not begun yet."""
    since = facts.draining_since
    if _is_terminated_by_group(verdict):
        since = _termination_began(node, facts.observed_at)
    if since is None:
        return None
    # Regrow has chosen these, so it gives up no pod while the hook can hold the machine.
    at_least = longest_drain(facts.hooks) if facts.is_drained_for_renewal else timedelta(0)
    if facts.is_replaced_while_serving:
        at_least = min(longest_drain(facts.hooks), _REPLACEMENT_KNOWN_FOR)
    drain_policy = replace(policy.drain, disk_stays=verdict.comes_back)
    if facts.is_notice_unconfirmed:
        drain_policy = replace(drain_policy, on_deadline=OnDeadline.RELEASE)
    schedule = drain_schedule(verdict, since, drain_policy, facts.observed_at, at_least=at_least)
    if verdict.waits_in_hook(Transition.TERMINATING) and not facts.is_stopping:
        drain_policy = with_stuck_pod_timeout(drain_policy)
    return RunningDrain(
        node, since, schedule, verdict, facts, drain_policy, _fate(node, verdict, facts)
    )


def _fate(node: Node, verdict: Verdict, facts: Facts) -> Fate:
    """A pod without a place goes at once if no place will come, so that an autoscaler sees it."""
    if facts.is_stopping:
        return Fate.LOST_NOW
    if _is_rebalance_only(verdict):
        return Fate.STAYS
    if verdict.comes_back:
        return Fate.REBOOTED_BY_AWS
    if node.control_plane or not (node.ready or facts.is_replaced_while_serving):
        return Fate.LOST_NOW
    is_spot = verdict.notice is not None and verdict.notice.cause is Cause.SPOT
    is_chosen = facts.is_drained_for_renewal or facts.is_being_replaced
    if not is_spot and (is_chosen or not _is_terminated_by_group(verdict)):
        return Fate.LOST
    return Fate.LOST if facts.places.expects_successor else Fate.LOST_NOW


def _is_rebalance_only(verdict: Verdict) -> bool:
    """Return whether the machine leaves only because of a rebalance recommendation."""
    if _is_terminated_by_group(verdict):
        return False
    return verdict.notice is not None and verdict.notice.cause is Cause.REBALANCE


def _requeue_after_drain(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Order another pass for an empty machine, in case an event is lost.

    Until AWS begins to end the machine, the passes of the sweep are enough. But the Node of a Spot
    instance may still appear, and must be cordoned then. A control plane is checked more often,
    because etcd and the other control planes wait for it.
    """
    is_control_plane = Role.CONTROL_PLANE in claimed_roles(facts, verdict.group)
    if _is_terminated_by_group(verdict) or facts.is_stopping:
        after = SOON if is_control_plane and is_drain_young(facts) else LATER
        return (Requeue(after, "it is not gone yet"),)
    is_watched = is_control_plane or not isinstance(facts.node, Node)
    if verdict.notice and verdict.notice.cause is Cause.SPOT and is_watched:
        return (Requeue(LATER, f"it is empty. {verdict.notice}"),)
    return ()
