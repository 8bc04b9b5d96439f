"""Plan the next steps of a drain that has begun: let open requests end, then evict the pods.

`leaving.py` and `reboot.py` begin a drain, and say what follows it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import sentence
from functions.domain.machine.assess import Verdict, VerdictKind, claimed_roles
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.health import find_problem, kubelet_silent_for
from functions.domain.machine.unplaced_pods import Fate, described
from functions.domain.objects.durations import duration_text
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Instance, Node, Pod, Role, Transition
from functions.domain.policy.drain_policy import DrainPolicy, DrainRemedy, OnDeadline
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import Symptom, repair_policy_of
from functions.reconcile.plan import (
    LATER,
    SOON,
    AlertDrainTimedOut,
    AlertNoPlace,
    AlertNoSuccessor,
    DeleteRemainingPods,
    Evict,
    LeaveLoadBalancers,
    Requeue,
    Step,
    WaitForTargets,
    WaitForVolumes,
)
from functions.reconcile.plans.eviction_order import EvictionPlan, plan_eviction
from functions.reconcile.plans.stopping import plan_stop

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
# A controller deregisters a Node within this time after it has got the label.
DEREGISTERED_WITHIN = timedelta(minutes=1)
# A pod may hang in the kernel, in the container runtime or on a finalizer.
_STUCK_AFTER = timedelta(minutes=1)
_NAMED = 3
_SUCCESSOR_WITHIN = timedelta(minutes=10)
_THEN = {
    Fate.STARTS_NO_PODS: "Such a pod stays, because it might never start again. The Node stays "
    "cordoned, and Regrow repairs it when each serving pod has a place. If you cure the Node "
    "yourself, start any pod there with `nodeName`. Regrow then uncordons it.",
    Fate.REBOOTED_BY_AWS: "Such a pod stays, and is down while AWS reboots the machine.",
    Fate.LOST: "Such a pod stays until it has a place, or until shortly before the machine ends.",
}


@dataclass(frozen=True)
class DrainSchedule:
    """The times of one drain, planned backwards from its end.

    `ends_at` is None if the drain has no deadline. Load balancers may let requests end until
    `requests_until`. Pods of a higher priority wait for those of a lower one until `order_until`.
    From `deletes_from` on, the remaining pods are deleted. From `deletes_in_time_from` on, each pod
    is deleted when its grace period must begin.
    """

    requests_until: datetime
    ends_at: datetime | None = None
    order_until: datetime | None = None
    deletes_from: datetime | None = None
    deletes_in_time_from: datetime | None = None


@dataclass(frozen=True)
class RunningDrain:
    """A drain that has begun, with everything that its next steps depend on."""

    node: Node
    since: datetime
    schedule: DrainSchedule
    verdict: Verdict
    facts: Facts
    policy: DrainPolicy
    fate: Fate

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
    def releases_hook(self) -> bool:
        """Return whether the drain ends by completing the hook.

        A worker stays until its Spot interruption, so that its connections and DaemonSets do too.
        """
        notice = self.verdict.notice
        is_spot = notice is not None and notice.terminates_after(self.facts.observed_at)
        return self.in_lifecycle_hook and (self.node.control_plane or not is_spot)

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

    def plan_eviction(self, *, overdue: bool = False, in_order: bool = False) -> EvictionPlan:
        """Decide about each pod of this drain now. `eviction_order.py` explains the parameters."""
        other_nodes = self.facts.remaining_nodes
        in_time_from = self.schedule.deletes_in_time_from
        return plan_eviction(
            self.facts.known_pods,
            self.policy,
            self.facts.places,
            self.fate,
            overdue=overdue,
            at=self.facts.observed_at,
            since=self.node.cordoned_since(self.facts.observed_at),
            in_order=in_order,
            ends_at=self.facts.observed_at if self.facts.is_stopping else self.schedule.ends_at,
            deletes_in_time=in_time_from is not None and self.facts.observed_at >= in_time_from,
            other_nodes=None if isinstance(other_nodes, Unknown) else other_nodes,
        )


def is_drain_young(facts: Facts) -> bool:
    """Return whether the drain is in its first minutes, or has not begun yet."""
    since = facts.draining_since
    return since is None or facts.observed_at - since < FAST_REQUEUE_PERIOD


def next_drain_steps(drain: RunningDrain, policy: Policy) -> tuple[Step, ...]:
    """Return the next steps of a drain.

    If the last step is a Requeue, the drain goes on. Otherwise the machine may end.

    The drain first waits for open requests, then for the pods. With a silent kubelet, it waits for
    neither. If the pods could not be read, it waits until they can.
    """
    facts = drain.facts
    is_silent = _has_gone_silent(drain, policy)
    if is_silent:
        drain = replace(drain, fate=Fate.LOST_NOW)
    if stop := stop_without_place(drain):
        return stop
    if _ends_unreachable(drain, is_silent=is_silent):
        # A budget protects running pods. It would only keep their successors from starting.
        drain = replace(drain, policy=replace(drain.policy, evict=False))
    wait_reason = None if is_silent else open_requests(facts, drain.schedule)
    if wait_reason:
        due = drain.plan_eviction().out_of_time
        urgent = EvictionPlan(evict=due) if drain.policy.evict else EvictionPlan(delete=due)
        return (
            *evict_or_delete(drain.node, urgent, drain.verdict, None),
            Requeue(SOON, wait_reason),
        )
    if isinstance(facts.pods, Unknown):
        return (Requeue(LATER, facts.pods.reason, facts.pods),)
    if is_silent and not drain.is_over:
        return _silent_drain_steps(drain)
    return (*alert_without_place(drain), *_drain_steps(drain))


def stop_without_place(drain: RunningDrain) -> tuple[Step, ...]:
    """Undo a drain that nothing forces, if one of its pods has lost its place."""
    lacks = drain.facts.places.staying(drain.fate)
    if not lacks or drain.fate not in (Fate.STAYS, Fate.REPLACED):
        return ()
    return plan_stop(drain.verdict, drain.node, drain.facts, described(lacks))


def alert_without_place(drain: RunningDrain) -> tuple[Step, ...]:
    """Report the pods that stay for long. A short wait for a successor is no news."""
    lacks = [lack for lack in drain.facts.places.staying(drain.fate) if lack.pod.owner]
    is_short = drain.in_lifecycle_hook and drain.facts.observed_at - drain.since < _SUCCESSOR_WITHIN
    is_spot = drain.verdict.notice is not None and drain.verdict.notice.cause is Cause.SPOT
    if not lacks or is_short or is_spot or drain.fate not in _THEN:
        return ()
    if drain.facts.is_replaced_while_serving and drain.in_lifecycle_hook and drain.schedule.ends_at:
        return (AlertNoSuccessor(drain.schedule.ends_at, described(lacks)),)
    text = f"{sentence(drain.verdict.reason)}But {sentence(described(lacks))}{_THEN[drain.fate]}"
    return (AlertNoPlace(text),)


def _has_gone_silent(drain: RunningDrain, policy: Policy) -> bool:
    """Return whether no kubelet will end the pods, so that a budget protects nothing here.

    A short silence is enough if EC2's status checks fail too, or if the machine is replaced and no
    pod waits there for its successor.
    """
    facts = drain.facts
    silent_for = kubelet_silent_for(facts)
    if not silent_for:
        return False
    problem = find_problem(facts)
    is_impaired = problem is not None and problem.symptom is Symptom.IMPAIRED
    repair = repair_policy_of(drain.verdict.group, policy.repair)
    is_down = facts.is_being_replaced and not facts.places.staying(drain.fate)
    return silent_for >= repair.silent_after or is_impaired or is_down


def _ends_unreachable(drain: RunningDrain, *, is_silent: bool) -> bool:
    """Return whether the machine is being ended while no kubelet answers for its pods."""
    if drain.facts.is_stopping:
        readiness = drain.node.readiness
        return readiness is not None and readiness.status == "Unknown"
    member = drain.verdict.member
    return is_silent and member is not None and member.terminating


def with_stuck_pod_timeout(policy: DrainPolicy) -> DrainPolicy:
    """Return the policy before a termination or a reboot. A timeout of the operator stays."""
    return replace(policy, stuck_pod_timeout=policy.stuck_pod_timeout or _STUCK_AFTER)


def wait_for_targets(drain: RunningDrain) -> tuple[WaitForTargets, ...]:
    """Wait for load balancers that a controller in the cluster manages.

    An empty Node still passes requests on by its NodePorts. Controllers leave control planes out.
    """
    facts = drain.facts
    group = drain.verdict.group
    is_over = facts.observed_at >= drain.schedule.requests_until or facts.is_stopping
    if is_over or drain.node.control_plane or not isinstance(facts.instance, Instance):
        return ()
    wait = WaitForTargets(
        facts.instance_id,
        facts.instance.vpc,
        group.load_balancers if group else (),
        drain.since + DEREGISTERED_WITHIN,
        "a controller may have registered it with a load balancer",
    )
    return (wait,)


def wait_for_volumes(drain: RunningDrain) -> tuple[WaitForVolumes, ...]:
    if drain.facts.is_stopping:
        return ()
    staying = (pod for pod in drain.facts.known_pods if not pod.finished)
    claims = {claim for pod in staying for claim in (*pod.claims, *pod.ephemeral_claims)}
    reason = "EC2 would hold them until the instance is terminated"
    node = drain.node
    return (WaitForVolumes(node.name, tuple(sorted(claims)), node.has_volumes_attached, reason),)


def _drain_steps(drain: RunningDrain) -> tuple[Step, ...]:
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
        in_order=has_time_for_order and not drain.facts.is_stopping,
    )
    steps: tuple[Step, ...] = ()
    if not drain.is_over:
        after = drain.requeue_interval
        steps = evict_or_delete(node, eviction, drain.verdict, after, schedule.ends_at)
        if eviction.waited_for:
            if _only_watches(drain, eviction):
                after = max(after, LATER)
            return (*steps, Requeue(after, waiting_for(eviction)))
    if not eviction.remaining:
        return steps
    remaining = _list_pods(eviction.remaining)
    drained_for = duration_text(now - drain.since)
    because = f"{remaining} not gone yet, {drained_for} after the drain began"
    if eviction.released_because:
        because += f": {eviction.released_because}"
    # Try all pods once more, because a pause or an outage may have used up the time.
    last_try = drain.plan_eviction()
    evictions = evict_or_delete(node, last_try, drain.verdict, None)
    timeout = AlertDrainTimedOut(
        drain.facts.instance_id, because, drain.releases_hook, _remedy(drain, last_try)
    )
    return (*evictions, timeout)


def _only_watches(drain: RunningDrain, eviction: EvictionPlan) -> bool:
    """Return whether all pods are ending, and no step follows when they are gone.

    AWS then ends the machine in its own time. Shortly before the deadline, the alert about the
    remaining pods must still be sent. The etcd member of a control plane is removed after its pods.
    """
    is_control_plane = Role.CONTROL_PLANE in claimed_roles(drain.facts, drain.verdict.group)
    if is_control_plane or drain.in_lifecycle_hook or drain.verdict.kind is not VerdictKind.LEAVING:
        return False
    ends_at = drain.schedule.ends_at
    if ends_at and ends_at - drain.facts.observed_at < 2 * LATER:
        return False
    asked = (*eviction.evict, *eviction.delete)
    return all(pod.is_terminating or pod in asked for pod in eviction.waited_for)


def _remedy(drain: RunningDrain, last_try: EvictionPlan) -> DrainRemedy | None:
    """Return which setting could have saved the pods that end with the machine.

    No setting helps a pod that the drain has given up before its end.
    """
    if not drain.is_over or not last_try.waited_for:
        return None
    if drain.in_lifecycle_hook and drain.schedule.ends_at == drain.since + drain.policy.deadline:
        return DrainRemedy.LONGER_DEADLINE
    is_refused = any(not pod.is_terminating for pod in last_try.waited_for)
    may_delete = is_refused and drain.policy.on_deadline is OnDeadline.RELEASE
    stays = drain.verdict.comes_back or drain.facts.is_notice_unconfirmed
    return DrainRemedy.DELETION if may_delete and not stays else None


def _silent_drain_steps(drain: RunningDrain) -> tuple[Step, ...]:
    """Return the next steps for a machine whose kubelet is silent.

    Its pods are evicted or deleted, so that new ones start elsewhere. The drain does not wait for
    them, because no kubelet ends them.

    If the terminate hook holds the machine, the remaining pods are reported at once, and the
    machine may end. Otherwise the drain goes on.
    """
    eviction = drain.plan_eviction()
    steps = evict_or_delete(drain.node, eviction, drain.verdict, None)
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
    verdict: Verdict,
    since: datetime,
    policy: DrainPolicy,
    at: datetime,
    *,
    at_least: timedelta = timedelta(0),
    ends_by: datetime | None = None,
) -> DrainSchedule:
    """Plan a drain backwards from its end.

    The drain ends when its hook's deadline is over, or before AWS interrupts the machine. The
    earlier of the two times counts.

    Open requests may end during the first third of the drain. Pods go in the order of their
    priority during the first two thirds. If the policy deletes the remaining pods, that begins
    POD_DELETION_TIME before the end, but not in the first half. `delete-in-time` also spares the
    first half, and a machine that AWS only reboots.

    `at_least` extends the hook's deadline, but not the waits for requests and priorities. `ends_by`
    is a further deadline.
    """
    ends = [ends_by] if ends_by else []
    if verdict.waits_in_hook(Transition.TERMINATING):
        ends.append(since + max(policy.deadline, at_least))
    # If the machine still runs after the announced time, AWS has not interrupted it. That time then
    # no longer limits the drain.
    interrupted_at = verdict.notice.interrupted_at if verdict.notice else None
    if interrupted_at and at < interrupted_at:
        ends.append(interrupted_at - INTERRUPTION_MARGIN)
    if not ends:
        return DrainSchedule(since + REQUESTS_END_WITHIN)
    ends_at = min(ends)
    duration = max(ends_at - since, timedelta(0))
    deletes_in_time_from = None
    if policy.on_deadline is OnDeadline.DELETE_IN_TIME and not verdict.comes_back:
        deletes_in_time_from = since + duration / 2
    if at_least:
        duration = min(duration, policy.deadline)
    deletes_from = None
    if policy.on_deadline is OnDeadline.DELETE:
        deletes_from = ends_at - min(POD_DELETION_TIME, duration / 2)
    return DrainSchedule(
        requests_until=since + duration / 3,
        ends_at=ends_at,
        order_until=since + duration * 2 / 3,
        deletes_from=deletes_from,
        deletes_in_time_from=deletes_in_time_from,
    )


def deregister(verdict: Verdict, facts: Facts) -> tuple[LeaveLoadBalancers, ...]:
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
    return (LeaveLoadBalancers(facts.instance_id, serving, verdict.reason),)


def open_requests(facts: Facts, schedule: DrainSchedule) -> str | None:
    """Return which load balancers still let requests of the machine end.

    None means that the drain need not wait for them.

    The wait ends at `schedule.requests_until`, or when EC2 stops the machine. If the load balancers
    could not be read, the result is the reason for that.
    """
    if facts.observed_at >= schedule.requests_until or facts.is_stopping:
        return None
    if isinstance(facts.targets, Unknown):
        return facts.targets.reason
    names = ", ".join(target.name for target in facts.targets)
    return f"{names} still waits for its requests to end" if names else None


def evict_or_delete(
    node: Node,
    eviction: EvictionPlan,
    verdict: Verdict,
    retry_after: timedelta | None,
    ends_at: datetime | None = None,
) -> tuple[Step, ...]:
    """Return the steps that delete or evict the pods of this eviction plan.

    Pods that have to stay are tried again after `retry_after`. With None, the drain does not wait
    for them.
    """
    steps: list[Step] = []
    if eviction.delete:
        steps.append(DeleteRemainingPods(node.name, eviction.delete, verdict.reason))
    if eviction.forced:
        # Only an eviction gives a pod the condition DisruptionTarget, by which a Job may retry it.
        steps.append(Evict(node.name, eviction.forced, verdict.reason, None))
        steps.append(
            DeleteRemainingPods(node.name, eviction.forced, verdict.reason, if_refused=True)
        )
    if others := tuple(pod for pod in eviction.evict if pod not in eviction.forced):
        steps.append(Evict(node.name, others, verdict.reason, retry_after, ends_at))
    return tuple(steps)


def waiting_for(eviction: EvictionPlan) -> str:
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
