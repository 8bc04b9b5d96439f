"""Read whether the pods of a drain have a place, and what became of the evicted ones.

That costs a list of all Nodes. So it is read only if the answer could change the plan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from functions.domain.disruption.other_workers import fits
from functions.domain.disruption.placement import Room
from functions.domain.disruption.volumes import Volume, are_disposable, holders
from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Facts, Unknown, read_or_unknown
from functions.domain.machine.pod_marks import Sibling
from functions.domain.machine.unplaced_pods import DrainRecord, Places, as_drained, owners_alone
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Node, Pod
from functions.domain.policy.policy import Policy
from functions.errors import ConfigurationError
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.observe_room import empty_room, read_room
from functions.reconcile.observe_successor import (
    expects_successor,
    may_have_successor,
    with_successors,
)
from functions.reconcile.plan import DeleteRemainingPods, Evict, Plan
from functions.reconcile.plans.stopping import is_watched, stranded_pods
from functions.reconcile.ports import Ports

# Drains that began together share the room. Beyond so many, the watch on the scheduler must do.
_MOST_OTHER_DRAINS = 4
_MOST_AWAITED = 30


def with_places(
    facts: Facts,
    verdict: Verdict,
    plan_for: Callable[[Facts], Plan],
    cluster: Callable[[], ClusterSnapshot],
    ports: Ports,
    policy: Policy,
) -> tuple[Facts, Plan]:
    """Return the facts with the places of the machine's pods, and the plan that follows."""
    plan, node = plan_for(facts), facts.node
    if not isinstance(node, Node):
        return facts, plan
    known = facts
    watches = is_watched(verdict, facts)
    if watches or plan.begins_optional_drain:
        record = read_or_unknown(
            lambda: ports.store.drain(facts.instance_id, now=facts.observed_at)
        )
        if not isinstance(record, Unknown):
            facts = replace(facts, drain_record=record or DrainRecord(facts.instance_id))
    if watches:
        waiting = read_or_unknown(lambda: _waiting_for(node, facts, ports))
        facts = facts if isinstance(waiting, Unknown) else replace(facts, stranded=waiting)
    if facts is not known:
        plan = plan_for(facts)
    if any(not pod.serves for pod in facts.known_pods):
        facts = replace(
            facts, pods=tuple(as_drained(pod, facts.observed_at) for pod in facts.known_pods)
        )
    worst = Places.of_none(pod for pod in facts.known_pods if _is_evicted(pod, policy))

    def matter(places: Places) -> bool:
        return plan_for(replace(facts, places=places)) != plan

    def read() -> Places:
        if matter(worst) or expects_successor(facts, cluster(), ports):
            return _places(node, facts, plan_for, cluster(), ports, policy)
        return Places()

    if worst.lacks and matter(replace(worst, expects_successor=True)) and not _is_storm(facts):
        places = read_or_unknown(read)
        if isinstance(places, Unknown):
            places = Places(unread=places.reason, expects_successor=may_have_successor(facts))
        facts = replace(facts, places=places)
        plan = plan_for(facts)
    found = _with_siblings(node, plan, facts, ports)
    return (facts, plan) if found is facts else (found, plan_for(found))


def _is_storm(facts: Facts) -> bool:
    """Return whether AWS takes so many workers that these reads would make evictions late."""
    if facts.is_drained_for_renewal or facts.is_being_replaced or isinstance(facts.fleet, Unknown):
        return False
    is_spot = facts.notice is not None and facts.notice.cause is Cause.SPOT
    ending = sum(one.terminating for group in facts.fleet.groups for one in group.members)
    return is_spot and max(ending, facts.interruptions) > _MOST_AWAITED


def _with_siblings(node: Node, plan: Plan, facts: Facts, ports: Ports) -> Facts:
    """Add which workloads have all their Ready pods here, if the plan evicts one of several."""
    evictions = (step for step in plan.steps if isinstance(step, Evict | DeleteRemainingPods))
    pods = {pod.owner: pod for step in evictions for pod in step.pods if pod.ready and pod.workload}
    now, since = facts.observed_at, node.cordoned_since(facts.observed_at)
    if not pods or since is None:
        return facts
    stored = facts.drain_record or read_or_unknown(
        lambda: ports.store.drain(facts.instance_id, now=now)
    )
    record = stored if isinstance(stored, DrainRecord) else DrainRecord(facts.instance_id)
    counts = Counter(pod.owner for pod in facts.known_pods if pod.ready or pod.is_terminating)
    # The successor of one pod could not attach a volume that another one still uses here.
    claims = Counter(claim for pod in facts.known_pods for claim in pod.claims)
    asked = {
        Sibling.of(pod, has_two_witnesses=True)
        for owner, pod in pods.items()
        if counts[owner] > 1 or owner in record.owners
        if all(claims[claim] == 1 for claim in pod.claims)
    }
    if not asked:
        return facts
    elsewhere = read_or_unknown(lambda: ports.kubernetes.siblings_elsewhere(asked, node.name))
    if isinstance(elsewhere, Unknown):
        ports.log.info("siblings_unread", machine=facts.instance_id, reason=elsewhere.reason)
        elsewhere = {one.owner: () for one in asked if one.owner}
    alone = owners_alone(facts.known_pods, elsewhere, since)
    if not alone:
        return facts
    kept = None if isinstance(stored, Unknown) else record
    return replace(facts, drain_record=kept, places=replace(facts.places, alone=alone))


