"""Auto Scaling with real machines.

This module replaces each call of moto's backend that changes a group or a machine.
"""

from __future__ import annotations

import threading
from typing import Any, cast

from moto.autoscaling import urls as autoscaling_urls
from moto.autoscaling.exceptions import AutoscalingClientError, ValidationError

from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.groups.activities import Activity
from lab.cloud.groups.group import Group
from lab.cloud.groups.group_controller import GroupController
from lab.cloud.groups.hook_calls import HookCalls
from lab.cloud.groups.lifecycle import Lifecycle
from lab.cloud.groups.members import RETAINED, Member
from lab.cloud.groups.registration import Registration
from lab.cloud.services import Services

MOST_PROTECTED = 50


class GroupsBackend(HookCalls):
    """Auto Scaling of one region.

    Every call that changes a group holds the lock, and so does the group controller.

    - `controller` decides when a group launches or terminates a machine.
    - `lifecycle` moves each machine through its states and hooks.
    - `registration` registers the machines in load balancers.
    """

    def __init__(self, services: Services, region_name: str, account_id: str) -> None:
        super().__init__(region_name, account_id)
        ec2 = cast(MachinesBackend, self.ec2_backend)
        self.lock = threading.RLock()
        self.registration = Registration(self.elbv2_backend, self.elb_backend)
        self.lifecycle = Lifecycle(services, ec2, self.registration, self.lock, self.wake)
        self.controller = GroupController(services, self, self.lifecycle)
        services.listeners.append(self.controller.instance_changed)
        services.impaired_listeners.append(self.controller.instance_impaired)

    def reset(self) -> None:
        """Do nothing, because moto discards a backend right after its reset."""

    @property
    def _url_module(self) -> Any:
        return autoscaling_urls

    def wake(self, group_name: str, delay_s: float | None = None) -> None:
        """Have the controller check the group after this delay, or soon if no delay is given."""
        self.controller.wake(group_name, delay_s)

    def group(self, name: str) -> Group:
        """Return the group with this name, or raise ValidationError."""
        group = self.autoscaling_groups.get(name)
        if group is None:
            raise ValidationError(f"AutoScalingGroup name not found - null: {name}")
        return cast(Group, group)

    def groups(self) -> list[Group]:
        """Return all groups in a new list, which a caller may read without the lock."""
        snapshot = list(self.autoscaling_groups.values())
        return [cast(Group, group) for group in snapshot]

    def managed(self, instance_id: str) -> Member:
        """Return the group member with this instance id, or raise ValidationError."""
        for group in self.groups():
            if (member := group.member(instance_id)) is not None:
                return member
        raise ValidationError(
            f"Instance Id not found - No managed instance found for instance ID: {instance_id}"
        )

    def create_auto_scaling_group(self, *args: Any, **kwargs: Any) -> Group:
        """Create a group, or raise AlreadyExists if the name is in use.

        The controller launches the machines later. The health check grace period is 0 by default.
        """
        name = kwargs["name"]
        with self.lock:
            if name in self.autoscaling_groups:
                raise AutoscalingClientError(
                    "AlreadyExists",
                    "AutoScalingGroup by this name already exists - A group with the name "
                    f"{name} already exists",
                )
            group = cast(Group, super().create_auto_scaling_group(*args, **kwargs))
            grace_period = kwargs.get("health_check_period") or 0
            group.health_check_grace_period = int(grace_period)
            return group

    def update_auto_scaling_group(self, *args: Any, **kwargs: Any) -> Group:
        """Update the group, and keep the fields that the request does not name.

        moto would delete the mixed instances policy. A desired capacity outside the new limits
        moves to the nearest limit.
        """
        with self.lock:
            previous_policy = self.group(kwargs["name"]).mixed_instances_policy
            group = cast(Group, super().update_auto_scaling_group(*args, **kwargs))
            launch_settings = ("mixed_instances_policy", "launch_template", "launch_config_name")
            has_launch_settings = any(kwargs.get(name) for name in launch_settings)
            if not has_launch_settings:
                group.mixed_instances_policy = previous_policy
            capacity = group.within_limits(group.desired_capacity or 0)
            group.set_desired_capacity(capacity)
            return group

    def delete_auto_scaling_group(self, group_name: str, *, force: bool = True) -> None:
        """Delete the group.

        It disappears when its machines are gone. With `force`, the machines are terminated without
        their lifecycle hooks. Without `force`, a group with machines is not deleted.
        """
        with self.lock:
            group = self.group(group_name)
            if group.members and not force:
                raise AutoscalingClientError(
                    "ResourceInUse",
                    "You cannot delete an AutoScalingGroup while there are instances or pending "
                    "Spot instance request(s) still in the group.",
                )
            group.status = "Delete in progress"
            group.min_size = group.max_size = 0
            group.set_desired_capacity(0)
            for member in list(group.members):
                self.lifecycle.force_terminate(member)
            if not group.members:
                del self.autoscaling_groups[group_name]

    def set_desired_capacity(self, group_name: str, desired_capacity: int | None) -> None:
        """Set the desired capacity. Raise ValidationError if it is outside the group's limits."""
        with self.lock:
            self.group(group_name).resize(desired_capacity or 0)

    def change_capacity(self, group_name: str, scaling_adjustment: int | None) -> None:
        """Add the adjustment to the desired capacity, as far as the group's limits allow."""
        group = self.group(group_name)
        capacity = (group.desired_capacity or 0) + (scaling_adjustment or 0)
        self.set_desired_capacity(group_name, group.within_limits(capacity))

    def describe_auto_scaling_instances(self, instance_ids: list[str]) -> list[Any]:
        """Return the members with these ids, or all members if `instance_ids` is empty.

        An id that belongs to no group is ignored.
        """
        members = [member for group in self.groups() for member in list(group.members)]
        if not instance_ids:
            return members
        return [member for member in members if member.instance_id in instance_ids]

    def set_instance_health(
        self, instance_id: str, health_status: str, respect_grace: bool = True
    ) -> None:
        """Set the member's health to `Healthy` or `Unhealthy`, and wake its group.

        With `respect_grace`, `Unhealthy` is ignored during the member's grace period.
        """
        with self.lock:
            member = self.managed(instance_id)
            group = member.auto_scaling_group
            if respect_grace and health_status == "Unhealthy" and member.in_grace_period:
                return
            member.health_status = health_status
            self.wake(group.name)

    def set_instance_protection(
        self, group_name: str, instance_ids: list[str], protected_from_scale_in: bool | None
    ) -> None:
        """Protect members from scale-in, or end their protection, so that a scale-in continues.

        Raise ValidationError and change none if one is still launching or already leaving.
        """
        with self.lock:
            if len(instance_ids) > MOST_PROTECTED:
                raise ValidationError(f"A request may name at most {MOST_PROTECTED} instances.")
            members = self.group(group_name).require(instance_ids)
            for member in members:
                if member.lifecycle_state not in ("InService", "Standby"):
                    raise ValidationError(
                        f"The instance {member.instance_id} is not in InService or "
                        "EnteringStandby or Standby."
                    )
            for member in members:
                member.protected_from_scale_in = protected_from_scale_in
            self.wake(group_name)

    def terminate_instance(self, instance_id: str, should_decrement: bool) -> Activity:
        """Begin to terminate a member, and return the activity.

        With `should_decrement`, the desired capacity falls by one, so that no replacement is
        launched.

        Raise ScalingActivityInProgress if the member is already leaving. Only a retained member can
        be terminated then, and only without `should_decrement`. Its terminate hooks run again.
        """
        with self.lock:
            member = self.managed(instance_id)
            if member.leaving and (should_decrement or member.lifecycle_state != RETAINED):
                raise AutoscalingClientError(
                    "ScalingActivityInProgress",
                    f"Instance {instance_id} is already being terminated.",
                )
            if should_decrement:
                member.auto_scaling_group.decrement()
            cause = (
                f"instance {instance_id} was taken out of service in response to a user request."
            )
            return self.lifecycle.begin_termination(member, cause)

    def attach_instances(self, group_name: str, instance_ids: list[str]) -> None:
        """Attach instances, and raise the desired capacity by their number.

        Raise ValidationError if that would exceed the group's maximum size.
        """
        with self.lock:
            group = self.group(group_name)
            capacity = (group.desired_capacity or 0) + len(instance_ids)
            if capacity > (group.max_size or 0):
                raise ValidationError(
                    f"The sum of the number of instances being attached ({len(instance_ids)}) and "
                    f"the desired capacity exceeds the maximum size ({group.max_size}) of "
                    f"AutoScalingGroup {group_name}."
                )
            self.controller.attach(group, instance_ids)
            group.desired_capacity = capacity

    def detach_instances(
        self, group_name: str, instance_ids: list[str], should_decrement: bool
    ) -> list[Any]:
        """Detach members, and return the description of an activity for each.

        Without `should_decrement`, the group launches replacements.
        """
        with self.lock:
            group = self.group(group_name)
            members = group.require(instance_ids)
            if should_decrement:
                group.decrement(len(members))
            return [self.controller.detach(member) for member in members]

    def enter_standby_instances(
        self, group_name: str, instance_ids: list[str], should_decrement: bool
    ) -> list[Any]:
        """Move members to standby, and return the description of an activity for each.

        Without `should_decrement`, the group launches replacements. Raise ValidationError unless
        all these members are in service.
        """
        with self.lock:
            group = self.group(group_name)
            members = group.require(instance_ids)
            for member in members:
                _require_state(member, "InService", "Standby")
            if should_decrement:
                group.decrement(len(members))
            return [self.controller.enter_standby(member) for member in members]

    def exit_standby_instances(self, group_name: str, instance_ids: list[str]) -> list[Any]:
        """Put members back into service, and return the description of an activity for each.

        The desired capacity rises by their number. Raise ValidationError unless all these members
        are in standby, and the group's maximum size has room for them.
        """
        with self.lock:
            group = self.group(group_name)
            members = group.require(instance_ids)
            for member in members:
                _require_state(member, "Standby", "InService")
            group.resize((group.desired_capacity or 0) + len(members))
            return [self.controller.exit_standby(member) for member in members]

    def suspend_processes(self, group_name: str, scaling_processes: list[str]) -> None:
        """Suspend these processes, or all if the list is empty.

        Raise ValidationError if the group does not exist.
        """
        with self.lock:
            self.group(group_name)
            super().suspend_processes(group_name, scaling_processes)

    def resume_processes(self, group_name: str, scaling_processes: list[str]) -> None:
        """Resume these processes, or all if the list is empty. Then check every member."""
        with self.lock:
            group = self.group(group_name)
            super().resume_processes(group_name, scaling_processes)
            self.controller.check_members(group)

    def create_or_update_tags(self, tags: list[dict[str, str]]) -> None:
        """Set the tags. If a tag names an unknown group, raise ValidationError and set none."""
        with self.lock:
            for tag in tags:
                self.group(tag["ResourceId"])
            super().create_or_update_tags(tags)

    def delete_tags(self, tags: list[dict[str, str]]) -> None:
        """Delete the tags. If a tag names an unknown group, raise ValidationError and keep all."""
        with self.lock:
            for tag in tags:
                self.group(tag["ResourceId"])
            super().delete_tags(tags)

    def update_attached_elbs(self, group_name: str) -> None:
        """Do the same as for target groups, because `Registration` handles both kinds."""
        self.update_attached_target_groups(group_name)

    def update_attached_target_groups(self, group_name: str) -> None:
        """Register each member in service in the group's target groups and load balancers."""
        for member in self.group(group_name).members:
            if member.lifecycle_state == "InService":
                self.registration.register(member)

    def detach_load_balancer_target_groups(
        self, group_name: str, target_group_arns: list[str]
    ) -> None:
        """Detach the target groups from the group, and deregister all members from them."""
        with self.lock:
            group = self.group(group_name)
            group.target_group_arns = [
                arn for arn in group.target_group_arns if arn not in target_group_arns
            ]
            for member in group.members:
                self.registration.deregister(member, target_group_arns)

    def notify_terminate_instances(self, instance_ids: list[str]) -> None:
        """Do nothing, because groups learn of terminated machines from EC2's state changes."""


def _require_state(member: Member, state: str, target: str) -> None:
    """Raise ValidationError unless the member is in `state`. `target` is for the message."""
    if member.lifecycle_state != state:
        raise ValidationError(
            f"The instance {member.instance_id} is not in {state} and cannot be moved to {target}."
        )
