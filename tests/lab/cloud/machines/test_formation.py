"""Stacks create groups that launch machines, and update these groups in place."""

from __future__ import annotations

import json

from tests.lab.cloud.machines.fleet import Fleet
from tests.lab.cloud.machines.rig import Aws, eventually
from tests.lab.cloud.machines.stacks import template


def make(aws: Aws) -> Fleet:
    """Create a stack, and return its group once both machines are in service."""
    aws.client("cloudformation").create_stack(StackName="s", TemplateBody=template(aws))
    fleet = Fleet("workers", aws.client("autoscaling"))
    eventually(lambda: [each["LifecycleState"] for each in fleet.members()] == ["Pending:Wait"] * 2)
    for instance_id in fleet.ids():
        fleet.complete("join", InstanceId=instance_id)
    fleet.wait_in_service(2)
    return fleet


def hooks(fleet: Fleet) -> dict[str, int]:
    described = fleet.api.describe_lifecycle_hooks(AutoScalingGroupName=fleet.name)[
        "LifecycleHooks"
    ]
    return {hook["LifecycleHookName"]: hook["HeartbeatTimeout"] for hook in described}


def test_a_stack_launches_machines_and_creates_their_lifecycle_hooks(aws: Aws) -> None:
    fleet = make(aws)
    assert fleet.ids() == aws.machines.running()
    assert hooks(fleet) == {"join": 3600, "leave": 3600}


def test_a_stack_update_changes_the_group_and_keeps_its_machines(aws: Aws) -> None:
    fleet = make(aws)
    before = fleet.ids()
    body = template(aws, size=3, instance_type="t3.large", timeout_s=300)
    aws.client("cloudformation").update_stack(StackName="s", TemplateBody=body)
    new = fleet.wait_state("Pending:Wait")
    assert fleet.ids() == before | {new}
    assert aws.instance(new)["InstanceType"] == "t3.large"
    assert hooks(fleet) == {"join": 3600, "leave": 300}


def test_a_group_follows_its_launch_template_even_if_its_own_properties_are_unchanged(
    aws: Aws,
) -> None:
    fleet = make(aws)
    aws.client("cloudformation").update_stack(
        StackName="s", TemplateBody=template(aws, instance_type="t3.large")
    )
    assert fleet.group()["LaunchTemplate"]["Version"] == "2"


def test_a_stack_update_keeps_tags_that_others_have_added(aws: Aws) -> None:
    fleet = make(aws)
    tag = {
        "ResourceId": fleet.name,
        "ResourceType": "auto-scaling-group",
        "Key": "ours",
        "Value": "kept",
    }
    fleet.api.create_or_update_tags(Tags=[{**tag, "PropagateAtLaunch": False}])
    aws.client("cloudformation").update_stack(StackName="s", TemplateBody=template(aws, size=1))
    tags = {each["Key"]: each["Value"] for each in fleet.group()["Tags"]}
    assert {"ours": "kept", "regrow:role": "worker"}.items() <= tags.items()


def test_a_hook_that_is_removed_from_the_stack_is_removed_from_the_group(aws: Aws) -> None:
    fleet = make(aws)
    aws.client("cloudformation").update_stack(StackName="s", TemplateBody=template(aws, hook=False))
    assert hooks(fleet) == {"join": 3600}


def test_a_stack_notifies_its_topics_about_launches_and_terminations(aws: Aws) -> None:
    topic = aws.client("sns").create_topic(Name="news")["TopicArn"]
    body = json.loads(template(aws, size=0))
    kinds = ["autoscaling:EC2_INSTANCE_LAUNCH", "autoscaling:EC2_INSTANCE_TERMINATE"]
    told = {"TopicARN": topic, "NotificationTypes": kinds}
    body["Resources"]["Group"]["Properties"]["NotificationConfigurations"] = [told]
    aws.client("cloudformation").create_stack(StackName="s", TemplateBody=json.dumps(body))
    listed = aws.client("autoscaling").describe_notification_configurations()[
        "NotificationConfigurations"
    ]
    assert [(each["TopicARN"], each["NotificationType"]) for each in listed] == [
        (topic, kind) for kind in kinds
    ]


def test_deleting_the_stack_ends_its_machines(aws: Aws) -> None:
    fleet = make(aws)
    aws.client("cloudformation").delete_stack(StackName="s")
    assert not aws.machines.running()
    assert not fleet.api.describe_auto_scaling_groups()["AutoScalingGroups"]
