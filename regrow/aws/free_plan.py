"""Finds the instance types that an account on AWS's Free plan may launch."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from functions.domain.objects.printable import excerpt
from regrow.aws.lookups import listed
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

NOT_ELIGIBLE = "not eligible for Free Tier"
"""This part of EC2's error shows that the plan forbids a launch. A dry run never has it."""
# The API has one endpoint, in us-east-1, which a network may block.
_IMPATIENT = Config(connect_timeout=5, read_timeout=10, retries={"total_max_attempts": 1})

InstanceType = Mapping[str, Any]
"""An entry of DescribeInstanceTypes."""


@dataclass(frozen=True)
class Forbidden:
    """A type that the plan forbids. `substitute` is empty if no eligible type runs its images."""

    name: str
    substitute: str

    def refusal(self, field: str) -> DeploymentError:
        """`field` is the place in which the user names the type."""
        change = f"use {self.substitute}" if self.substitute else "use a Free Tier eligible type"
        return DeploymentError(
            f"this account is on AWS's Free plan, which does not launch {self.name}: {change} for "
            f"{field}, or upgrade to the Paid plan"
        )


def forbidden_types(names: Sequence[str], session: Any, say: Say) -> dict[str, Forbidden]:
    """Return those of the types that the plan forbids. After an error, say so and return none."""
    try:
        if not names or not _is_on_free_plan(session):
            return {}
        ec2, path = session.client("ec2"), "InstanceTypes[]"
        eligible = listed(ec2, "describe_instance_types", path, {"free-tier-eligible": ["true"]})
        wanted = listed(ec2, "describe_instance_types", path, {"instance-type": list(names)})
    except (ClientError, BotoCoreError, ResponseParserError) as error:
        say(f"not checked whether the account is on AWS's Free plan: {excerpt(str(error), 300)}")
        return {}
    return {
        one["InstanceType"]: Forbidden(one["InstanceType"], _substitute(one, eligible))
        for one in wanted
        if not one["FreeTierEligible"]
    }


def _is_on_free_plan(session: Any) -> bool:
    client = session.client("freetier", config=_IMPATIENT)
    try:
        return bool(client.get_account_plan_state().get("accountPlanType") == "FREE")
    except client.exceptions.ResourceNotFoundException:
        # Older accounts, and most members of an organization, have no plan.
        return False


def _substitute(wanted: InstanceType, eligible: Sequence[InstanceType]) -> str:
    """Return the smallest type of that architecture with as much memory, or else the largest."""
    architectures = set(wanted["ProcessorInfo"]["SupportedArchitectures"])
    sizes = sorted(
        (one["MemoryInfo"]["SizeInMiB"], one["InstanceType"])
        for one in eligible
        if architectures.intersection(one["ProcessorInfo"]["SupportedArchitectures"])
    )
    enough = [one for one in sizes if one[0] >= wanted["MemoryInfo"]["SizeInMiB"]] or sizes[-1:]
    return str(enough[0][1]) if enough else ""
