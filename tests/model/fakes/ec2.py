"""The fake of EC2."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime

from functions.domain.disruption.outdated import Launches
from functions.domain.disruption.saved_volumes import DiskSnapshot
from functions.domain.machine.facts import (
    Absent,
)
from functions.domain.objects.notice import Notice, ScheduledEvent
from functions.domain.objects.resources import (
    VERSION_TAG,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.domain.policy.repair_policy import (
    FailedStatusCheck,
    RepairAction,
)
from functions.errors import (
    RetryableError,
)
from tests.model.disks import BOOTS_IN, STOPS_IN
from tests.model.etcds import address
from tests.model.fakes.service import RUNS, FakeService


class FakeEc2(FakeService):
    def instance(self, instance: InstanceId) -> Instance | Absent:
        with self.call("instance") as world:
            return world.instances.get(instance, Absent())

    def instances(self, cluster: str, role: Role | None = None) -> tuple[Instance, ...]:
        of_role = sum(one.role is role for one in self.world.instances.values()) if role else 0
        with self.call("instances", of_role) as world:
            tagged = (one for one in world.instances.values() if one.cluster == cluster)
            return tuple(one for one in tagged if role in (None, one.role))

    def listed(self, instances: Sequence[InstanceId]) -> tuple[Instance, ...]:
        with self.call("listed", len(instances)) as world:
            return tuple(world.instances[one] for one in instances if one in world.instances)

    def at_addresses(self, addresses: Iterable[str]) -> tuple[Instance, ...]:
        """Return the instances that have one of these addresses.

        A terminated instance has lost its address, and EC2 may have given it to another instance.
        """
        with self.call("at_addresses") as world:
            there, wanted = world.instances.values(), set(addresses)
            return tuple(instance for instance in there if instance.node_addresses & wanted)

    def scheduled_events(self, instance: InstanceId) -> tuple[ScheduledEvent, ...]:
        with self.call("scheduled_events") as world:
            return world.scheduled.get(instance, ())

    def all_scheduled_events(self) -> dict[InstanceId, tuple[ScheduledEvent, ...]]:
        with self.call("all_scheduled_events") as world:
            return dict(world.scheduled)

    def spot_interruptions(self, *, now: datetime) -> dict[InstanceId, Notice]:
        with self.call("spot_interruptions") as world:
            return {
                one: notice
                for one, notice in world.interrupted.items()
                if world.instances[one].state is not InstanceState.TERMINATED
            }

    def failed_status_checks(
        self, instances: Iterable[InstanceId]
    ) -> dict[InstanceId, tuple[FailedStatusCheck, ...]]:
        with self.call("failed_status_checks") as world:
            asked = list(instances)
            ebs = {
                one: (FailedStatusCheck("ebs", None),)
                for one in world.fails_ebs_check.intersection(asked)
            }
            failing = {
                one: world.impaired[one]
                for one in asked
                if world.impaired.get(one, world.now) < world.now
            }
            return ebs | {
                one: (FailedStatusCheck("system", since), FailedStatusCheck("instance", since))
                for one, since in failing.items()
            }

    def failed_ebs_checks(self) -> dict[InstanceId, datetime | None]:
        with self.call("failed_ebs_checks") as world:
            return dict(world.without_volumes)

    def reboot(self, instance: InstanceId) -> None:
        with self.call("reboot") as world:
            self.judge_rung("rebooted", instance)
            world.did("reboot", instance, machine=None)
            if world.mended_by.get(instance) in (RepairAction.RESTART, RepairAction.REBOOT):
                world.mends_at.setdefault(instance, world.now + BOOTS_IN)

    def disks(self, instance):
        with self.call("disks") as world:
            return world.disks_of(instance)

    def has_instance_store(self, instance_type):
        with self.call("has_instance_store"):
            return instance_type.startswith("i4i.")

    def start_snapshots(self, instance, without, tags):
        with self.call("start_snapshots") as world:
            if world.instances[instance.id].state is InstanceState.TERMINATED:
                raise RetryableError("InvalidInstanceID.NotFound")
            if world.is_control_plane(instance.id):
                world.violations.append(f"the disk of the control plane {instance.id} was saved")
            world.did("snapshot disks", instance.id, machine=None)
            saved = (disk for disk in world.disks_of(instance.id) if disk not in without)
            new = [
                DiskSnapshot(f"snap-{len(world.calls)}-{one.id}", one.id, world.now)
                for one in saved
            ]
            world.disk_snapshots |= {one: dict(tags) for one in new}
            return tuple(one.id for one in new)

    def disk_snapshots(self, tags):
        with self.call("disk_snapshots") as world:
            found = world.disk_snapshots.items()
            return tuple(one for one, has in found if tags.items() <= has.items())

    def delete_snapshot(self, snapshot):
        with self.call("delete_snapshot") as world:
            world.did("delete snapshot", snapshot, machine=None)
            found = world.disk_snapshots.items()
            world.disk_snapshots = {one: tags for one, tags in found if one.id != snapshot}

    def console_output(self, instance: InstanceId) -> str:
        with self.call("console_output") as world:
            return world.consoles.get(instance, "")

    def image_dates(self, images: Sequence[str]) -> dict[str, datetime]:
        with self.call("image_dates") as world:
            return {one: world.image_dates[one] for one in images if one in world.image_dates}

    def image_tags(self, image: str) -> dict[str, str] | Absent:
        with self.call("image_tags") as world:
            return world.image_tags.get(image, {VERSION_TAG: world.version})

    def terminate_without_shutdown(self, instance: InstanceId) -> None:
        with self.call("terminate") as world:
            world.did("terminate", instance, machine=None)
            world.instances[instance] = replace(
                world.instances[instance], state=InstanceState.TERMINATED, address=None
            )

    def stop_without_shutdown(self, instance: InstanceId) -> None:
        with self.call("stop") as world:
            there = world.instances[instance]
            if there.state in (InstanceState.STOPPING, InstanceState.STOPPED):
                return
            if there.state is not InstanceState.RUNNING:
                raise RetryableError("IncorrectInstanceState")
            if instance not in world.impaired and not world.disks.is_frozen(instance):
                world.violations.append(f"{instance} was stopped, and its host was well")
            world.did("stop", instance, machine=None)
            world.instances[instance] = replace(there, state=InstanceState.STOPPING)
            world.disks.stops_at[instance] = world.now + STOPS_IN
            world.disks.advance(world)

    def start(self, instance: InstanceId) -> None:
        """The instance keeps its address, and gets another host and a new launch time."""
        with self.call("start") as world:
            there = world.instances[instance]
            if there.state in RUNS:
                return
            if there.state is not InstanceState.STOPPED:
                raise RetryableError("IncorrectInstanceState")
            if world.sold_out:
                raise RetryableError("InsufficientInstanceCapacity")
            world.did("start", instance, machine=None)
            world.instances[instance] = replace(
                there,
                state=InstanceState.RUNNING,
                launched_at=world.now,
                address=address(int(instance[2:], 16)),
            )
            world.disks.broken_hosts.discard(instance)
            world.impaired.pop(instance, None)
            world.mends_at[instance] = world.now + BOOTS_IN
            world.disks.reboot(world, instance)
            world.disks.advance(world)


class FakeLaunchTemplates(FakeService):
    def launches(self, group: Group) -> Launches:
        with self.call("launches") as world:
            return world.launches.get(group.name, Launches())
