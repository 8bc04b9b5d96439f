"""Shows what fails while a stack changes: resources, and launches of its groups."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from functions.clients.autoscaling import read_launch_error
from functions.domain.objects.printable import command_line

STACK = "AWS::CloudFormation::Stack"
GROUP = "AWS::AutoScaling::AutoScalingGroup"
IN_PROGRESS = ("CREATE_IN_PROGRESS", "UPDATE_IN_PROGRESS", "DELETE_IN_PROGRESS")
"""The states with which a change of a stack begins."""
ROLLING_BACK = ("ROLLBACK_IN_PROGRESS", "UPDATE_ROLLBACK_IN_PROGRESS")
"""The states with which the rollback of a failed creation or update begins."""
_FAILED_VALIDATION = re.compile("DescribeEvents|[Vv]alidation fail")

StackEvents = list[dict[str, Any]]
"""Entries of DescribeStackEvents, the newest first. Each is about a resource or the stack."""


class Reports:
    """Reports each failure of a stack's latest change once.

    A stack whose group gets no machine stays in progress for an hour. Only the group's scaling
    activities have the reason, such as a quota or an instance type that the account may not use.
    """

    def __init__(self, cloudformation: Any, autoscaling: Any, say: Callable[[str], None]) -> None:
        self._cloudformation = cloudformation
        self._autoscaling = autoscaling
        self._say = say
        self._reported: set[str] = set()

    def say_new(self, stack: Mapping[str, Any]) -> None:
        """Report the failures since the last call. Report a missing right to read them once.

        `stack` is the stack's entry of DescribeStacks. A ClientError is reported and not raised, so
        that it does not stop the deployment.
        """
        try:
            failures = list(self._failed_resources(stack))
            failures += self._failed_launches(stack)
        except ClientError as error:
            name = stack["StackName"]
            failures = [f"cannot read what stack {name} waits for: {error}"]
        for failure in failures:
            if failure not in self._reported:
                self._reported.add(failure)
                self._say(failure)

    def _failed_resources(self, stack: Mapping[str, Any]) -> Iterator[str]:
        """Yield each failed resource of the latest change with its reason, the oldest first."""
        answer = self._cloudformation.describe_stack_events(StackName=stack["StackId"])
        newest_first = latest_change(answer["StackEvents"], IN_PROGRESS)
        for event in reversed(newest_first):
            has_failed = event["ResourceStatus"].endswith("_FAILED")
            if has_failed and event.get("ResourceStatusReason"):
                yield describe_event(event)

    def _failed_launches(self, stack: Mapping[str, Any]) -> Iterator[str]:
        """Yield the failure of the newest finished launch of each group in the stack.

        Activities from before the stack's latest change are ignored.
        """
        began = stack.get("LastUpdatedTime") or stack["CreationTime"]
        resources = self._cloudformation.describe_stack_resources(StackName=stack["StackId"])
        for resource in resources["StackResources"]:
            group = resource.get("PhysicalResourceId")
            if resource["ResourceType"] != GROUP or not group:
                continue
            if failure := failed_launch(self._autoscaling, group, began):
                yield failure


def failed_launch(autoscaling: Any, group: str, began: datetime) -> str | None:
    """Return a message if the group's newest finished launch since `began` has failed."""
    reason = read_launch_error(autoscaling, group, since=began)
    return None if reason is None else f"{group} cannot launch instances: {reason}"


def latest_change(events: StackEvents, first: tuple[str, ...]) -> StackEvents:
    """Return the events since the stack's latest change began. AWS lists the newest event first.

    `first` are the states with which a change of the stack begins. The result keeps the order, and
    leaves out the event that began the change. If there is no such event, return all events.
    """
    for position, event in enumerate(events):
        is_of_stack = event["ResourceType"] == STACK
        if is_of_stack and event["ResourceStatus"] in first:
            return events[:position]
    return events


def explain_failure(cloudformation: Any, failure: Mapping[str, Any], began: datetime | None) -> str:
    """Return `describe_event` of a failure, or a line for each error of a failed validation.

    CloudFormation validates names and properties before it changes anything. The stack's events
    then only count the errors, and DescribeEvents has them (CloudFormation user guide, "Validate
    stack deployments"). Errors from before `began` belong to earlier changes.
    """
    summary = describe_event(failure)
    if failure["ResourceType"] != STACK or not _FAILED_VALIDATION.search(summary):
        return summary
    stack_id = failure["StackId"]
    try:
        paginator = cloudformation.get_paginator("describe_events")
        pages = paginator.paginate(StackName=stack_id, Filters={"FailedEvents": True})
        events = list(pages.search("OperationEvents[?ValidationStatusReason]"))
    except (ClientError, BotoCoreError) as error:
        options = ("--stack-name", stack_id, "--region", cloudformation.meta.region_name)
        command = command_line("aws", "cloudformation", "describe-events", *options)
        return f"{summary}\nThe reasons were not read: {error}\nTo see them, run: {command}"
    lines = sorted(
        _describe_validation(event)
        for event in events
        if event.get("ValidationFailureMode") != "WARN"
        and (began is None or event.get("Timestamp", began) >= began)
    )
    return "\n  ".join(["its validation failed, so nothing changed:", *lines]) if lines else summary


def _describe_validation(event: Mapping[str, Any]) -> str:
    """Return `NAME (TYPE): REASON`, with the path of the property if one is at fault."""
    resource = f"{event.get('LogicalResourceId')} ({event.get('ResourceType')})"
    path = event.get("ValidationPath", "").partition("/Properties/")[2]
    return ": ".join(filter(None, (resource, path, event["ValidationStatusReason"])))


def describe_event(event: Mapping[str, Any]) -> str:
    """Return the resource of the event, and why it failed, as `NAME (TYPE): REASON`.

    `NAME` is the logical name in the template. The event must have a `ResourceStatusReason`.
    """
    name = event["LogicalResourceId"]
    resource_type = event["ResourceType"]
    reason = event["ResourceStatusReason"]
    return f"{name} ({resource_type}): {reason}"
