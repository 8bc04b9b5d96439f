"""Say before any drain which pods have no place on another Node."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime

from functions.domain.disruption.gate import Disruption, Purpose, places_of
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.unplaced_pods import Fate, described
from functions.domain.objects.resources import Group, InstanceId, Role
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.observe_workloads import read_workloads
from functions.reconcile.ports import Ports

# Each worker costs a list of its pods.
_MOST_WORKERS = 20


def without_place(
    machines: Iterable[InstanceId],
    group: Group,
    cluster: ClusterSnapshot,
    ports: Ports,
    *,
    now: datetime,
) -> Mapping[InstanceId, str]:
    """Return what the pods lack, for each of the first workers that a replacement would keep."""
    ready = [one for one in machines if one in cluster.nodes and cluster.nodes[one].ready]
    # Of all purposes, this one reads nothing but the places.
    asked = [
        Disruption(Purpose.REBALANCE, one, cluster.nodes[one], group, now)
        for one in ready[:_MOST_WORKERS]
    ]
    if group.role is not Role.WORKER or not asked or cluster.read_error:
        return {}

    def read() -> Workloads:
        known = Workloads(cluster.workers, volumes=ports.kubernetes.volumes())
        return read_workloads(asked, known, cluster, ports, now=now)

    found = read_or_unknown(read)
    if isinstance(found, Unknown):
        unread = f"Regrow cannot tell whether its pods have a place: {found.reason}"
        return {one.machine: unread for one in asked}
    lacks = {one.machine: places_of(one, found).staying(Fate.REPLACED) for one in asked}
    return {machine: described(of_one) for machine, of_one in lacks.items() if of_one}
