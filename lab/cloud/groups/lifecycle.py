"""The lifecycle of a machine in its group: pending, in service, terminating, terminated.

The machine waits wherever the group has a lifecycle hook.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from typing import Any

from moto.core.utils import utcnow

from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.events.payloads import LAUNCHING, TERMINATING, Location
from lab.cloud.groups.activities import Activity
from lab.cloud.groups.activity_log import ActivityLog
from lab.cloud.groups.group import Group
from lab.cloud.groups.hooks import LifecycleAction, LifecycleHook
from lab.cloud.groups.members import RETAINED, Member
from lab.cloud.groups.notifications import Notifications
from lab.cloud.groups.registration import Registration
from lab.cloud.services import Services

log = logging.getLogger(__name__)


class Lifecycle:
    """Moves members one step at a time. Callers of every method hold the backend's lock.

    A launch goes through Pending, Pending:Wait and Pending:Proceed to InService. Without launch
    hooks, the machine goes from Pending straight to InService.

    A termination goes through Terminating, Terminating:Wait and Terminating:Proceed to Terminated.
    Without terminate hooks, the machine skips Terminating:Wait.
    """

    def __init__(
        self,
        services: Services,
        ec2: MachinesBackend,
        registration: Registration,
        lock: threading.RLock,
        wake: Callable[..., None],
    ) -> None:
        self._services = services
        self._ec2 = ec2
        self._registration = registration
        self._lock = lock
        self._wake = wake
        location = Location(ec2.account_id, ec2.region_name)
        self.notifications = Notifications(services, location)
        self.activity_log = ActivityLog(services.publish, location, self.notifications)

    def launch(self, group: Group, cause: str) -> None:
        """Launch one machine.

        If EC2 refuses, the activity fails, and the group tries again later.
        """
        activity = self.activity_log.begin(group, "Launching a new EC2 instance", cause)
        try:
            instance = self._run_instance(group)
        except Exception as error:
            log.warning("Group %s cannot launch: %s", group.name, error)
            self.activity_log.end(group, activity, LAUNCHING, failure=str(error))
            self._retry_later(group)
            return
        member = Member(instance, group, "Pending", activity)
        activity.description += f": {instance.id}"
        activity.locate(member.subnet_id, member.availability_zone)
        group.members.append(member)

    def machine_runs(self, member: Member) -> None:
        """Continue a launch after EC2 reported the machine as running.

        The machine waits for the launch hooks, if there are any.
        """
        if member.lifecycle_state != "Pending" or member.actions:
            return
        hooks = member.auto_scaling_group.hooks_for(LAUNCHING)
        if hooks:
            self._wait(member, "Pending:Wait", hooks)
        else:
            self.enter_service(member)

    def machine_failed(self, member: Member) -> None:
        """Fail the launch, because the machine ended before it was in service."""
        self._close_actions(member)
        message = f"Instance became {member.instance.state} before it was in service."
        self.activity_log.end_for(member, LAUNCHING, failure=message)
        self._retry_later(member.auto_scaling_group)
        self._remove(member)

    def enter_service(self, member: Member) -> None:
        """Register the instance in its target groups, and put it into service.

        Both become visible at the same moment, even to a reader without the lock.
        """
        self._registration.register(member)
        member.in_service_since = utcnow()
        member.lifecycle_state = "InService"
        self.activity_log.end_for(member, LAUNCHING)
        self._wake(member.auto_scaling_group.name)

    def begin_termination(self, member: Member, cause: str) -> Activity:
        """Begin to terminate the machine, whether it still runs or not. Return the activity.

        The machine is deregistered at once, and a launch in progress fails. EC2 terminates the
        instance only after the terminate hooks.
        """
        self._close_actions(member)
        self.activity_log.end_for(member, LAUNCHING, failure="The launch was given up.")
        member.activity = self.activity_log.begin(
            member.auto_scaling_group,
            f"Terminating EC2 instance: {member.instance_id}",
            cause,
            member,
        )
        member.lifecycle_state = "Terminating"
        self._registration.deregister(member)
        self._after_step(self._leave_or_wait, member)
        self._wake(member.auto_scaling_group.name)
        return member.activity

    def machine_ended(self, member: Member) -> None:
        """Remove a member whose machine EC2 reported as terminated.

        A member that still waits for a hook stays in the group.
        """
        if member.lifecycle_state in ("Terminating:Proceed", RETAINED):
            self._finish_termination(member)

    def complete(self, member: Member, action: LifecycleAction, result: str) -> None:
        """Complete the action of one hook.

        The machine moves on after the last action, or after an ABANDON. An ABANDON terminates a new
        machine. A leaving machine is terminated with either result, unless its group retains it
        after an ABANDON.
        """
        member.actions.pop(action.hook.name)
        action.close()
        if result == "ABANDON":
            member.abandoned = True
            self._close_actions(member)
        if member.actions:
            return
        if member.lifecycle_state == "Terminating:Wait":
            if member.abandoned and member.auto_scaling_group.retains_abandoned:
                self._retain(member)
            else:
                self._proceed_to_end(member)
        elif member.lifecycle_state == "Pending:Wait" and member.abandoned:
            cause = f"a lifecycle action was abandoned for instance {member.instance_id}."
            self.begin_termination(member, f"At {_now()} {cause}")
        elif member.lifecycle_state == "Pending:Wait":
            member.lifecycle_state = "Pending:Proceed"
            self._after_step(self._proceed_to_service, member)

    def heartbeat(self, member: Member, action: LifecycleAction) -> None:
        """Start the hook's timeout again. It never lasts beyond the global timeout."""
        action.close()
        remaining_s = action.remaining_s(self._services.delays.hook_second_s)
        timers = self._services.timers
        action.timer = timers.after(remaining_s, self._locked, self._timed_out, member, action)

    def force_terminate(self, member: Member) -> None:
        """Terminate the machine without its lifecycle hooks.

        Its group is being deleted by force.
        """
        self._close_actions(member)
        if not member.leaving:
            self._registration.deregister(member)
        self._proceed_to_end(member)

    def detach(self, member: Member) -> None:
        """Remove the machine from its group. The machine keeps running."""
        self._close_actions(member)
        self._registration.deregister(member)
        member.auto_scaling_group.members.remove(member)
        self._wake(member.auto_scaling_group.name)

    def enter_standby(self, member: Member) -> None:
        """Move the machine to standby."""
        self._registration.deregister(member)
        member.lifecycle_state = "Standby"
        self._wake(member.auto_scaling_group.name)

    def _run_instance(self, group: Group) -> MachineInstance:
        """Ask EC2 for one instance with the group's launch template or launch configuration.

        The group chooses the subnet or zone, the instance type and the market. The returned
        instance is not yet a member.
        """
        subnet_id, zone = group.next_subnet_or_zone()
        tags = {
            **group.instance_tags,
            **group.get_propagated_tags(),
            "aws:autoscaling:groupName": group.name,
        }
        options: dict[str, Any] = {"instance_type": group.instance_type, **group.next_purchase()}
        configuration = group.launch_config
        if configuration:
            options["associate_public_ip"] = configuration.associate_public_ip_address
            options["iam_instance_profile_name"] = configuration.iam_instance_profile
        template = group.launched_with()
        if template is not None:
            options["launch_template"] = {
                "LaunchTemplateId": template["LaunchTemplateId"],
                "Version": template["Version"],
            }
        reservation = self._ec2.run_instances(
            group.image_id,
            1,
            group.user_data,
            group.security_groups,
            is_instance_type_default=False,
            region_name=group.region,
            subnet_id=subnet_id,
            placement=zone,
            launch_config=configuration,
            tags={"instance": tags},
            **options,
        )
        instance = MachineInstance.of(reservation.instances[0])
        if options.get("iam_instance_profile_name"):
            self._ec2.associate_iam_instance_profile(
                instance.id, iam_instance_profile_name=options["iam_instance_profile_name"]
            )
        return instance

    def _wait(self, member: Member, state: str, hooks: list[LifecycleHook]) -> None:
        """Move the machine to the waiting `state`, and begin a lifecycle action for each hook.

        All actions run at the same time, each with its own timeout.
        """
        member.lifecycle_state = state
        member.abandoned = False
        for hook in hooks:
            action = LifecycleAction(hook)
            member.actions[hook.name] = action
            self.heartbeat(member, action)
            self.activity_log.waits(member, action)

    def _timed_out(self, member: Member, action: LifecycleAction) -> None:
        """Complete the action with the hook's default result, unless it has already ended."""
        if member.actions.get(action.hook.name) is action:
            self.complete(member, action, action.hook.default_result)

    def _proceed_to_service(self, member: Member) -> None:
        """Put the machine into service, unless its state changed after its launch hooks ended."""
        if member.lifecycle_state == "Pending:Proceed":
            self.enter_service(member)

    def _leave_or_wait(self, member: Member) -> None:
        """Begin the terminate hooks, or terminate the instance if the group has none."""
        if member.lifecycle_state != "Terminating":
            return
        hooks = member.auto_scaling_group.hooks_for(TERMINATING)
        if hooks:
            self._wait(member, "Terminating:Wait", hooks)
        else:
            self._proceed_to_end(member)

    def _proceed_to_end(self, member: Member) -> None:
        """Ask EC2 to terminate the instance, or finish at once if it is already terminated.

        `machine_ended` continues when EC2 reports the end.
        """
        member.lifecycle_state = "Terminating:Proceed"
        if member.instance.state == "terminated":
            self._finish_termination(member)
        else:
            # Termination protection does not stop a group (EC2 user guide, "Change instance
            # termination protection").
            self._ec2.power.end(member.instance, skip_os=False, final=True)

    def _retain(self, member: Member) -> None:
        """Keep the instance after an abandoned terminate hook.

        It does not count for the capacity. Only TerminateInstanceInAutoScalingGroup ends it.
        """
        if member.instance.state == "terminated":
            self._proceed_to_end(member)
            return
        member.lifecycle_state = RETAINED
        self.activity_log.end_for(
            member, TERMINATING, failure="A terminate hook was abandoned: the instance is retained."
        )
        self._wake(member.auto_scaling_group.name)

    def _finish_termination(self, member: Member) -> None:
        """End the termination's activity, and remove the member from its group."""
        member.lifecycle_state = "Terminated"
        self.activity_log.end_for(member, TERMINATING)
        self._remove(member)

    def _retry_later(self, group: Group) -> None:
        """Pause the group's launches after a failure, and wake the group after the pause."""
        retry_s = self._services.delays.autoscaling_retry_s
        group.no_launch_before = time.monotonic() + retry_s
        self._wake(group.name, retry_s)

    def _remove(self, member: Member) -> None:
        """Remove the member if the group still has it, and wake the group."""
        group = member.auto_scaling_group
        if member in group.members:
            group.members.remove(member)
        self._wake(group.name)

    def _close_actions(self, member: Member) -> None:
        """Drop all lifecycle actions of the member without a result, and cancel their timeouts."""
        for action in member.actions.values():
            action.close()
        member.actions.clear()

    def _after_step(self, action: Callable[[Member], None], member: Member) -> None:
        """Call the action after the usual delay between two steps."""
        step_s = self._services.delays.autoscaling_step_s
        self._services.timers.after(step_s, self._locked, action, member)

    def _locked(self, step: Callable[..., None], *arguments: Any) -> None:
        """Run a step with the backend's lock, because a timer's thread does not hold it."""
        with self._lock:
            step(*arguments)


def _now() -> str:
    return str(utcnow().strftime("%Y-%m-%dT%H:%M:%SZ"))
