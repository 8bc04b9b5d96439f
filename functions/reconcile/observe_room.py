"""Read the pods of some Nodes that could take evicted pods. Nothing is decided here.

A few Nodes mostly suffice. Only if they leave doubt does Regrow read more, up to a limit.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Set
from dataclasses import replace
from datetime import datetime

from functions.domain.disruption.placement import Room, spans_nodes
from functions.domain.disruption.volumes import Volume
from functions.domain.machine.facts import Unknown
from functions.domain.machine.interruptions import MAINTENANCE_WINDOW
from functions.domain.machine.sandboxes import SAME_WORKLOADS
from functions.domain.machine.unplaced_pods import Places
from functions.domain.objects.leases import SILENT_AFTER
from functions.domain.objects.resources import NO_SANDBOX, InstanceId, Node, Pod
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports

_NODES_IN_TURN = (4, 60)
_MOST_TRAPS = 3


def empty_room(cluster: ClusterSnapshot, volumes: Iterable[Volume] | None, now: datetime) -> Room:
    """Return the cluster's room before any pods are read."""
    traps = {
        node.name
        for node in cluster.nodes.values()
        for one in node.conditions
        if (one.type, one.status) == (NO_SANDBOX, "True") and one.reason != SAME_WORKLOADS
    }
    doomed = {
        node.name for one, node in cluster.nodes.items() if _is_doomed(one, node, cluster, now)
    }
    serving = sorted(cluster.workers.serving, key=lambda one: one.created_at or now, reverse=True)
    return Room(
        tuple(node for node in serving if node.name not in traps and node.name not in doomed),
        tuple(node for node in serving if node.name in traps)[:_MOST_TRAPS],
        {node.name: node for node in cluster.all_nodes},
        volumes=None if volumes is None else {volume.claim: volume for volume in volumes},
    )


def _is_doomed(machine: InstanceId, node: Node, cluster: ClusterSnapshot, now: datetime) -> bool:
    """Return whether the machine is faulty, or AWS has announced something about it."""
    renewals, scheduled = cluster.lease_renewals, cluster.scheduled
    renewed_at = now if isinstance(renewals, Unknown) else renewals.get(node.name, now)
    events = () if isinstance(scheduled, Unknown) else scheduled.get(machine, ())
    record = cluster.repair_records.get(machine)
    return bool(
        (node.notice and node.notice.in_effect(now))
        or machine in cluster.spot_interruptions
        or any(not one.is_over and one.not_before <= now + MAINTENANCE_WINDOW for one in events)
        or machine in cluster.unhealthy
        or (record and record.flapping and record.flapping.reboot_timeout)
        or now - renewed_at >= SILENT_AFTER
    )


def read_room(
    room: Room,
    pods: Collection[Pod],
    excluded: Set[str],
    answers: Callable[[Room], Iterable[Places]],
    ports: Ports,
) -> Room:
    """Read Nodes for these pods until all `answers` are sure. A failed call raises its error."""
    movable = [pod for pod in pods if pod.owner and not pod.is_pinned]
    terms = {term for pod in movable if spans_nodes(pod) for term in pod.anti_affinity}
    with ports.thread_pool(8) as pool:
        repelling = pool.map(ports.kubernetes.pods_selected_by, terms)
        room = replace(room, repelling=tuple(pod for found in repelling for pod in found))
        for most in _NODES_IN_TURN:
            names = room.worth_reading(movable, excluded, most)
            read: Mapping[str, tuple[Pod, ...]]
            read = dict(zip(names, pool.map(ports.kubernetes.pods_on, names), strict=True))
            room = replace(room, pods={**room.pods, **read})
            if len(names) < most or all(map(_leaves_no_doubt, answers(room))):
                break
    return room


def _leaves_no_doubt(places: Places) -> bool:
    return not places.later and all(lack.is_bound for lack in places.lacks.values())
