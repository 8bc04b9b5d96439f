"""No switch heals less than its absence: as many pods run in the end, and as many voters answer.

A new feature adds its switch to `SWITCHES`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.policy.repair_policy import FAST_REPLACE_TAG, REPAIR_FLAPPING_TAG
from tests.faults.helpers.node_faults import RULES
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
    cluster.drive.settings = replace(
        settings, policy=replace(settings.policy, rehearses=is_on, rehearses_unhealed=is_on)
    )


def mark_pods(cluster: Cluster, is_on: bool) -> None:
    settings = cluster.drive.settings
    cluster.drive.settings = replace(settings, policy=replace(settings.policy, marks_pods=is_on))


def repair_flapping(cluster: Cluster, is_on: bool) -> None:
    for name in cluster.world.groups:
        cluster.tag(name, {REPAIR_FLAPPING_TAG: "yes" if is_on else "no"})


def repair_conditions(cluster: Cluster, is_on: bool) -> None:
    for group in cluster.worker_groups() if is_on else ():
        cluster.tag(group.name, RULES)


Switch = Callable[[Cluster, bool], None]
SWITCHES: tuple[Switch, ...] = (
    survive_zones,
    survive_zones,
    fast_replace,
    move_pods,
    rehearse,
    mark_pods,
    repair_flapping,
    repair_conditions,
)


@dataclass(frozen=True)
class Health:
    """`reported_pods` are those whose stranded volume the alert `volume-stranded` has named."""

    pods: int
    voters: int
    reported_pods: int
    tainted_workers: int = 0

    @classmethod
    def of(cls, cluster: Cluster) -> Health:
        world, workloads = cluster.world, cluster.workloads
        reported = sum(map(cluster.rules.is_reported_as_stranded, workloads.stranded()))
        tainted = sum(DRIVER_TAINT in node.taints for node in world.nodes.values())
        return cls(len(workloads.running()), sum(cluster.voters().values()), reported, tainted)


def compare(switch: Switch, on: Health, off: Health) -> None:
    name = switch.__name__
    require(on.voters >= off.voters, f"fewer voters answer with {name}", on, off)
    require(
        on.pods + _excused_pods(switch, on, off) >= off.pods, f"fewer pods run with {name}", on, off
    )


def _excused_pods(switch: Switch, on: Health, off: Health) -> int:
    if switch not in (survive_zones, repair_flapping, repair_conditions):
        return 0
    # These replace a faulty worker, perhaps in another zone. Only the operator can then help its
    # volume, so the alert must have named the claim. worker_rules.py guards healthy workers.
    stranded = max(0, on.reported_pods - off.reported_pods)
    # A driver that has broken by then taints the new worker, and would have spared the old one.
    return stranded + ROOM * max(0, on.tainted_workers - off.tainted_workers)
