"""Delete the lifecycle hooks of other tools that a cluster file lists in `remove_hooks`."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from functions.admin.answers.overview import OverviewReport
from functions.clients.autoscaling import AutoScalingClient
from functions.clients.aws import error_code
from functions.domain.machine.assess import VerdictKind
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Group, InstanceId, Transition
from regrow.aws import names
from regrow.aws.waiting import wait_for
from regrow.basics.advice import follow_up
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.errors import UserMustActError
from regrow.existing.group_tags import read_again
from regrow.installation import Account, require_installation


def draining_check(cluster: str, groups: Collection[str], account: Account) -> Change:
    """Return what must precede the deletions in these groups. Afterwards only Regrow drains."""

    def check(_: Say) -> None:
        overview = require_installation(account, cluster).read({"do": "explain"})
        if obstacles := [*_obstacles(overview, groups), *_disabled_triggers(cluster, account)]:
            raise UserMustActError(
                "Regrow has kept the hooks of remove_hooks, because it would not drain now:\n"
                + "".join(f"  {printable(text)}\n" for text in obstacles)
                + "Keep the tool that completes them. Run the command again when that is over. "
                f"To see more: {follow_up('regrow', 'status')}"
            )

    return Change(Action.CHECK, "that Regrow can drain in place of other tools", check)


def _obstacles(overview: OverviewReport, groups: Collection[str]) -> Iterator[str]:
    if overview["held"]:
        yield overview["held"]
    if overview["pauses"] is None:
        yield "its pauses cannot be read"
    for pause in overview["pauses"] or ():
        if pause["of"] in (overview["cluster"], *groups):
            yield f"{pause['of']} is paused: {pause['reason']}"
    for machine in overview["machines"]:
        if machine["group"] in groups and machine["verdict"] == VerdictKind.UNDECIDED.value:
            yield f"{machine['machine']}: {machine['reason']}"


def _disabled_triggers(cluster: str, account: Account) -> Iterator[str]:
    function, functions = names.function(cluster, "remediate"), account.client("lambda")
    arn = functions.get_function_configuration(FunctionName=function)["FunctionArn"]
    listed = functions.list_event_source_mappings(FunctionName=arn)
    if any(one["State"] in ("Disabled", "Disabling") for one in listed["EventSourceMappings"]):
        yield f"the SQS trigger of the function {function} is disabled"


def other_hook_deletions(
    group: Group, listed: Collection[str], autoscaling: Any
) -> Iterator[Change]:
    """Yield the deletions. The group must have Regrow's hooks by the time they are made."""
    for hook in AutoScalingClient(autoscaling).other_hooks(group.name):
        if hook.name in listed:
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
