"""A cluster in three zones. One goes dark, while EC2 reports its instances as running."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta

from functions.domain.disruption.zones import ShiftKind, ZonalShift
from functions.domain.objects.resources import InstanceId, InstanceState, Pod
from functions.settings import Settings
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.faults.helpers.simulations import ZONES, readiness
from tests.model.builders import SETTINGS, WORKERS, machine
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, add_worker, settle

A, B, C = ZONES


@dataclass
class Outage:
    """Machines in the dark renew no Lease and answer nobody. Launches there never join."""

    world: World
    zones: set[str] = field(default_factory=set)
    spared: set[InstanceId] = field(default_factory=set)
    dark: set[InstanceId] = field(default_factory=set)

    def settle(self) -> None:
        world = self.world
        for one in world.instances.values():
            if one.zone in self.zones and one.id not in self.spared and world.member(one.id):
                self.dark.add(one.id)
                world.silent.setdefault(one.id, world.now)
                world.unreachable.add(one.id)
                world.disks.cut_off.add(one.id)
                world.mends_at.pop(one.id, None)
                if not world.node_of(one.id):
                    world.stuck.add(one.id)

    def end(self) -> None:
        world = self.world
        for one in self.dark:
            world.silent.pop(one, None)
        for trouble in (world.unreachable, world.disks.cut_off, world.stuck):
            trouble -= self.dark
        self.zones, self.spared, self.dark = set(), set(), set()


def shift_of_another(world: World, group: str, zone: str, kind: ShiftKind) -> None:
    shift = ZonalShift(world.groups[group].arn, zone, kind, id=f"other-{len(world.calls)}")
    world.zones.start(shift, world.now)


def end_shifts_of_others(world: World) -> None:
    world.zones.shifts = [shift for shift in world.zones.shifts if shift.is_own]


class ZonalCluster(Cluster):
    """Each worker has a stateless pod and a volume."""

    def __init__(
        self, workers: int = 6, control_planes: Sequence[str] = ZONES, settings: Settings = SETTINGS
    ) -> None:
        world = a_cluster(0, control_planes=len(control_planes))
        planes = world.groups[CONTROL_PLANES]
        world.groups[CONTROL_PLANES] = replace(planes, zones=ZONES)
        for member, zone in zip(planes.members, control_planes, strict=True):
            world.instances[member.id] = replace(world.instances[member.id], zone=zone)
        self.workers = [machine(0x1000 + number) for number in range(workers)]
        for number, one in enumerate(self.workers):
            add_worker(world, one, zone=ZONES[number % 3])
            name = f"web-{number}"
            world.pods[
                Pod("default", name, f"uid-of-{name}", False, owner="web", is_replica=True)
            ] = one
            world.attachments[f"csi-{number}"] = one
        world.groups[WORKERS] = replace(world.groups[WORKERS], desired=workers)
        world.disks.advance(world)
        self.outage = Outage(world)
        drive = Drive(world, settings, next_sweep=world.now, checks_leases=True)
        drive.weather = drive.settles = self._settle
        super().__init__(world, drive)
        self.run(MINUTE)

    def _settle(self, world: World) -> None:
        self.outage.settle()
        settle(world)
        self.outage.settle()
        world.mend()
        readiness(world)
        for pod, where in list(world.pods.items()):
            if pod.is_terminating and where not in world.silent:
                del world.pods[pod]

    def darken(self, *zones: str, spared: int = 0) -> list[InstanceId]:
        """Return the workers that fall silent."""
        there = [one for one in self.serving() if self.world.instances[one].zone in zones]
        self.outage.zones.update(zones)
        self.outage.spared.update(there[:spared])
        self.outage.settle()
        return there[spared:]

    def time_until(self, has_happened: Callable[[], object]) -> timedelta:
        began = self.world.now
        self.run_until(has_happened)
        return self.world.now - began

    def serving(self, group: str = WORKERS) -> list[InstanceId]:
        world = self.world
        members = (one.id for one in world.groups[group].members if one.in_service)
        nodes = {one: world.node_of(one) for one in members if one not in world.silent}
        return sorted(one for one, node in nodes.items() if node and node.ready)

    def spread(self, group: str = WORKERS) -> Counter[str]:
        return Counter(self.world.instances[one].zone for one in self.serving(group))

    def pods_on(self, machines: Collection[InstanceId]) -> list[Pod]:
        pods = self.world.pods.items()
        return [pod for pod, where in pods if where in machines and not pod.is_terminating]

    def all_run(self, machines: Collection[InstanceId]) -> bool:
        return all(self.world.instances[one].state is InstanceState.RUNNING for one in machines)

    @property
    def is_at_rest(self) -> bool:
        world, group = self.world, self.world.groups[WORKERS]
        return (
            len(self.serving()) == len(group.members) == group.desired == len(self.workers)
            and not (world.zones.record.needs_pass or list(world.zones.active(world.now)))
            and not (group.suspended_processes or world.cases)
            and not any(node.unschedulable or node.annotations for node in world.nodes.values())
        )


def replaced_elsewhere(workers=6, **changes):
    cluster = ZonalCluster(workers)
    change_group(cluster, WORKERS, **changes)
    dark = cluster.darken(A)
    cluster.run_until(lambda: len(cluster.serving()) == workers)
    return cluster, dark


def zone_returns(cluster, minutes=15):
    cluster.outage.end()
    cluster.run(MINUTE)
    cluster.drive.checks_leases = False
    cluster.run(minutes * MINUTE)
