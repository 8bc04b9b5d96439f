"""The hosts that the checks of the Leases probe.

Each sweep stores them, so that a check need not read the whole cluster every few seconds.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.silent_hosts import Host, moves_pods
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.policy import Mode, Policy
from functions.domain.policy.repair_policy import rebooting
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes, read_cluster
from functions.reconcile.ports import Ports
from functions.settings import Settings

# Up to so many Nodes, reading the whole cluster takes about a second, and is more recent.
LARGE = 200
_KEPT = timedelta(minutes=5)


@dataclass(frozen=True)
class Hosts:
    hosts: Collection[Host]
    breakers: tuple[CircuitBreaker, ...]
    zones: ZoneRecord


def watched_workers(cluster: ClusterSnapshot, policy: Policy) -> set[InstanceId]:
    """Return the workers whose pods may move."""
    groups = [group for group in cluster.groups if policy.mode.acts_on(group) and moves_pods(group)]
    members = {member.id for group in groups for member in group.members}
    return members.difference(cluster.rebooting, control_planes(cluster))


def hosts_of(cluster: ClusterSnapshot, policy: Policy) -> tuple[Host, ...]:
    watched = watched_workers(cluster, policy)
    health = {one.instance: one for one in cluster.instance_health}
    hosts = []
    for machine in dict.fromkeys((*health, *cluster.joined_zones)):
        host = Host(machine, cluster.zone_of(machine) or "", health.get(machine))
        if machine in cluster.joined_zones:
            name, address = cluster.nodes[machine].name, cluster.instances[machine].address
            host = replace(
                host, node_name=name, address=address or "", is_watched=machine in watched
            )
        hosts.append(host)
    return tuple(hosts)


def save_hosts(cluster: ClusterSnapshot, ports: Ports, policy: Policy, *, now: datetime) -> None:
    is_checked = policy.moves_pods and policy.mode is not Mode.OBSERVE
    if is_checked and not cluster.read_error:
        ports.store.save_hosts(hosts_of(cluster, policy), now=now, within=_KEPT)


def read_hosts(lease_count: int, ports: Ports, settings: Settings, *, now: datetime) -> Hosts:
    """Raises RetryableError if a part cannot be read."""
    if lease_count > LARGE and (stored := ports.store.hosts(now=now)):
        breakers, _, zones, _ = ports.store.breakers_and_work(now=now)
        explained = rebooting(ports.store.repair_records(now=now))
        hosts = [
            replace(one, is_watched=False) if one.instance in explained else one for one in stored
        ]
        return Hosts(hosts, breakers, zones)
    cluster = read_cluster(ports, settings.cluster, now=now)
    cluster.require_facts()
    return Hosts(hosts_of(cluster, settings.policy), cluster.breakers, cluster.zones)
