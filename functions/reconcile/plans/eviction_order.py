"""Decide for each pod of a leaving machine: evict it, wait for it, or leave it.

The rules are those of `kubectl drain` (kubectl, pkg/drain/filters.go), with its flags as policy.
Each pass reads the pods again. Regrow adds four rules: a pod needs a place
(`domain/machine/unplaced_pods.py`), annotations that keep a pod, an order, and an end of all
waiting.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.machine.unplaced_pods import Fate, Places, Turn
from functions.domain.objects.resources import UNSCHEDULABLE_TAINT, Node, Pod, Taint
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline, PodRule, summarize_reasons

MIRROR = "it is a static pod: the kubelet keeps it until the machine ends"
DAEMON = "its DaemonSet would start it on this Node again"
FINISHED = "it has finished"
NOT_SELECTED = "the drain's selector leaves it out"
UNMANAGED = "it has no controller that would create it again"
LOCAL_DATA = "the data in its emptyDir would be lost"
DATA_STAYS = "its emptyDir survives the reboot, but not an eviction"
POD_STAYS = "it has no controller, so it survives the reboot, but not an eviction"
RECREATED = "it was created again on this Node despite the cordon"
RETURNED = "it tolerates the cordon, so its controller could start it on this Node again"
DRAIN_TIMED_OUT = "it did not end before the deadline"
# The scheduler puts a pod on a cordoned Node only if it tolerates this taint (kube-scheduler,
# plugin NodeUnschedulable).
_CORDON = Taint(UNSCHEDULABLE_TAINT, "NoSchedule")
# A pod that is created even later ignores the cordon, such as one that is bound without the
# scheduler.
CORDON_HOLDS_AFTER = timedelta(minutes=2)
# A kept pod is evicted this long before its grace period has to begin. Passes come every 10 s.
LAST_CHANCE_MARGIN = timedelta(seconds=15)
# The replicas of a service such as DNS may have to leave several Nodes, one after the other.
_SYSTEM_PODS_MOVE_WITHIN = timedelta(seconds=100)
_SAME_GRACE = timedelta(seconds=30)
_NOT_AWAITED = (Turn.NEVER, Turn.AFTER_SUCCESSOR)


@dataclass(frozen=True)
class EvictionPlan:
    """The next step of a drain for each pod.

    Each pod is in `evict`, `delete` or `kept`, or is being deleted already.

    The drain goes on while `waited_for` has pods. `kept` has a reason for each pod. `abandoned` has
    the pods that end with the machine. The operator gets an alert about them.
    `out_of_time` has the pods that must go now to get their grace period. Those in `forced` are
    deleted if their eviction is refused. `is_last` means that the pods in `evict` have no place,
    and that nothing else is left.
    """

    evict: tuple[Pod, ...] = ()
    delete: tuple[Pod, ...] = ()
    waited_for: tuple[Pod, ...] = ()
    kept: tuple[tuple[Pod, str], ...] = ()
    abandoned: tuple[Pod, ...] = ()
    out_of_time: tuple[Pod, ...] = ()
    forced: tuple[Pod, ...] = ()
    is_last: bool = False

    @property
    def remaining(self) -> tuple[Pod, ...]:
        """Return the pods that would end with the machine now, each one once."""
        pods = (*self.abandoned, *self.waited_for)
        return tuple(dict.fromkeys(pods))

    @property
    def kept_because(self) -> str:
        """Return which awaited pods are not evicted yet, and why. Empty if there are none."""
        awaited = ((pod, reason) for pod, reason in self.kept if pod in self.waited_for)
        return summarize_reasons(awaited)

    @property
    def released_because(self) -> str:
        """Return which pods end with the machine, and why. Empty if there are none."""
        abandoned = ((pod, reason) for pod, reason in self.kept if pod in self.abandoned)
        return summarize_reasons(abandoned)


def plan_eviction(
    pods: Iterable[Pod],
    policy: DrainPolicy,
    places: Places,
    fate: Fate,
    *,
    overdue: bool,
    at: datetime,
    since: datetime | None = None,
    in_order: bool = True,
    ends_at: datetime | None = None,
    deletes_in_time: bool = False,
    other_nodes: Collection[Node] | None = None,
) -> EvictionPlan:
    """Decide about each pod of a machine whose Node was cordoned at `since`.

    Once the drain is `overdue`, the remaining pods are deleted or abandoned, as the policy says.
    Annotations that keep a pod no longer count then.

    Without `in_order`, all pods are evicted together, because the remaining time is
    too short for an order.

    If the machine is certain to end at `ends_at`, nothing but its budget keeps a pod beyond the
    last moment for its grace period. With `deletes_in_time`, its budget does not either.

    `other_nodes` are all Nodes that the cluster will have, if that is known. A pod that fits on
    none of them is deleted, because its budget cannot recover.
    """
    kept: list[tuple[Pod, str]] = []
    abandoned: list[Pod] = []
    # These pods have finished, so the drain does not wait for them.
    finished: list[Pod] = []
    terminating: list[Pod] = []
    # These pods must wait, each for a reason.
    held: list[tuple[Pod, str]] = []
    evictable: list[Pod] = []
    out_of_time: list[Pod] = []
    last: list[tuple[Pod, str]] = []
    pods = tuple(pods)
    places = _without_idle_wave(pods, places, policy)
    for pod in pods:
        turn, lack = places.turn_of(pod, fate)
        if fate is Fate.STARTS_NO_PODS and pod.uid in places.lacks and turn is Turn.WAITS:
            # It might never start again, so it holds the reboot even if it would stay for that.
            held.append((pod, lack))
        elif reason := _skip_reason(pod, policy) or (lack if turn in _NOT_AWAITED else None):
            kept.append((pod, reason))
        elif _has_returned(pod, since):
            kept.append((pod, RETURNED))
        elif pod.finished and _ignores_cordon(pod, since):
            kept.append((pod, RECREATED))
        elif pod.finished:
            # If the deletion of a finished pod waits for a finalizer, there is nothing left to do.
            if not pod.is_terminating:
                finished.append(pod)
        elif reason := _give_up_reason(pod, policy, at=at, since=since):
            kept.append((pod, reason))
            abandoned.append(pod)
        elif pod.is_terminating:
            terminating.append(pod)
        elif _is_out_of_time(pod, policy, at=at, ends_at=ends_at):
            evictable.append(pod)
            out_of_time.append(pod)
        elif reason := _keep_reason(pod, policy) or (lack if turn is Turn.WAITS else None):
            held.append((pod, reason))
        elif turn is Turn.LAST:
            last.append((pod, lack))
        else:
            evictable.append(pod)

    obstacle = places.budget_obstacle if fate is Fate.REBOOTED else ""
    # If the machine is lost in any case, a pod that stays until its end holds up no other.
    is_in_the_way = evictable or terminating or (held and fate is not Fate.LOST)
    is_last = bool(last) and not (is_in_the_way or obstacle)
    if is_last:
        # Before a reboot, a pod that ends quickly must not be down while another one ends.
        longest = max(pod.grace_period for pod, _ in last) if fate is Fate.REBOOTED else _SAME_GRACE
        evictable = [pod for pod, _ in last if longest - pod.grace_period <= _SAME_GRACE]
    waiting = (one for one in last if one[0] not in evictable)
    held += [(pod, f"{lack}, and {obstacle or 'goes last'}") for pod, lack in waiting]

    if overdue and policy.on_deadline is not OnDeadline.DELETE:
        left = [(pod, DRAIN_TIMED_OUT) for pod in terminating]
        left += held
        left += [(pod, DRAIN_TIMED_OUT) for pod in evictable]
        kept += left
        kept += [(pod, FINISHED) for pod in finished]
        abandoned += [pod for pod, _ in left]
        return EvictionPlan(kept=tuple(kept), abandoned=tuple(abandoned))
    if overdue:
        staying = {one.pod for one in places.staying(fate) if fate is Fate.STARTS_NO_PODS}
        evictable = [*(pod for pod, _ in held if pod not in staying), *evictable]
        held = [(pod, reason) for pod, reason in held if pod in staying]
    elif in_order and not is_last:
        serving = [pod for pod, _ in held if pod.serves and pod not in dict(last)]
        later = _after_lower_priorities(evictable, terminating, policy)
        if not all(pod.is_system_critical for pod in (*evictable, *terminating, *serving)):
            later = _system_pods(evictable, ends_at - at if ends_at else timedelta.max) | later
        if other_nodes is None:
            later |= _after_first_replicas(evictable, later, places)
        held += [(pod, reason) for pod, reason in later.items() if pod not in out_of_time]
        evictable = [pod for pod in evictable if pod not in later or pod in out_of_time]
    hurried = [pod for pod in terminating if _shorter_grace_applies(pod, policy, at)]
    requested = (*finished, *hurried, *evictable)
    stranded = [pod for pod in evictable if _has_nowhere_to_go(pod, other_nodes)]
    deleted = requested if overdue or not policy.evict else tuple(stranded)
    held_pods = [pod for pod, _ in held]
    return EvictionPlan(
        evict=tuple(pod for pod in requested if pod not in deleted),
        delete=deleted,
        out_of_time=tuple(out_of_time),
        forced=tuple(pod for pod in out_of_time if deletes_in_time and pod not in deleted),
        waited_for=(*terminating, *held_pods, *evictable),
        kept=(*kept, *held),
        abandoned=tuple(abandoned),
        is_last=is_last,
    )


def _after_lower_priorities(
    evictable: list[Pod], terminating: list[Pod], policy: DrainPolicy
) -> dict[Pod, str]:
    lowest = min((pod.priority for pod in (*evictable, *terminating)), default=0)
    later = (pod for pod in evictable if policy.by_priority and pod.priority > lowest)
    return dict.fromkeys(later, f"pods of priority {lowest} are evicted first")


def _system_pods(evictable: list[Pod], time_left: timedelta) -> dict[Pod, str]:
    """Return one pod of each system workload. Other pods may need it, as for their storage."""
    waits = time_left > _SYSTEM_PODS_MOVE_WITHIN
    last = {
        pod.owner or pod.uid: pod
        for pod in evictable
        if pod.serves and (pod.is_node_critical or (waits and pod.is_system_critical))
    }
    return dict.fromkeys(last.values(), "system-critical pods go last")


def _after_first_replicas(
    evictable: list[Pod], waiting: Collection[Pod], places: Places
) -> dict[Pod, str]:
    """Return the pods that keep their workload serving until it has a Ready pod elsewhere.

    Up to half of the replicas go first, so that a wide PDB needs no more rounds than without this.
    """
    later: list[Pod] = []
    for owner, has_begun in places.alone.items():
        ready = [pod for pod in evictable if pod.ready and pod.owner == owner]
        first = 0 if has_begun else max(1, len(ready) // 2)
        later += [pod for pod in ready if pod not in waiting][first:]
    return dict.fromkeys(later, "its workload has no Ready pod on another Node yet")


def _without_idle_wave(pods: Collection[Pod], places: Places, policy: DrainPolicy) -> Places:
    """Let the next pod go if all pods whose turn it is stay for reasons of their own."""

    def stays(pod: Pod) -> bool:
        return bool(_skip_reason(pod, policy) or _keep_reason(pod, policy))

    drained = [pod for pod in pods if pod.blocks_drain and policy.selects(pod)]
    waiting = {*places.later, *places.lacks}
    first = [pod for pod in drained if pod.uid not in waiting and not pod.lacks_sandbox]
    if not (places.later and first and all(stays(one) and not one.is_terminating for one in first)):
        return places
    staying = {pod.uid for pod in drained if stays(pod)}
    return replace(places, later=tuple(one for one in places.later if one not in staying)[1:])


def _skip_reason(pod: Pod, policy: DrainPolicy) -> str | None:
    """Return why a drain never evicts the pod, None if it may.

    The drain does not wait for such a pod either, and no alert names it.
    """
    if not policy.selects(pod):
        return NOT_SELECTED
    if pod.is_static:
        return MIRROR
    if policy.disk_stays and not pod.finished and not pod.is_terminating:
        if pod.owner is None:
            return POD_STAYS
        if pod.local_data and not (pod.local_data_in_memory or pod.has_budget):
            return DATA_STAYS
    if pod.is_daemonset and not pod.finished:
        return DAEMON
    return None


def _has_returned(pod: Pod, since: datetime | None) -> bool:
    """Return whether a controller has created the pod on the Node after the cordon at `since`.

    Its next pod could come here too. The time of a pod's creation has only whole seconds.
    """
    if since is None or pod.created_at is None or pod.owner is None:
        return False
    is_new = pod.created_at >= since.replace(microsecond=0)
    tolerates = pod.is_daemonset or any(one.may_match(_CORDON) for one in pod.tolerations)
    return is_new and tolerates


def _give_up_reason(
    pod: Pod, policy: DrainPolicy, *, at: datetime, since: datetime | None
) -> str | None:
    """Return why the drain does not wait for the pod, None if it does.

    A terminating pod is given up `stuck_pod_timeout` after the end of its grace period. Another pod
    is given up if it was created long after the cordon, which was at `since`.
    """
    if pod.is_terminating:
        deadline = pod.deletion_deadline
        if deadline is None or policy.stuck_pod_timeout is None:
            return None
        if at - deadline <= policy.stuck_pod_timeout:
            return None
        return f"its grace period ended at {deadline:%T} UTC, but it is still there"
    return RECREATED if _ignores_cordon(pod, since) else None


def _ignores_cordon(pod: Pod, since: datetime | None) -> bool:
    if since is None or pod.created_at is None:
        return False
    return pod.created_at > since + CORDON_HOLDS_AFTER


def _is_out_of_time(
    pod: Pod, policy: DrainPolicy, *, at: datetime, ends_at: datetime | None
) -> bool:
    """Return whether the pod's grace period must begin now to be over before the machine ends."""
    if ends_at is None:
        return False
    grace = pod.grace_period if policy.grace_s is None else timedelta(seconds=policy.grace_s)
    return at + grace + LAST_CHANCE_MARGIN >= ends_at


