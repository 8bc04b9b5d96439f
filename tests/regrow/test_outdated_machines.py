"""Without an installation, `status` and `machines` find outdated machines with the user's login."""

from __future__ import annotations

import json

import boto3
import pytest
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.responses.launch_templates import LaunchTemplates

from tests.regrow.empty_account import REGION, Account, join_all
from tests.regrow.empty_account import account as account


def outdated_by(account: Account) -> dict[str, tuple[bool | None, str | None]]:
    machines = json.loads(account.run("machines", "-o", "json").stdout)
    return {one["group"]: (one["outdated"], one["outdated_by"]) for one in machines}


def test_a_new_latest_version_outdates_the_machines(account: Account) -> None:
    join_all(account)
    assert outdated_by(account) == {"batch": (False, None), "web": (False, None)}
    boto3.client("ec2", REGION).create_launch_template_version(
        LaunchTemplateName="workers", LaunchTemplateData={"ImageId": "ami-0fedcba9876543210"}
    )
    result = account.run("status")
    assert result.exit_code == 0, result.output
    assert " · healthy · 5 outdated" in result.output
    assert "its group launches version 2 with the image ami-0fedcba9876543210" in result.output
    assert "After `regrow install`" in result.output


def test_without_the_right_to_read_templates_only_the_age_is_known(
    account: Account, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(_: object) -> None:
        raise EC2ClientError("UnauthorizedOperation", "You are not authorized.")

    monkeypatch.setattr(LaunchTemplates, "describe_launch_template_versions", deny)
    join_all(account)
    group = {"ResourceId": "web", "ResourceType": "auto-scaling-group", "PropagateAtLaunch": False}
    boto3.client("autoscaling", REGION).create_or_update_tags(
        Tags=[{**group, "Key": "regrow:max-age", "Value": "4 weeks"}]
    )
    assert outdated_by(account) == {"batch": (None, None), "web": (True, "age")}
    result = account.run("status")
    assert result.exit_code == 0, result.output
    assert "it is 30 days old, and the maximum age is 28 days" in result.output
    assert "Not known for 2 machines: EC2 DescribeLaunchTemplateVersions: Unauth" in result.output
