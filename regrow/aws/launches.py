"""Resumes the launches of a group, because an update of its stack waits for new machines."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.resources import SUSPENDED_UNTIL_TAG
from functions.errors import RegrowError
from regrow.basics.errors import DeploymentError


def resume_launches(autoscaling: Any, name: str, say: Callable[[str], None]) -> None:
    """End a suspension that Regrow began, because the update may correct its cause.

    Otherwise CloudFormation would wait an hour for machines that are never launched, and go back to
    the old template. A suspension by the operator stays.
    """
    answer = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    for group in answer["AutoScalingGroups"]:
        tag_keys = {tag["Key"] for tag in group["Tags"]}
        if SUSPENDED_UNTIL_TAG not in tag_keys:
            continue
        try:
            AutoScalingClient(autoscaling).resume_launch(name)
        except RegrowError as refusal:
            raise DeploymentError(str(refusal)) from refusal
        say(
            f"group {name} launches machines again: Regrow had suspended that after launches "
            "that failed"
        )
