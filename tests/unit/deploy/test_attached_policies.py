"""A stack can be deleted even if users attached policies to its roles or attached its policy."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from moto import mock_aws

from regrow.aws.stack import describe, remove_stack

SOMETHING = {
    "Version": "2012-10-17",
    "Statement": [{"Effect": "Allow", "Action": "ecr:GetAuthorizationToken", "Resource": "*"}],
}
TRUST = {"Version": "2012-10-17", "Statement": []}
STACK = "regrow-mine-remediator"
TEMPLATE = {
    "Resources": {
        "WorkerRole": {
            "Type": "AWS::IAM::Role",
            "Properties": {"RoleName": "regrow-mine-worker", "AssumeRolePolicyDocument": TRUST},
        },
        "ReadPolicy": {
            "Type": "AWS::IAM::ManagedPolicy",
            "Properties": {"ManagedPolicyName": "regrow-mine-read", "PolicyDocument": SOMETHING},
        },
    }
}


@pytest.fixture
def account() -> Iterator[Any]:
    with mock_aws():
        yield boto3.Session(region_name="us-east-1")


def test_a_stack_is_deleted_although_users_have_attached_policies(account: Any) -> None:
    formation = account.client("cloudformation")
    iam = account.client("iam")
    formation.create_stack(StackName=STACK, TemplateBody=json.dumps(TEMPLATE))
    (ours,) = iam.list_policies(Scope="Local")["Policies"]
    theirs = iam.create_policy(PolicyName="pulls-images", PolicyDocument=json.dumps(SOMETHING))
    theirs_arn = theirs["Policy"]["Arn"]
    iam.create_role(RoleName="team", AssumeRolePolicyDocument=json.dumps(TRUST))
    iam.create_user(UserName="you")
    iam.create_group(GroupName="operators")
    iam.attach_role_policy(RoleName="team", PolicyArn=ours["Arn"])
    iam.attach_role_policy(RoleName="team", PolicyArn=theirs_arn)
    iam.attach_user_policy(UserName="you", PolicyArn=ours["Arn"])
    iam.attach_group_policy(GroupName="operators", PolicyArn=ours["Arn"])
    iam.attach_role_policy(RoleName="regrow-mine-worker", PolicyArn=theirs_arn)

    remove_stack(formation, STACK, lambda _: None, iam=iam)

    assert describe(formation, STACK) is None
    assert [role["RoleName"] for role in iam.list_roles()["Roles"]] == ["team"]
    # The other policies of the team stay.
    of_team = iam.list_attached_role_policies(RoleName="team")["AttachedPolicies"]
    assert [policy["PolicyName"] for policy in of_team] == ["pulls-images"]
    assert iam.list_attached_user_policies(UserName="you")["AttachedPolicies"] == []
    assert iam.list_attached_group_policies(GroupName="operators")["AttachedPolicies"] == []


def test_machines_are_released_again_while_their_stack_is_being_deleted(account):
    formation, releases = account.client("cloudformation"), list[int]()
    formation.create_stack(StackName=STACK, TemplateBody=json.dumps(TEMPLATE))
    waits = iter([True])

    def wait_for_a_late_machine(parsed, **_):
        for stack in parsed.get("Stacks", ()):
            if stack["StackStatus"] == "DELETE_COMPLETE" and next(waits, False):
                stack["StackStatus"] = "DELETE_IN_PROGRESS"

    formation.meta.events.register("after-call.*.DescribeStacks", wait_for_a_late_machine)
    remove_stack(formation, STACK, lambda _: None, release=lambda: releases.append(1))
    assert len(releases) == 2
