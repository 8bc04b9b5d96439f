"""A plain kubeadm cluster in a fake world. Its control planes join by the operator's script.

Nodes and etcd members are named after addresses, no Node has a providerID, and no image has
Regrow's programs.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import partial

from functions.domain.etcd.restore import NoRemedy, Obstacle, Stage
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    GROUP_TAG,
    JOINS_TAG,
    InstanceId,
    InstanceState,
)
from functions.domain.policy.stage_tags import tags_to_heal
from functions.settings import Settings
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.faults.helpers.restores import READS as RESTORE_READS
from tests.model.builders import ENVIRONMENT, machine, node
from tests.model.etcds import etcd_member, unstarted
from tests.model.world import World
from tests.model.worlds import (
    API_TARGET_GROUP,
    CONTROL_PLANES,
    a_cluster,
    address_name,
    control_planes_to_launch,
    launch,
    leave_group,
    name_after_address,
    take_over,
)

BOOTS_IN = timedelta(seconds=20)
# A fault at one of these calls leaves the world as a fault at the next call does.
READS = RESTORE_READS | {
    "instance", "at_addresses", "spot_interruptions", "all_scheduled_events", "nodes",
    "static_pods", "lease_renewals", "lease_renewed_at", "repair_records", "breakers",
    "load_instance_state",
}  # fmt: skip


def installed(stage: str, mode: str = "by-group", **others: str) -> Settings:
    chosen = {"REGROW_API_SERVER": "https://api.test:6443", "REGROW_MODE": mode}
    return Settings.from_env(ENVIRONMENT | chosen | {"REGROW_CONTROL_PLANES": stage} | others)


SAVE = installed("save", "observe")
HEAL = installed("heal", REGROW_JOIN_DEADLINE_S="60")


def protect(world: World, *, heals: bool) -> None:
    """Turn the control planes of `a_cluster` into plain ones."""
    world.programs, world.disks.initialised_by = set(), None
    group = world.groups[CONTROL_PLANES]
    tags = tags_to_heal(repair=False, hold_launches=True) if heals else {}
    world.groups[CONTROL_PLANES] = replace(
        group,
        tags={JOINS_TAG: "by-itself", **tags},
        api_target_group=None,
        target_groups=(API_TARGET_GROUP,),
    )
    for one in group.members:
        world.host_names[one.id] = name_after_address(world, one.id)


@dataclass
class Script:
    """The group and its user data. Each call takes each join one step further.

    `waits` means that the script begins when its instance is in service. Machines in `stuck` never
    get beyond a learner, and those in `broken` never begin.
    """

    waits: bool = False
    reuses_addresses: bool = False
    stuck: set[InstanceId] = field(default_factory=set)
    broken: set[InstanceId] = field(default_factory=set)
    launched: list[InstanceId] = field(default_factory=list)
    most_at_once: int = 0

    def __call__(self, world: World) -> None:
        world.mend()
        for volume, name in list(world.attachments.items()):
            if name not in world.nodes or world.nodes[name].out_of_service:
                del world.attachments[volume]
        if group := world.groups.get(CONTROL_PLANES):
            for _ in range(control_planes_to_launch(group)):
                self.launch(world, machine(0xD0 + len(self.launched)))
        self.join(world)
        world.mend()

    def join(self, world: World) -> None:
        joining = [one for one in self.launched if self._is_at_work(world, one)]
        self.most_at_once = max(self.most_at_once, len(joining))
        for one in joining:
            self._join(world, one)

    def launch(self, world: World, new: InstanceId) -> None:
        self.launched.append(new)
        # EC2 frees an address only some time after the last renewal of its Lease.
        world.now += timedelta(seconds=1)
        launch(world, new, group_name=CONTROL_PLANES)
        used = {one.address for one in world.instances.values()}
        names = world.host_names.values()
        free = sorted({name[3:].replace("-", ".") for name in names} - used)
        if free and self.reuses_addresses:
            world.instances[new] = replace(world.instances[new], address=free[0])
        world.host_names[new] = address_name(world, new)
        world.disks.disk(world, new).boots_until = world.now + BOOTS_IN

    def _is_at_work(self, world: World, one: InstanceId) -> bool:
        listed = world.member(one)
        may_begin = listed is not None and (listed.in_service or not self.waits)
        is_able = world.disks.is_up(world, one) and one not in self.broken
        return may_begin and is_able and not world.node_of(one)

    def _join(self, world: World, one: InstanceId) -> None:
        if not world.disks.api_answers:
            return
        number, address = int(one[2:], 16), world.instances[one].address
        urls = (f"https://{address}:2380",)
        added = unstarted(number, peer_urls=urls)
        own = world.etcd.get(added.id)
        name = world.host_names[one]
        if own is None:
            if all(other.responds and other.voter for other in world.etcd.values()):
                world.etcd[added.id] = added
        elif not own.name:
            world.etcd[own.id] = etcd_member(number, peer_urls=urls, is_learner=True)
        elif own.is_learner:
            world.etcd[own.id] = replace(own, is_learner=one in self.stuck)
        else:
            world.targets.add((one, API_TARGET_GROUP))
            world.serving |= {one} - world.shut_off
            if name in world.nodes:
                take_over(world, name, one)
                return
            world.kubelets[name] = one
            world.nodes[name] = node(
                one,
                name=name,
                provider_id="",
                addresses=(str(address), name),
                labels={CONTROL_PLANE_LABEL: ""},
                created_at=world.now,
            )


@dataclass
class Protected(Cluster):
    script: Script

    @classmethod
    def at(
        cls,
        settings: Settings,
        script: Script | None = None,
        *,
        size: int = 3,
        outside_group: tuple[InstanceId, ...] = (),
    ) -> Protected:
        """Return the cluster two minutes after it has reached this stage."""
        world = a_cluster(0, control_planes=size)
        world.snapshots.clear()
        protect(world, heals=settings == HEAL)
        group = replace(world.groups[CONTROL_PLANES], desired=size - len(outside_group))
        world.groups = {CONTROL_PLANES: group}
        for alone in outside_group:
            leave_group(world, alone)
            del world.instances[alone].tags[GROUP_TAG]
        if not group.desired:
            world.groups.clear()
        world.disks.advance(world)
        script = script or Script()
        drive = Drive(world, settings, next_sweep=world.now, weather=script, settles=script)
        cluster = cls(world, drive, script)
        cluster.run(2 * MINUTE)
        return cluster

    def voters(self) -> set[str]:
        return {one.name for one in self.world.etcd.values() if one.voter and one.responds}

    def is_whole(self) -> bool:
        """Return whether all running machines vote, and nothing is left of any other."""
        world = self.world
        running = {one.id for one in world.instances.values() if one.state is InstanceState.RUNNING}
        groups = world.groups.values()
        return (
            self.voters() == running
            and len(world.etcd) == len(world.nodes) == len(running)
            and all(one.ready and not one.has_regrow_marks for one in world.nodes.values())
            and all(group.in_service == group.desired == len(group.members) for group in groups)
            and not world.cases
            and world.admission is None
        )

    def until(self, has_happened: Callable[[], object], within: timedelta = 30 * MINUTE) -> None:
        world, end = self.world, self.world.now + within
        while not has_happened():
            assert world.now < end, (world.effects, world.told[-8:], world.alerts)
            self.drive.step()
            assert not world.violations, world.violations

    def report(self, *machines: InstanceId) -> None:
        self.world.passes += [ReconcileRequest(one, "an event") for one in machines]

    def did(self, what: str) -> list[str]:
        return [to for effect, to in self.world.effects if effect == what]

    @property
    def alerts(self) -> list[str]:
        """Return each alert with the machine that it is about."""
        return [name for name, _ in self.world.alerts]


def restore(cluster: Protected) -> None:
    cluster.ask()
    cluster.until(partial(is_restored, cluster))


def obstacle(cluster: Protected) -> Obstacle | None:
    shown = cluster.shown()
    return shown.obstacle if isinstance(shown, NoRemedy) else None


def is_restored(cluster: Protected) -> bool:
    return cluster.stage is Stage.DONE
