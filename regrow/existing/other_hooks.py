"""Delete the lifecycle hooks of other tools that a cluster file lists in `remove_hooks`."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.aws import error_code
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import Group, InstanceId, Transition
from regrow.aws.waiting import wait_for
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.existing.group_tags import read_again


def other_hook_deletions(
    group: Group, names: Collection[str], autoscaling: Any
) -> Iterator[Change]:
    """Yield the deletions. The group must have Regrow's hooks by the time they are made."""
    for hook in AutoScalingClient(autoscaling).other_hooks(group.name):
        if hook.name in names:
            delete = partial(_delete, group, hook, autoscaling)
            yield Change(Action.DELETE, f"hook {hook.name} of {group.name}", delete)


def _delete(group: Group, hook: LifecycleHook, autoscaling: Any, say: Say) -> None:
    """Delete the hook without harm to the instances that it holds.

    AWS would abandon their launches, and let their terminations go on (Auto Scaling API reference,
    DeleteLifecycleHook). Regrow's hook does not hold an instance whose termination is older.
    """

    def held() -> set[InstanceId]:
        members = read_again(group, autoscaling).members
        return {one.id for one in members if one.waits_in_hook(hook.transition)}

    of_hook = {"AutoScalingGroupName": group.name, "LifecycleHookName": hook.name}
    machines = held()
    if hook.transition is Transition.LAUNCHING:
        for machine in sorted(machines):
            try:
                autoscaling.complete_lifecycle_action(
                    **of_hook, InstanceId=machine, LifecycleActionResult="CONTINUE"
                )
            except ClientError as error:
                # AWS answers so if only another hook holds the instance.
                if error_code(error) != "ValidationError":
                    raise
    elif machines:
        event = f"the drain of {', '.join(sorted(machines))}"
        say(f"waiting for {event}")
        wait_for(event, lambda: machines.isdisjoint(held()) or None, say)
    autoscaling.delete_lifecycle_hook(**of_hook)
