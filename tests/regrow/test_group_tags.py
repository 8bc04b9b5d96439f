"""Regrow's tags are on the right groups, machines and load balancers, and nowhere else."""

from __future__ import annotations

import boto3
import pytest
from botocore.stub import Stubber
from moto import mock_aws

from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.resources import CLUSTER_TAG, JOINS_TAG
from functions.domain.policy.repair_policy import RepairPolicy, Symptom, repair_policy_of
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from regrow.basics.changes import Plan
from regrow.existing.group_tags import (
    hook_deletions,
    missing_tags,
    read_again,
    remove_tags,
    set_tags,
    tag_load_balancers,
    untag_load_balancers,
)
from regrow.installation import Account
from tests.model.builders import group


def test_a_new_group_gets_all_tags():
    assert missing_tags(group(tags={}), "prod") == tags_of("prod")


def test_another_installation_keeps_a_group_joining_through_regrow():
    installed = group(tags={CLUSTER_TAG: "prod", JOINS_TAG: "by-regrow"})
    assert JOINS_TAG not in missing_tags(installed, "prod")


@pytest.fixture
def stale(monkeypatch):
    """Provide a description of a group from before it launched its first machine."""
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    with mock_aws():
        template = {"ImageId": "ami-0123456789abcdef0", "InstanceType": "t3.medium"}
        client("ec2").create_launch_template(LaunchTemplateName="web", LaunchTemplateData=template)
        client("autoscaling").create_auto_scaling_group(
            AutoScalingGroupName="web",
            MinSize=0,
            MaxSize=9,
            DesiredCapacity=1,
            AvailabilityZones=["us-east-1a"],
            LaunchTemplate={"LaunchTemplateName": "web", "Version": "$Latest"},
        )
        yield group(name="web")


def client(service):
    return boto3.client(service, "us-east-1")


def launches_another_before(call):
    """Return a client that makes the group launch another machine just before this call."""
    autoscaling = client("autoscaling")

    def launch(**_):
        client("autoscaling").set_desired_capacity(AutoScalingGroupName="web", DesiredCapacity=2)

    autoscaling.meta.events.register(f"before-call.auto-scaling.{call}", launch)
    return autoscaling


def tags_of_machines():
    reservations = client("ec2").describe_instances()["Reservations"]
    instances = [instance for found in reservations for instance in found["Instances"]]
    return [
        {tag["Key"] for tag in instance["Tags"] if tag["Key"].startswith("regrow:")}
        for instance in instances
    ]


def test_a_machine_that_is_launched_during_tagging_gets_the_tags_too(stale):
    autoscaling = launches_another_before("CreateOrUpdateTags")
    present = set_tags(stale, {CLUSTER_TAG: "prod"}, client("ec2"), autoscaling)
    assert tags_of_machines() == [{CLUSTER_TAG}, {CLUSTER_TAG}]
    assert len(present.members) == 2


def test_a_machine_that_is_launched_during_the_removal_loses_the_tags_too(stale):
    set_tags(stale, {CLUSTER_TAG: "prod"}, client("ec2"), client("autoscaling"))
    remove_tags(stale, client("ec2"), launches_another_before("DeleteTags"))
    assert tags_of_machines() == [set(), set()]


class Stubbed(Account):
    """An account whose clients accept only the calls that a test expects."""

    def __init__(self):
        self.clients = {service: client(service) for service in ("elb", "elbv2")}
        self.expected = {service: Stubber(made) for service, made in self.clients.items()}
        for stubber in self.expected.values():
            stubber.activate()

    def client(self, service, *, attempts=2):
        return self.clients[service]


def test_classic_load_balancers_are_tagged_one_by_one_because_aws_accepts_only_one():
    account = Stubbed()
    elb = account.expected["elb"]
    for name in ("a", "b"):
        tags = [{"Key": CLUSTER_TAG, "Value": "drill"}]
        elb.add_response("add_tags", {}, {"LoadBalancerNames": [name], "Tags": tags})
    for name in ("a", "b"):
        tags = [{"Key": CLUSTER_TAG}]
        elb.add_response("remove_tags", {}, {"LoadBalancerNames": [name], "Tags": tags})
    balanced = group(target_groups=(), classic_load_balancers=("a", "b"))
    tag_load_balancers(balanced, account)
    untag_load_balancers(balanced, account)
    elb.assert_no_pending_responses()


def test_a_deleted_load_balancer_does_not_stop_the_removal():
    account = Stubbed()
    account.expected["elbv2"].add_client_error("remove_tags", "TargetGroupNotFound")
    account.expected["elb"].add_client_error("remove_tags", "LoadBalancerNotFound")
    account.expected["elb"].add_response("remove_tags", {})
    untag_load_balancers(group(classic_load_balancers=("gone", "b")), account)
    account.expected["elb"].assert_no_pending_responses()


def test_the_tag_about_held_launches_goes_with_the_hooks(stale):
    tags = tags_of("prod") | tags_to_heal(repair=False, hold_launches=True)
    held = set_tags(
        group(name=stale.name, cluster="prod"), tags, client("ec2"), client("autoscaling")
    )
    assert HOLD_LAUNCHES_TAG in held.tags
    Plan(list(hook_deletions(held, Account("us-east-1")))).carry_out(print)
    assert read_again(held, client("autoscaling")).tags.keys() == tags.keys() - {HOLD_LAUNCHES_TAG}


def test_only_heal_with_repair_replaces_dead_hosts_at_once(stale):
    ec2, autoscaling = client("ec2"), client("autoscaling")
    present = group(name=stale.name, cluster="prod")
    allowed = []
    for repair in (True, False, True):
        present = set_tags(present, tags_to_heal(repair=repair), ec2, autoscaling)
        policy = repair_policy_of(present, RepairPolicy())
        allowed.append(policy.fast_replace and policy.replaces(Symptom.IMPAIRED))
    assert allowed == [True, False, True]

    remove_tags(present, ec2, autoscaling)

    assert read_again(present, autoscaling).tags == {}
