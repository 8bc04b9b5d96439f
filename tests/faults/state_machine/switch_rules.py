"""No switch heals less than its absence: as many pods run in the end, and as many voters answer.

A new feature adds its switch to `SWITCHES`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from functions.domain.repair_policy import FAST_REPLACE_TAG
from functions.domain.silent_hosts import MOVE_PODS_TAG
from tests.faults.state_machine.cluster import Cluster
from tests.faults.state_machine.hosts import DRIVER_TAINT
from tests.faults.state_machine.rules import require
from tests.faults.state_machine.workloads import ROOM


def survive_zones(cluster: Cluster, is_on: bool) -> None:
    groups = cluster.world.groups
    for name, group in groups.items():
        groups[name] = replace(group, allows_zonal_shift=is_on, survives_zones=is_on)


def fast_replace(cluster: Cluster, is_on: bool) -> None:
    for name in cluster.world.groups:
        cluster.tag(name, {FAST_REPLACE_TAG: "yes" if is_on else "no"})


def move_pods(cluster: Cluster, is_on: bool) -> None:
    for name in cluster.world.groups:
        cluster.tag(name, {MOVE_PODS_TAG: "yes" if is_on else "no"})


def rehearse(cluster: Cluster, is_on: bool) -> None:
    settings = cluster.drive.settings
    cluster.drive.settings = replace(settings, policy=replace(settings.policy, rehearses=is_on))


def mark_pods(cluster: Cluster, is_on: bool) -> None:
    settings = cluster.drive.settings
    cluster.drive.settings = replace(settings, policy=replace(settings.policy, marks_pods=is_on))


Switch = Callable[[Cluster, bool], None]
SWITCHES: tuple[Switch, ...] = (
    survive_zones,
    survive_zones,
    fast_replace,
    move_pods,
    rehearse,
    mark_pods,
)


@dataclass(frozen=True)
class Health:
    pods: int
    voters: int
    stranded_pods: int
    tainted_workers: int = 0

    @classmethod
    def of(cls, cluster: Cluster) -> Health:
        world, workloads = cluster.world, cluster.workloads
        workers = (one.id for group in cluster.worker_groups() for one in group.members)
        zones = {world.instances[one].zone for one in workers}
        stranded = sum(zone not in zones for zone in workloads.volumes.values())
        tainted = sum(DRIVER_TAINT in node.taints for node in world.nodes.values())
        return cls(len(workloads.running()), sum(cluster.voters().values()), stranded, tainted)


def compare(switch: Switch, on: Health, off: Health) -> None:
    name = switch.__name__
    require(on.voters >= off.voters, f"fewer voters answer with {name}", on, off)
    require(
        on.pods + _excused_pods(switch, on, off) >= off.pods, f"fewer pods run with {name}", on, off
    )


def _excused_pods(switch: Switch, on: Health, off: Health) -> int:
    if switch is not survive_zones:
        return 0
    # A shifted group replaces a dead worker in another zone, so its volume has no worker. Only
    # AZRebalance brings one back, which this model lacks. worker_rules.py guards healthy workers.
    stranded = max(0, on.stranded_pods - off.stranded_pods)
    # It also replaces that worker minutes later. A driver that breaks meanwhile taints the new one.
    return stranded + ROOM * max(0, on.tainted_workers - off.tainted_workers)