def _is_evicted(pod: Pod, policy: Policy) -> bool:
    return pod.blocks_drain and policy.drain.selects(pod)


def _waiting_for(node: Node, facts: Facts, ports: Ports) -> tuple[Pod, ...]:
    """Return the evicted pods' successors without a Node, and other pods that could run here."""
    pending = stranded_pods(ports.kubernetes.pending_pods(), facts)
    owners = facts.drain_record.owners if facts.drain_record else ()
    others = [pod for pod in pending if pod.owner not in owners]
    volumes = _volumes(others, ports) or ()
    room = Room(
        nodes={node.name: node},
        pods={node.name: facts.known_pods},
        volumes={volume.claim: volume for volume in volumes},
    )
    return tuple(pod for pod in pending if pod.owner in owners or room.has_room(pod, node))


def _volumes(pods: list[Pod], ports: Ports) -> tuple[Volume, ...] | None:
    """Return the volumes of these pods. Without the permission, the other pods can still move."""
    claims = {claim for pod in pods for claim in pod.claims}
    try:
        listed = ports.kubernetes.volumes() if claims else ()
    except ConfigurationError as denied:
        ports.log.info("volumes_unread", reason=str(denied))
        return None
    return tuple(volume for volume in listed if volume.claim in claims)


def _places(
    node: Node,
    facts: Facts,
    plan_for: Callable[[Facts], Plan],
    cluster: ClusterSnapshot,
    ports: Ports,
    policy: Policy,
) -> Places:
    cluster.require_facts()
    pods = [pod for pod in facts.known_pods if _is_evicted(pod, policy)]
    ahead = [*filter(_has_successor_soon, pods), *_of_other_drains(node, cluster, facts, ports)]
    volumes = _volumes([*pods, *ahead], ports)
    disposed = set()
    if facts.membership and are_disposable(facts.membership[0]):
        held = holders(volumes or (), cluster.all_nodes)
        disposed = {volume.claim for volume, names in held.items() if names <= {node.name}}
    room = empty_room(cluster, volumes, facts.observed_at)
    refusals = facts.drain_record.refusals_among(room.targets) if facts.drain_record else {}

    def answer(room: Room) -> Places:
        return room.places(node, pods, ahead=ahead, refusals=refusals, disposed=disposed)

    room = read_room(room, [*pods, *ahead], {node.name}, lambda it: [answer(it)], ports)
    places = answer(room)

    def changes_plan(other: Places) -> bool:
        plans = (plan_for(replace(facts, places=one)) for one in (places, other))
        return next(plans) != next(plans)

    if changes_plan(replace(places, expects_successor=True)):
        places = replace(places, expects_successor=expects_successor(facts, cluster, ports))
    if facts.membership and changes_plan(places.with_successor(fits=True)):
        room = with_successors(room, places, facts.membership[0], cluster, ports, facts.observed_at)
        places = answer(room) if room.successors else places
    if not (places.lacks and facts.draining_for_reboot_since):
        return places
    last = [lack.pod for lack in places.lacks.values()]
    if _has_rivals(last, node, facts, ports):
        lacks = {uid: replace(lack, has_trap=True) for uid, lack in places.lacks.items()}
        places = replace(places, lacks=lacks)
    return replace(places, budget_obstacle=ports.kubernetes.budget_obstacle(last) or "")


def _has_rivals(last: list[Pod], node: Node, facts: Facts, ports: Ports) -> bool:
    """Return whether other Pending pods could take the room of these pods after a reboot."""
    owners = facts.drain_record.owners if facts.drain_record else ()
    lowest = min(pod.priority for pod in last)
    return any(
        not pod.is_scheduled and pod.owner not in owners and pod.priority >= lowest
        for pod in ports.kubernetes.pending_pods()
        if fits(pod, node, after_recovery=True)
    )


def _has_successor_soon(pod: Pod) -> bool:
    """A ReplicaSet or a Job has created the successor already. Others wait until it is gone."""
    return pod.is_terminating and pod.owner is not None and not (pod.is_replica or pod.may_finish)


def _of_other_drains(node: Node, cluster: ClusterSnapshot, facts: Facts, ports: Ports) -> list[Pod]:
    """Return the pods of other drains that get their room first.

    A machine that is lost in any case comes first. Otherwise the names of the Nodes give the order.
    """
    now, staying = facts.observed_at, {one.name for one in cluster.workers.staying}

    def rank(one: Node) -> tuple[bool, str]:
        is_lost = one.name not in staying or bool(one.notice and one.notice.is_interruption)
        return not is_lost, one.name

    draining = (
        one
        for one in cluster.nodes.values()
        if one.unschedulable and one.ready and one.name != node.name
        if one.draining_since(now) or one.draining_for_reboot_since(now)
    )
    return [
        pod
        for other in sorted(draining, key=rank)[:_MOST_OTHER_DRAINS]
        for pod in ports.kubernetes.pods_on(other.name)
        if pod.blocks_drain and pod.owner
        if _has_successor_soon(pod) or (pod.serves and rank(other) < rank(node))
    ]
