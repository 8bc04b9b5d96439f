"""Resumes the launches of a group, because an update of its stack waits for new machines."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.resources import SUSPENDED_UNTIL_TAG
from functions.errors import RegrowError
from regrow.aws.groups import group_named
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say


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
