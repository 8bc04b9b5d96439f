"""The launches of a group: resumes them for an update, and finds those that can never succeed."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Any

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.resources import SUSPENDED_UNTIL_TAG
from functions.errors import RegrowError
from regrow.aws.free_plan import NOT_ELIGIBLE
from regrow.aws.groups import Group, group_named
from regrow.aws.reports import failed_launch
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

# A new policy needs some time, so fewer denials in a row may still end by themselves.
_DENIALS = 3
_LASTING = {
    NOT_ELIGIBLE: "This account is on AWS's Free plan. Name an eligible instance type, or upgrade "
    "to the Paid plan.",
    "not authorized to": "Allow the launch in the account's policies.",
}
"""Parts of the errors that no retry ends, and what helps. Capacity and quotas may come free."""


def lasting_refusal(group: Group, autoscaling: Any, since: datetime) -> str | None:
    """Return the error and its remedy, if the group lacks a machine that EC2 will never launch."""
    if len(group["Instances"]) >= group["DesiredCapacity"]:
        return None
    name = group["AutoScalingGroupName"]
    failure = failed_launch(autoscaling, name, since) or ""
    for part, remedy in _LASTING.items():
        if part in failure and (part == NOT_ELIGIBLE or _is_repeated(part, name, autoscaling)):
            return f"{failure}\n{remedy}"
    return None


def _is_repeated(error: str, group: str, autoscaling: Any) -> bool:
    """Return whether the newest activities all have this error."""
    answer = autoscaling.describe_scaling_activities(
        AutoScalingGroupName=group, MaxRecords=_DENIALS
    )
    return sum(error in one.get("StatusMessage", "") for one in answer["Activities"]) >= _DENIALS


def launch_changes(autoscaling: Any, name: str) -> Iterator[Change]:
    """End a suspension that Regrow began, because the update may correct its cause.

    Otherwise CloudFormation would wait an hour for machines that are never launched, and go back to
    the old template. A suspension by the operator stays.
    """

    def resume(_: Say) -> None:
        try:
            AutoScalingClient(autoscaling).resume_launch(name)
        except RegrowError as refusal:
            raise DeploymentError(str(refusal)) from refusal

    group = group_named(name, autoscaling)
    if group and any(tag["Key"] == SUSPENDED_UNTIL_TAG for tag in group["Tags"]):
        details = ["it launches machines again: Regrow had suspended that after failed launches"]
        yield Change(Action.UPDATE, f"group {name}", resume, details)
