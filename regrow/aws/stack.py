"""Creates, updates and deletes CloudFormation stacks. Errors name the resource that failed."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Mapping
from typing import Any

import boto3
from botocore.exceptions import ClientError

from functions.domain.objects.printable import command_line
from regrow.aws.attached_policies import detach_policies
from regrow.aws.lost_parts import TYPES, part_changes
from regrow.aws.reports import IN_PROGRESS, ROLLING_BACK, Reports, explain_failure, latest_change
from regrow.aws.stack_values import StackValues
from regrow.aws.template_files import Template, with_long_names
from regrow.aws.waiting import wait_for
from regrow.basics.changes import Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

Stack = dict[str, Any]
"""A stack's entry of DescribeStacks, with keys such as `StackId`, `StackStatus` and `Outputs`."""
Watch = Callable[[], None]
"""Is called again and again during a wait for machines. It ends the wait by raising an error."""

STABLE = ("CREATE_COMPLETE", "UPDATE_COMPLETE", "UPDATE_ROLLBACK_COMPLETE", "IMPORT_COMPLETE")
"""A stack in these states is complete, and no change is in progress."""
EMPTY_SHELL = ("ROLLBACK_COMPLETE", "REVIEW_IN_PROGRESS")
"""A stack in these states was never complete. `ensure_stack` deletes it and starts over."""
# In these states a stack is stuck. Correct the cause, then run this AWS command (CloudFormation
# user guide, stack status codes).
STUCK = {
    "UPDATE_ROLLBACK_FAILED": "continue-update-rollback",
    "ROLLBACK_FAILED": "delete-stack",
    "DELETE_FAILED": "delete-stack",
}
WAIT_S = 4500.0
"""Longer than CloudFormation waits for a group's machines, which is an hour."""
QUIET_S = 10.0
DELETED_RECENTLY = re.compile(r"QueueDeletedRecently|must wait \d+ seconds after deleting a queue")
"""The error code of SQS, and its message, which CloudFormation may report without the code."""
FREE_AGAIN_S = 60
"""How long `ensure_stack` waits for SQS to free the name of a deleted queue."""
NAMED_ROLES = ["CAPABILITY_NAMED_IAM"]
"""The capabilities with which each stack is created or updated."""


def ensure_stack(
    cloudformation: Any,
    name: str,
    template: str | None,
    parameters: Mapping[str, str],
    say: Say,
    *,
    tags: Mapping[str, str] | None = None,
    session: Any = None,
    autoscaling: Any = None,
    watch: Watch | None = None,
    sleep: Callable[[float], None] = time.sleep,
) -> dict[str, str]:
    """Create the stack, or update it if it differs, and return its outputs.

    `template` is the template's text, or None to keep the deployed one. `autoscaling` shows why a
    group of the stack gets no machine. A stack without groups does not need it. `tags` are added
    to those of the stack, and an empty value removes one.

    With a `template`, lost parts of the stack are created again first. `session` does that, and is
    boto3's default session if it is None.

    The function waits for a change in progress, and then for its own change. A stack that a failed
    creation has left is deleted and created again. If SQS still blocks the name of a deleted queue,
    the function starts over after a minute.

    Raises DeploymentError with the first failure if the change fails. It also does so if the stack
    is STUCK, and then names the command that frees the stack.
    """
    stack = stable_stack(cloudformation, name, say)
    # A lost part would fail the update, and its rollback too.
    for change in lost_parts(cloudformation, stack, template, session):
        change.carry_out(say)
    stack = _stack_to_update(cloudformation, stack, name, say)
    entries = []
    for key, value in sorted(parameters.items()):
        entries.append({"ParameterKey": key, "ParameterValue": value})
    arguments: dict[str, Any] = {
        "StackName": name,
        **({"UsePreviousTemplate": True} if template is None else {"TemplateBody": template}),
        "Parameters": entries,
        "Capabilities": NAMED_ROLES,
    }
    wanted_tags = with_tags(stack, tags or {})
    keeps_tags = wanted_tags == tags_of(stack or {})
    if not keeps_tags:
        arguments["Tags"] = tag_list(wanted_tags)
    if stack is None:
        say(f"creating stack {name}")
        cloudformation.create_stack(**arguments)
    elif keeps_tags and matches(cloudformation, stack, template, parameters):
        say(f"stack {name} is up to date")
        return outputs(stack)
    else:
        say(f"updating stack {name}")
        try:
            cloudformation.update_stack(**arguments)
        except ClientError as refusal:
            if "No updates are to be performed" not in str(refusal):
                raise
            # The template already matches, for example after AWS rolled back a failed update.
            return outputs(stack)
    reports = Reports(cloudformation, autoscaling, say)
    stack = wait_until_stable(cloudformation, name, say, reports, watch=watch)
    status = stack["StackStatus"]
    if status in ("CREATE_COMPLETE", "UPDATE_COMPLETE"):
        return outputs(stack)
    reports.say_new(stack)
    reason = first_failure(cloudformation, name)
    if DELETED_RECENTLY.search(reason):
        say(
            f"SQS blocks the name of a deleted queue for a minute: trying again in {FREE_AGAIN_S} s"
        )
        sleep(FREE_AGAIN_S)
        return ensure_stack(
            cloudformation,
            name,
            template,
            parameters,
            say,
            tags=tags,
            session=session,
            autoscaling=autoscaling,
            watch=watch,
            sleep=sleep,
        )
    if "iam:CreateRole" in reason:
        reason += (
            ". If the account demands a permissions boundary or a path for roles, give "
            "--permissions-boundary and --role-path, or [account] in the cluster file"
        )
    if "Maximum policy size" in reason and template is None:
        reason += ". The policies of this older stack are too large, so upgrade Regrow there first"
    raise DeploymentError(f"stack {name} ended as {status}: {reason}")


