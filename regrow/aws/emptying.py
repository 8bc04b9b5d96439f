"""Empties an Auto Scaling group, because its stack waits until all machines are gone."""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from regrow.aws.groups import group_named

_ENDED_ON_REQUEST = ("Standby", "Terminating:Retained")
"""In these states, Auto Scaling terminates an instance only on request."""
_PROTECTED_IN = ("InService", "EnteringStandby", "Standby")
"""Only in these states can an instance's protection from scale-in be changed."""
_MOST_IDS = 50


def release_machines(name: str, autoscaling: Any) -> None:
    """Remove all that keeps the group's machines. Call this again until the group is gone.

    Launches stop first, because the deletion of the launch hook abandons a joining machine. Its
    replacement would be protected again. A retained machine runs its terminate hook a second time,
    so that hook goes too.
    """
    of_group = {"AutoScalingGroupName": name}
    if group := group_named(name, autoscaling):
        try:
            # A group has a status only while it is being deleted, and then refuses changes.
            if "Status" not in group:
                _stop_launches(group, autoscaling)
            hooks = autoscaling.describe_lifecycle_hooks(**of_group)["LifecycleHooks"]
            for hook in hooks:
                autoscaling.delete_lifecycle_hook(
                    **of_group, LifecycleHookName=hook["LifecycleHookName"]
                )
            _release(group, autoscaling)
        except ClientError as error:
            # The group or a machine has moved on since it was read. The next call sees that.
            if error.response["Error"]["Code"] not in (
                "ValidationError",
                "ScalingActivityInProgress",
            ):
                raise


def _stop_launches(group: dict[str, Any], autoscaling: Any) -> None:
    of_group = {"AutoScalingGroupName": group["AutoScalingGroupName"]}
    if all(one["ProcessName"] != "Launch" for one in group["SuspendedProcesses"]):
        autoscaling.suspend_processes(**of_group, ScalingProcesses=["Launch"])
    if group.get("NewInstancesProtectedFromScaleIn"):
        autoscaling.update_auto_scaling_group(**of_group, NewInstancesProtectedFromScaleIn=False)


def _release(group: dict[str, Any], autoscaling: Any) -> None:
    protected = [
        one["InstanceId"]
        for one in group["Instances"]
        if one["ProtectedFromScaleIn"] and one["LifecycleState"] in _PROTECTED_IN
    ]
    for first in range(0, len(protected), _MOST_IDS):
        autoscaling.set_instance_protection(
            AutoScalingGroupName=group["AutoScalingGroupName"],
            InstanceIds=protected[first : first + _MOST_IDS],
            ProtectedFromScaleIn=False,
        )
    for one in group["Instances"]:
        if one["LifecycleState"] in _ENDED_ON_REQUEST:
            autoscaling.terminate_instance_in_auto_scaling_group(
                InstanceId=one["InstanceId"], ShouldDecrementDesiredCapacity=False
            )