def _has_nowhere_to_go(pod: Pod, other_nodes: Collection[Node] | None) -> bool:
    """A budget may also protect a Job until it has finished. That wait can still succeed."""
    if other_nodes is None or pod.may_finish:
        return False
    return not any(pod.may_run_on(node) for node in other_nodes)


def _keep_reason(pod: Pod, policy: DrainPolicy) -> str | None:
    """Return why the pod may stay until the drain is overdue, None if it is evicted now."""
    reasons: list[str] = []
    if pod.opt_out_annotation:
        reasons.append(f"its annotation {pod.opt_out_annotation} keeps it")
    if pod.owner is None and policy.unmanaged is PodRule.KEEP:
        reasons.append(UNMANAGED)
    if pod.local_data and policy.local_data is PodRule.KEEP:
        reasons.append(LOCAL_DATA)
    return ", ".join(reasons) or None


def _shorter_grace_applies(pod: Pod, policy: DrainPolicy, at: datetime) -> bool:
    """Return whether the policy's grace period is shorter than the time that the pod has left.

    If the eviction is requested again, the API server shortens that time.
    """
    if policy.grace_s is None or pod.deletion_deadline is None:
        return False
    shorter_deadline = at + timedelta(seconds=policy.grace_s)
    return pod.deletion_deadline > shorter_deadline