def lost_parts(
    cloudformation: Any, stack: Stack | None, template: str | None, session: Any
) -> list[Change]:
    """Return what gives the stack the parts of its deployed template again.

    `template` is the wanted one. Commands that keep the deployed one, such as `regrow observe`,
    repair nothing, so that a denied repair cannot stop them.
    """
    if stack is None or not any(kind in (template or "") for kind in TYPES):
        return []
    if stack["StackStatus"] not in (*STABLE, "UPDATE_ROLLBACK_FAILED"):
        return []
    values = StackValues(stack, deployed_template(cloudformation, stack["StackName"]))
    return list(part_changes(values, session or boto3.DEFAULT_SESSION or boto3.Session()))


def _stack_to_update(cloudformation: Any, stack: Stack | None, name: str, say: Say) -> Stack | None:
    """Return the stack if it can be updated, or None if it must be created.

    A stack in a state of EMPTY_SHELL is deleted first. Raises DeploymentError if it is STUCK.
    """
    if stack is None:
        return None
    status = stack["StackStatus"]
    if status in EMPTY_SHELL:
        if status == "ROLLBACK_COMPLETE":
            reason = first_failure(cloudformation, name)
            say(f"stack {name} could not be created: {reason}")
        say(f"deleting stack {name}, because its creation has failed")
        remove_stack(cloudformation, name, say)
        return None
    if status in STUCK:
        reason = first_failure(cloudformation, name, of_rollback=True)
        command = STUCK[status]
        options = ("--stack-name", name, "--region", cloudformation.meta.region_name)
        remedy = command_line("aws", "cloudformation", command, *options)
        raise DeploymentError(
            f"stack {name} is {status}: {reason}. Correct that, then run: {remedy}"
        )
    return stack


def remove_stack(
    cloudformation: Any, name: str, say: Say, *, iam: Any = None, release: Watch | None = None
) -> None:
    """Delete the stack and wait until it is gone. It is not an error if it does not exist.

    `iam` detaches policies that would prevent this. A stack without roles does not need it.
    `release` frees what would hold up the deletion, before it and again and again during it. Raises
    DeploymentError with the first failure if the stack stays.
    """
    stack = describe(cloudformation, name)
    if stack is None:
        say(f"stack {name} is not there")
        return
    # A deleted stack can only be found by its id.
    stack_id = stack["StackId"]
    # AWS refuses to delete a stack during an update.
    is_updating = stack["StackStatus"].startswith("UPDATE_")
    if is_updating:
        stable_stack(cloudformation, name, say)
    say(f"deleting stack {name}")
    if iam:
        detach_policies(stack_id, cloudformation, iam)
    if release:
        release()
    cloudformation.delete_stack(StackName=name)
    remaining = wait_until_stable(cloudformation, stack_id, say, may_vanish=True, release=release)
    if not remaining:
        return
    status = remaining["StackStatus"]
    if status != "DELETE_COMPLETE":
        reason = first_failure(cloudformation, stack_id)
        raise DeploymentError(f"stack {name} ended as {status}: {reason}")


def describe(cloudformation: Any, name: str) -> Stack | None:
    """Return the stack's entry of DescribeStacks, or None if it does not exist or is deleted.

    `name` may also be the stack's id. The stack may be in any other state, even that of a failed
    creation.
    """
    try:
        stacks = cloudformation.describe_stacks(StackName=name)["Stacks"]
    except ClientError as refusal:
        if "does not exist" in str(refusal):
            return None
        raise
    existing = (stack for stack in stacks if stack["StackStatus"] != "DELETE_COMPLETE")
    return next(existing, None)


def standing(name: str, cloudformation: Any) -> Stack | None:
    """Return the stack, or None. A stack that a failed creation has left counts as missing."""
    stack = describe(cloudformation, name)
    return stack if stack and stack["StackStatus"] not in EMPTY_SHELL else None


def stable_stack(
    cloudformation: Any,
    name: str,
    say: Say,
    *,
    may_vanish: bool = False,
    watch: Watch | None = None,
) -> Stack | None:
    """Wait until no change is in progress. Return the stack, or None if there is none.

    If the stack is deleted during the wait, the result is None with `may_vanish`. Without it,
    DeploymentError is raised. A stack in REVIEW_IN_PROGRESS is returned at once.
    """
    stack = describe(cloudformation, name)
    if stack is None:
        return None
    status = stack["StackStatus"]
    is_in_progress = status.endswith("_IN_PROGRESS")
    if not is_in_progress or status in EMPTY_SHELL:
        return stack
    say(f"stack {name} is busy ({status}): waiting")
    return wait_until_stable(cloudformation, name, say, may_vanish=may_vanish, watch=watch) or None


