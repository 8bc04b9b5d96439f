"""While a deployment waits for a stack, it shows the operator the problems that AWS reports."""

from datetime import UTC, datetime, timedelta

import pytest
from botocore.exceptions import ClientError

from regrow.aws.reports import Reports
from regrow.aws.stack import ensure_stack
from regrow.basics.errors import DeploymentError

NAME = "regrow-mine-workers-worker"
GROUP = "regrow-mine-worker"
BEGAN = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
STACK = {"StackName": NAME, "StackId": f"arn:{NAME}", "CreationTime": BEGAN}
QUOTA = "You have requested more vCPU capacity than your current vCPU limit of 1 allows"


def event(resource, status, reason=None, type_="AWS::AutoScaling::AutoScalingGroup"):
    return {
        "LogicalResourceId": resource,
        "ResourceType": type_,
        "ResourceStatus": status,
        **({"ResourceStatusReason": reason} if reason else {}),
    }


def activity(status, message="", *, minutes=1, does="Launching a new EC2 instance"):
    at = BEGAN + timedelta(minutes=minutes)
    return {"StatusCode": status, "StatusMessage": message, "StartTime": at, "Description": does}


class Account:
    """An account in which a stack with one group is being created."""

    def __init__(self, activities=(), events=(), ends_as="CREATE_IN_PROGRESS"):
        self.activities, self.events, self.ends_as = list(activities), list(events), ends_as
        self.created = False

    def create_stack(self, **_):
        self.created = True

    def describe_stacks(self, **_):
        return {"Stacks": [STACK | {"StackStatus": self.ends_as}] if self.created else []}

    def describe_stack_events(self, **_):
        began = event(NAME, "CREATE_IN_PROGRESS", type_="AWS::CloudFormation::Stack")
        return {"StackEvents": [*self.events, began]}

    def describe_stack_resources(self, **_):
        group = {"ResourceType": "AWS::AutoScaling::AutoScalingGroup", "PhysicalResourceId": GROUP}
        role = {"ResourceType": "AWS::IAM::Role", "PhysicalResourceId": "regrow-mine-worker"}
        return {"StackResources": [role, group]}

    def get_paginator(self, operation):
        assert operation == "describe_scaling_activities"
        return self

    def paginate(self, AutoScalingGroupName):  # noqa: N803
        """A page may be empty although others follow."""
        assert AutoScalingGroupName == GROUP
        return [{"Activities": []}, *({"Activities": [one]} for one in self.activities)]


def said_of(account):
    said = list[str]()
    reports = Reports(account, account, said.append)
    reports.say_new(STACK)
    reports.say_new(STACK)
    return said


def test_a_group_that_gets_no_machine_is_reported_once_with_the_newest_reason():
    account = Account(
        [activity("InProgress"), activity("Failed", QUOTA), activity("Failed", "older")]
    )
    assert said_of(account) == [f"{GROUP} cannot launch instances: {QUOTA}"]


@pytest.mark.parametrize(
    ("activities", "is_reported"),
    [
        ([activity("Cancelled", QUOTA)], True),
        ([activity("InProgress", minutes=-1), activity("Failed", QUOTA)], True),
        ([activity("Successful", does="Terminating"), activity("Failed", QUOTA)], True),
        ([activity("Successful"), activity("Failed", QUOTA)], False),
        ([activity("Failed", QUOTA, does="Terminating")], False),
    ],
)
def test_the_newest_finished_launch_decides(activities, is_reported):
    expected = [f"{GROUP} cannot launch instances: {QUOTA}"] if is_reported else []
    assert said_of(Account(activities)) == expected


def test_a_failure_from_before_this_change_is_not_reported():
    assert said_of(Account([activity("Failed", QUOTA, minutes=-1)])) == []


def test_resources_that_failed_are_reported_in_the_order_in_which_they_failed():
    events = [
        event("Profile", "CREATE_FAILED", "cancelled"),
        event("Role", "CREATE_FAILED", "name is taken"),
    ]
    assert [text.partition(" ")[0] for text in said_of(Account(events=events))] == [
        "Role",
        "Profile",
    ]


def test_a_deployment_that_may_not_read_scaling_activities_continues_and_reports_it_once():
    class Denied(Account):
        def paginate(self, AutoScalingGroupName):  # noqa: N803
            raise ClientError(
                {"Error": {"Code": "AccessDenied", "Message": GROUP}}, "DescribeScalingActivities"
            )

    (said,) = said_of(Denied())
    assert said.startswith(f"cannot read what stack {NAME} waits for: ")
    assert "AccessDenied" in said


def test_a_failed_stack_is_reported_with_the_reason_from_its_auto_scaling_group():
    said = list[str]()
    stabilize = event("Group", "CREATE_FAILED", "Group did not stabilize")
    account = Account([activity("Failed", QUOTA)], [stabilize], ends_as="ROLLBACK_COMPLETE")
    with pytest.raises(DeploymentError, match="Group did not stabilize"):
        ensure_stack(account, NAME, "{}", {}, said.append, autoscaling=account)
    assert said[-1] == f"{GROUP} cannot launch instances: {QUOTA}"
