"""Load, drivers, capacity, dead hosts, and people with kubectl.

These steps choose only among what the cluster had at first. So they are the same faults in two
plays of one story, whatever Regrow has done meanwhile.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.resources import InstanceId
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.cluster import Cluster


def _some_of_the_weak_zone(cluster: Cluster) -> list[InstanceId]:
    world = cluster.world
    there = [one for one in cluster.first if world.instances[one].zone == cluster.weak_zone]
    chosen = cluster.luck.sample(there, min(len(there), cluster.luck.choice([1, 2, 2, 3])))
    cluster.choices += chosen
    return [one for one in chosen if cluster.runs(one) and world.member(one)]


def _watch_leases(cluster: Cluster, what: str) -> None:
    cluster.tell(what)
    cluster.watch_leases(MINUTE)


def hosts_die_for_good(cluster: Cluster) -> None:
    for one in _some_of_the_weak_zone(cluster):
        cluster.hosts.lost.setdefault(one, cluster.world.now)
    _watch_leases(cluster, "hosts die")


def the_weak_zone_goes_dark(cluster: Cluster) -> None:
    cluster.outage.zones.add(cluster.weak_zone)
    _watch_leases(cluster, f"{cluster.weak_zone} goes dark")


def the_weak_zone_returns(cluster: Cluster) -> None:
    cluster.outage.end()


def a_person_reboots(cluster: Cluster) -> None:
    world, takes = cluster.world, cluster.pick([1, 4], "minutes") * MINUTE
    for one in _some_of_the_weak_zone(cluster):
        if one not in world.silent and world.node_of(one):
            world.silent[one], world.mends_at[one] = world.now, world.now + takes
            world.unreachable.add(one)
            if one in world.disks.of:
                world.disks.reboot(world, one)
                world.disks.of[one].boots_until = world.now + takes
    _watch_leases(cluster, "machines reboot")


def a_person_cordons(cluster: Cluster) -> None:
    cordon(cluster, cluster.pick(cluster.first))


def cordon(cluster: Cluster, one: InstanceId) -> None:
    world = cluster.world
    node = world.node_of(one)
    if node and not node.unschedulable and world.disks.api_answers:
        version = str(int(node.resource_version) + 1)
        world.nodes[node.name] = replace(node, unschedulable=True, resource_version=version)
        cluster.cordoned.add(node.uid)


def people_uncordon(cluster: Cluster) -> None:
    world = cluster.world
    for name, node in world.nodes.items() if world.disks.api_answers else ():
        if node.uid in cluster.cordoned and node.unschedulable and not node.cordoned_by_regrow:
            version = str(int(node.resource_version) + 1)
            world.nodes[name] = replace(node, unschedulable=False, resource_version=version)


def the_load_changes(cluster: Cluster) -> None:
    cluster.workloads.replicas = cluster.pick_load()


def the_driver_breaks(cluster: Cluster) -> None:
    cluster.hosts.driver_starts = False


def the_driver_is_mended(cluster: Cluster) -> None:
    cluster.hosts.driver_starts = True


def capacity_runs_out(cluster: Cluster) -> None:
    cluster.world.sold_out = True


def capacity_returns(cluster: Cluster) -> None:
    cluster.world.sold_out = False


def a_day_passes(cluster: Cluster) -> None:
    cluster.run(timedelta(hours=25))


OF_THE_ZONE = (
    the_weak_zone_goes_dark, the_weak_zone_goes_dark, hosts_die_for_good, hosts_die_for_good,
    the_weak_zone_returns, a_person_reboots,
)  # fmt: skip
OF_WORKERS = (the_load_changes, the_driver_breaks, capacity_runs_out, a_person_cordons)
MENDING = (the_weak_zone_returns, capacity_returns, the_driver_is_mended, people_uncordon)
STEPS = (*OF_WORKERS, *OF_WORKERS, *MENDING, hosts_die_for_good, a_person_reboots, a_day_passes)