def wait_until_stable(
    cloudformation: Any,
    name: str,
    say: Say,
    reports: Reports | None = None,
    *,
    may_vanish: bool = False,
    watch: Watch | None = None,
    release: Watch | None = None,
) -> Stack:
    """Return the stack once no change is in progress, whether the change has succeeded or not.

    If `may_vanish` is set and the stack is gone, the result is empty. `reports` shows failures
    while this function waits, unless the change is over within QUIET_S.

    Raises DeploymentError after WAIT_S, or if the stack is gone without `may_vanish`.
    """
    quiet_until = time.monotonic() + QUIET_S

    def stable() -> Stack | None:
        stack = describe(cloudformation, name)
        if stack is None:
            if may_vanish:
                return {}
            raise DeploymentError(f"stack {name} was deleted during its change; deploy again")
        status = stack["StackStatus"]
        if not status.endswith("_IN_PROGRESS"):
            return stack
        if time.monotonic() >= quiet_until:
            if reports:
                reports.say_new(stack)
            if watch and status == "CREATE_IN_PROGRESS":
                watch()
        if release:
            release()
        return None

    short_name = name.split("/")[1] if "/" in name else name
    return wait_for(f"the stack {short_name}", stable, say, WAIT_S)


def matches(
    cloudformation: Any,
    stack: Mapping[str, Any],
    template: str | None,
    parameters: Mapping[str, str],
) -> bool:
    """Return whether an update would change nothing.

    The stack must be stable and have the same template. Only the given parameters are compared. A
    stack whose last update was rolled back never matches.
    """
    status = stack["StackStatus"]
    if status not in STABLE or status == "UPDATE_ROLLBACK_COMPLETE":
        return False
    current = parameters_of(stack)
    for key, value in parameters.items():
        if current.get(key) != value:
            return False
    if template is None:
        return True
    answer = cloudformation.get_template(StackName=stack["StackName"], TemplateStage="Original")
    body = answer["TemplateBody"]
    # boto3 returns a JSON template as data, not as text.
    wanted = template if isinstance(body, str) else json.loads(template)
    return bool(body == wanted)


def deployed_template(cloudformation: Any, name: str) -> Template:
    """Return the template of a deployed stack, in the form of `with_long_names`."""
    body = cloudformation.get_template(StackName=name, TemplateStage="Original")["TemplateBody"]
    return with_long_names(body if isinstance(body, str) else json.dumps(body))


def parameters_of(stack: Mapping[str, Any]) -> dict[str, str]:
    """Return the parameters of the stack, including those with default values."""
    entries = stack.get("Parameters", [])
    return {entry["ParameterKey"]: entry["ParameterValue"] for entry in entries}


def tags_of(stack: Mapping[str, Any]) -> dict[str, str]:
    """Return the stack's tags, which CloudFormation passes on to its resources."""
    tags = {entry["Key"]: entry["Value"] for entry in stack.get("Tags", [])}
    return {key: value for key, value in tags.items() if not key.startswith("aws:")}


def with_tags(stack: Stack | None, changes: Mapping[str, str]) -> dict[str, str]:
    """Return the stack's tags after these changes. An empty value removes a tag."""
    tags = {**tags_of(stack or {}), **changes}
    return {key: value for key, value in tags.items() if changes.get(key) != ""}


def tag_list(tags: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"Key": key, "Value": value} for key, value in sorted(tags.items())]


def outputs(stack: Mapping[str, Any]) -> dict[str, str]:
    """Return the outputs of the stack by their names. The result is empty if it has none yet."""
    entries = stack.get("Outputs", [])
    return {entry["OutputKey"]: entry["OutputValue"] for entry in entries}


def first_failure(cloudformation: Any, name: str, *, of_rollback: bool = False) -> str:
    """Return the first failure of the latest change, because it usually causes all later failures.

    With `of_rollback`, return what stopped the rollback. If no resource has failed, return the
    reason for which the rollback began. AWS lists the latest events first.

    The text has the form `NAME (TYPE): REASON`, with the resource's logical name. If the events
    give no reason, the text says so. After a failed validation, it has a line for each error.
    """
    starting_states: tuple[str, ...] = IN_PROGRESS
    if of_rollback:
        starting_states += ROLLING_BACK
    events = cloudformation.describe_stack_events(StackName=name)["StackEvents"]
    newest_first = latest_change(events, starting_states)
    earlier = events[len(newest_first) :]
    began = earlier[0].get("Timestamp") if earlier else None
    oldest_first = reversed(newest_first)
    with_reason = [event for event in oldest_first if event.get("ResourceStatusReason")]
    for ending in ("_FAILED", "ROLLBACK_IN_PROGRESS"):
        for event in with_reason:
            if event["ResourceStatus"].endswith(ending):
                return explain_failure(cloudformation, event, began)
    return "the stack's events give no reason"
