"""Read what the gate must know for some disruptions of one group. Nothing is decided here.

The caller has read the Nodes already. This adds one list of PersistentVolumes, one of PDBs, and
the pods of each machine that is asked about and of Nodes with room, each only if a question needs
it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from functions.domain.disruption.gate import (
    Denial,
    Disruption,
    Gate,
    Question,
    closed_nodes,
    places_of,
)
from functions.domain.disruption.placement import Room
from functions.domain.disruption.volumes import are_disposable
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.restrictions import Restrictions
from functions.domain.machine.unplaced_pods import Fate, Places, as_drained
from functions.domain.objects.resources import InstanceId, Role
from functions.reconcile.cluster_snapshot import ClusterSnapshot, has_terminate_hook
from functions.reconcile.observe_room import empty_room, read_room
from functions.reconcile.observe_successor import launch_obstacle, with_successors
from functions.reconcile.ports import Ports

_VOLUMES_KNOWN_FOR = timedelta(days=7)
_UNREAD_KNOWN_FOR = timedelta(minutes=10)
# The first candidates show whether more Nodes must be read.
_MOST_DOUBTED = 12


def read_gate(
    asked: Sequence[Disruption], restrictions: Restrictions, cluster: ClusterSnapshot, ports: Ports
) -> Gate:
    """Return the gate for these disruptions. If their workloads cannot be read, they are Unknown.

    Raises RetryableError if anything else cannot be read.
    """
    cluster.require_facts()
    now, questions = restrictions.at, {question for one in asked for question in one.questions}
    has_hook = Question.HOOK not in questions or has_terminate_hook(asked[0].group, ports)
    gate = Gate(restrictions, cluster.workers, None, has_hook, instances=cluster.instances)
    if Question.READ not in questions:
        return gate
    known = read_or_unknown(lambda: _read_lists(questions, cluster, ports))
    down = [one for one in asked if one.is_down]
    workloads = known
    if isinstance(known, Workloads):
        workloads = read_or_unknown(partial(read_workloads, asked, known, cluster, ports, now=now))
        # The volumes are known, so no control plane may go without its pods being read.
        down = [one for one in down if one.group.role is Role.WORKER]
    if isinstance(workloads, Unknown):
        times = {one.machine: _unread_since(one, ports, now) for one in down}
        gate = replace(gate, unread_since={machine: at for machine, at in times.items() if at})
    return replace(gate, workloads=workloads)


def note_refusal(machine: InstanceId, denial: Denial, ports: Ports, *, now: datetime) -> None:
    """Record that the machine has local volumes, or when the gate first lacked its workloads."""
    if denial.question is Question.DATA:
        ports.store.set_flag(f"local-volumes#{machine}", now=now, within=_VOLUMES_KNOWN_FOR)
    elif denial.question is Question.READ:
        ports.store.acquire_once(f"workloads-unread#{machine}", now=now, within=_UNREAD_KNOWN_FOR)


def _unread_since(asked: Disruption, ports: Ports, now: datetime) -> datetime | None:
    """Return None for a control plane that had local volumes, so that no failure hides them."""
    is_control_plane = asked.group.role is Role.CONTROL_PLANE
    if is_control_plane and ports.store.flag_set_at(f"local-volumes#{asked.machine}", now=now):
        return None
    return ports.store.flag_set_at(f"workloads-unread#{asked.machine}", now=now)


def _read_lists(questions: Set[Question], cluster: ClusterSnapshot, ports: Ports) -> Workloads:
    return Workloads(
        cluster.workers,
        volumes=ports.kubernetes.volumes()
        if questions & {Question.DATA, Question.PLACEMENT}
        else (),
        budgets=ports.kubernetes.exhausted_budgets() if Question.BUDGETS in questions else {},
    )


def read_workloads(
    asked: Sequence[Disruption],
    found: Workloads,
    cluster: ClusterSnapshot,
    ports: Ports,
    *,
    now: datetime,
) -> Workloads:
    """Add the pods and the obstacles to a launch to the volumes and PDBs that were `found`.

    Raises RetryableError if a call fails.
    """
    kubernetes = ports.kubernetes
    questions = {question for one in asked for question in one.questions}
    nodes = {one.machine: one.node for one in asked if one.node}
    read = [
        machine
        for machine, node in nodes.items()
        if Question.PLACEMENT in questions or found.has_local_volumes(node)
    ]
    with ports.thread_pool(8) as pool:
        pods = pool.map(kubernetes.pods_on, [nodes[machine].name for machine in read])
        drained = (tuple(as_drained(pod, now) for pod in of_one) for of_one in pods)
        by_machine = dict(zip(read, drained, strict=True))
    found = replace(found, pods={one.machine: by_machine.get(one.machine, ()) for one in asked})
    if Question.PLACEMENT in questions and asked[0].group.role is Role.WORKER:
        found = _with_room(asked, found, cluster, ports, now)
    if Question.REPLICAS in questions and are_disposable(asked[0].group):
        local = (one for machine in read for one in found.local_volumes(machine, nodes[machine]))
        namespaces = sorted({volume.namespace for volume in local})
        neighbours = tuple(pod for name in namespaces for pod in kubernetes.pods_in(name))
        found = replace(found, neighbours=neighbours)
    if Question.LAUNCH in questions:
        found = replace(found, launch_obstacle=launch_obstacle(asked[0].group, ports, now))
    return found


def _with_room(
    asked: Sequence[Disruption],
    found: Workloads,
    cluster: ClusterSnapshot,
    ports: Ports,
    now: datetime,
) -> Workloads:
    movable = [
        one
        for one in asked
        if one.node and any(pod.serves and pod.blocks_drain for pod in found.pods[one.machine])
    ]
    with ports.thread_pool(8) as pool:
        records = pool.map(partial(ports.store.drain, now=now), [one.machine for one in asked])
        found = replace(found, drains={one.instance: one for one in records if one})
    cordoned = (one.machine for one in asked if one.node and one.node.cordoned_by_regrow)
    if any(machine in found.drains for machine in cordoned):
        pending = ports.kubernetes.pending_pods()
        found = replace(found, unscheduled=tuple(pod for pod in pending if not pod.is_scheduled))
    if not movable:
        return found

    def answers(room: Room) -> Iterator[Places]:
        return map(partial(places_of, workloads=replace(found, room=room)), movable[:_MOST_DOUBTED])

    local = {
        volume.claim
        for one in movable
        if one.node
        for volume in found.local_volumes(one.machine, one.node)
    }
    every = (pod for one in movable for pod in found.pods[one.machine] if pod.blocks_drain)
    pods = [pod for pod in every if local.isdisjoint(pod.claims)]
    closed = closed_nodes(movable[0], found.workers)
    closed |= {one.node.name for one in movable if one.node and len(movable) == 1}
    room = read_room(empty_room(cluster, found.volumes, now), pods, closed, answers, ports)
    if len(asked) == 1 and asked[0].is_repair and asked[0].fate is Fate.REPLACED:
        room = with_successors(room, next(answers(room)), asked[0].group, cluster, ports, now)
    return replace(found, room=room)
