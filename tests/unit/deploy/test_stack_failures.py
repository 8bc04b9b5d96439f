"""Tests of the message about a stack that CloudFormation could not create or update."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from regrow.aws.stack import ensure_stack, first_failure
from regrow.basics.errors import DeploymentError


def test_the_failure_that_caused_the_others_is_reported() -> None:
    class Account:
        """An account whose stack failed. Like CloudFormation, it lists the newest event first."""

        def describe_stack_events(self, **_: str) -> dict[str, Any]:
            cancelled = {
                "ResourceStatusReason": "Resource creation cancelled",
                "ResourceStatus": "CREATE_FAILED",
            }
            cause = {
                "ResourceStatusReason": "Queue name is taken",
                "ResourceStatus": "CREATE_FAILED",
            }
            return {
                "StackEvents": [
                    {
                        "LogicalResourceId": "Table",
                        "ResourceType": "AWS::DynamoDB::Table",
                        **cancelled,
                    },
                    {"LogicalResourceId": "PassQueue", "ResourceType": "AWS::SQS::Queue", **cause},
                    {
                        "ResourceType": "AWS::CloudFormation::Stack",
                        "ResourceStatus": "UPDATE_IN_PROGRESS",
                    },
                    {
                        "LogicalResourceId": "Table",
                        "ResourceType": "AWS::DynamoDB::Table",
                        **cancelled,
                    },
                ]
            }

    assert first_failure(Account(), "any") == "PassQueue (AWS::SQS::Queue): Queue name is taken"


STACK = {"ResourceType": "AWS::CloudFormation::Stack", "LogicalResourceId": "regrow-mine-cluster"}
GROUP = {"ResourceType": "AWS::AutoScaling::AutoScalingGroup", "LogicalResourceId": "Group"}
EXPORTED = "Export regrow-mine-api-endpoint cannot be updated as it is in use"


class RolledBack:
    """A stack whose update was refused as a whole, and whose rollback then failed at a group."""

    def describe_stack_events(self, **_: str) -> dict[str, Any]:
        events = [
            GROUP
            | {"ResourceStatus": "UPDATE_FAILED", "ResourceStatusReason": "its image is gone"},
            STACK
            | {"ResourceStatus": "UPDATE_ROLLBACK_IN_PROGRESS", "ResourceStatusReason": EXPORTED},
            STACK
            | {"ResourceStatus": "UPDATE_IN_PROGRESS", "ResourceStatusReason": "User Initiated"},
        ]
        return {"StackEvents": events}

    meta = SimpleNamespace(region_name="eu-west-1")

    def describe_stacks(self, **_: str) -> dict[str, Any]:
        return {
            "Stacks": [
                {"StackName": "regrow-mine-cluster", "StackStatus": "UPDATE_ROLLBACK_FAILED"}
            ]
        }


def test_a_stuck_stack_is_reported_with_its_cause_and_the_way_out() -> None:
    said = (
        r"Group .*: its image is gone\. Correct that, then run: aws cloudformation "
        r"continue-update-rollback --stack-name regrow-mine-cluster --region eu-west-1$"
    )
    with pytest.raises(DeploymentError, match=said):
        ensure_stack(RolledBack(), "regrow-mine-cluster", "{}", {}, print)


def test_the_reason_for_a_refused_update_is_read_from_the_stack_itself() -> None:
    class Refused(RolledBack):
        def describe_stack_events(self, **_: str) -> dict[str, Any]:
            return {"StackEvents": super().describe_stack_events()["StackEvents"][1:]}

    assert EXPORTED in first_failure(Refused(), "any")
