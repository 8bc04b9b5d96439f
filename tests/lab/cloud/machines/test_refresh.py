"""An instance refresh replaces a group's machines, as AWS's guide describes."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.lab.cloud.machines.fleet import NEW_IMAGE, Fleet, ended, newest, outdated, states, update
from tests.lab.cloud.machines.rig import QUICK, Aws, eventually, never

LAUNCH_FIRST: dict[str, Any] = {"MinHealthyPercentage": 100, "MaxHealthyPercentage": 100}
SHORT_HOUR = dataclasses.replace(QUICK, hook_second_s=0.0001)


def start(fleet: Fleet, **preferences: Any) -> str:
    answer = fleet.api.start_instance_refresh(
        AutoScalingGroupName=fleet.name, Preferences=preferences
    )
    return str(answer["InstanceRefreshId"])


def cancel(fleet: Fleet, **options: Any) -> None:
    fleet.api.cancel_instance_refresh(AutoScalingGroupName=fleet.name, **options)


def protect(fleet: Fleet, instances: list[str], protection: bool = True) -> None:
    fleet.api.set_instance_protection(
        AutoScalingGroupName=fleet.name, InstanceIds=instances, ProtectedFromScaleIn=protection
    )


def test_a_refresh_launches_first_and_passes_both_hooks(aws: Aws) -> None:
    fleet, old = outdated(aws, 2)
    update(fleet, MaxSize=2)
    fleet.put_hook("join", "LAUNCHING")
    fleet.put_hook("leave", "TERMINATING")
    refresh_id = start(fleet, **LAUNCH_FIRST)
    first = fleet.wait_state("Pending:Wait")
    never(lambda: states(fleet) != ["InService", "InService", "Pending:Wait"])
    assert (newest(fleet)["InstancesToUpdate"], fleet.group()["DesiredCapacity"]) == (2, 2)

    fleet.complete("join", InstanceId=first)
    eventually(lambda: states(fleet)[2:] == ["Pending:Wait", "Terminating:Wait"])
    assert newest(fleet)["PercentageComplete"] == 50
    fleet.complete("join", InstanceId=fleet.wait_state("Pending:Wait"))
    eventually(lambda: states(fleet) == ["InService"] * 2 + ["Terminating:Wait"] * 2)
    never(lambda: newest(fleet)["Status"] != "InProgress")

    for instance_id in old:
        fleet.complete("leave", InstanceId=instance_id)
    assert ended(fleet) == "Successful"
    launched = [(each["LaunchTemplate"]["Version"], each["ImageId"]) for each in fleet.members()]
    assert launched == [("2", NEW_IMAGE)] * 2
    assert sum("to an instance refresh" in each["Cause"] for each in fleet.activities()) == 4
    detail = {"InstanceRefreshId": refresh_id, "AutoScalingGroupName": fleet.name}
    for word in ("Started", "Succeeded"):
        events = aws.events_of(f"EC2 Auto Scaling Instance Refresh {word}")
        assert [event["detail"] for event in events] == [detail]


@pytest.mark.parametrize(
    ("preferences", "in_service", "pending"),
    [
        ({}, 3, 1),
        ({"MinHealthyPercentage": 100}, 3, 1),
        ({"MinHealthyPercentage": 0}, 0, 4),
        ({"MinHealthyPercentage": 100, "MaxHealthyPercentage": 150}, 4, 2),
        ({"MinHealthyPercentage": 60, "MaxHealthyPercentage": 125}, 3, 2),
    ],
)
def test_the_healthy_percentages_set_the_first_batch(
    aws: Aws, preferences: dict[str, int], in_service: int, pending: int
) -> None:
    fleet, _ = outdated(aws, 4)
    fleet.put_hook("join", "LAUNCHING")
    start(fleet, **preferences)
    expected = ["InService"] * in_service + ["Pending:Wait"] * pending
    eventually(lambda: states(fleet) == expected)
    never(lambda: states(fleet) != expected)


def test_only_skip_matching_spares_a_current_machine(aws: Aws) -> None:
    fleet, old = outdated(aws, 1)
    fleet.scale(2)
    (current,) = {each["InstanceId"] for each in fleet.wait_in_service(2)} - set(old)
    start(fleet, **LAUNCH_FIRST, SkipMatching=True)
    assert ended(fleet) == "Successful"
    assert fleet.ids() & {current, *old} == {current}
    start(fleet, **LAUNCH_FIRST)
    assert ended(fleet) == "Successful"
    assert current not in fleet.ids()


def test_an_old_machine_stays_until_its_successor_is_warm(aws: Aws) -> None:
    fleet, (old,) = outdated(aws, 1)
    update(fleet, HealthCheckGracePeriod=3600)
    start(fleet, **LAUNCH_FIRST)
    fleet.wait_in_service(2)
    never(lambda: fleet.state(old) != "InService")
    assert newest(fleet)["Preferences"]["InstanceWarmup"] == 3600
    cancel(fleet)
    assert ended(fleet) == "Cancelled"
    fleet.wait_in_service(1)
    update(fleet, DefaultInstanceWarmup=1)
    start(fleet, **LAUNCH_FIRST)
    assert (ended(fleet), newest(fleet)["Preferences"]["InstanceWarmup"]) == ("Successful", 1)


@pytest.mark.parametrize("delays", [SHORT_HOUR])
@pytest.mark.parametrize(
    ("preference", "choice", "status", "stays"),
    [
        ("ScaleInProtectedInstances", None, "Failed", True),
        ("ScaleInProtectedInstances", "Ignore", "Successful", True),
        ("ScaleInProtectedInstances", "Refresh", "Successful", False),
        ("StandbyInstances", None, "Failed", True),
        ("StandbyInstances", "Ignore", "Successful", True),
        ("StandbyInstances", "Terminate", "Successful", False),
    ],
)
def test_the_preferences_decide_about_protected_and_standby_machines(
    aws: Aws, preference: str, choice: str | None, status: str, stays: bool
) -> None:
    fleet, (special, plain) = outdated(aws, 2)
    if preference == "StandbyInstances":
        fleet.api.enter_standby(
            AutoScalingGroupName=fleet.name,
            InstanceIds=[special],
            ShouldDecrementDesiredCapacity=True,
        )
    else:
        protect(fleet, [special])
    start(fleet, **LAUNCH_FIRST, **({preference: choice} if choice else {}))
    assert ended(fleet) == status
    eventually(lambda: plain not in fleet.ids())
    assert (special in fleet.ids()) == stays


@pytest.mark.parametrize("delays", [SHORT_HOUR])
def test_failed_launches_end_the_refresh_and_cost_no_old_machine(aws: Aws) -> None:
    fleet, old = outdated(aws, 2)
    aws.machines.broken = True
    start(fleet, **LAUNCH_FIRST)
    assert ended(fleet) == "Failed"
    assert "Launching a new EC2 instance" in newest(fleet)["StatusReason"]
    assert {each["InstanceId"] for each in fleet.wait_in_service(2)} == set(old)
    assert len(aws.events_of("EC2 Auto Scaling Instance Refresh Failed")) == 1


@pytest.mark.parametrize(("result", "old_stays"), [("ABANDON", True), ("CONTINUE", False)])
def test_a_cancellation_waits_for_the_launch_and_then_the_group_scales_in(
    aws: Aws, result: str, old_stays: bool
) -> None:
    fleet, (old,) = outdated(aws, 1)
    update(fleet, VPCZoneIdentifier=aws.subnets[0])
    fleet.put_hook("join", "LAUNCHING")
    start(fleet, **LAUNCH_FIRST)
    new = fleet.wait_state("Pending:Wait")
    cancel(fleet)
    never(lambda: newest(fleet)["Status"] != "Cancelling")
    with pytest.raises(ClientError, match="InstanceRefreshInProgress"):
        start(fleet)
    fleet.complete("join", result, InstanceId=new)
    assert ended(fleet) == "Cancelled"
    assert fleet.wait_in_service(1)[0]["InstanceId"] == (old if old_stays else new)
    assert sum("Launching" in each["Description"] for each in fleet.activities()) == 2
    with pytest.raises(ClientError, match="ActiveInstanceRefreshNotFound"):
        cancel(fleet)


def test_a_cancellation_need_not_wait(aws: Aws) -> None:
    fleet, _ = outdated(aws, 1)
    fleet.put_hook("join", "LAUNCHING")
    start(fleet, **LAUNCH_FIRST)
    fleet.wait_state("Pending:Wait")
    cancel(fleet, WaitForTransitioningInstances=False)
    assert newest(fleet)["Status"] == "Cancelled"
    never(lambda: states(fleet) != ["InService", "Pending:Wait"])


def test_a_suspended_refresh_continues_when_it_is_resumed(aws: Aws) -> None:
    fleet, old = outdated(aws, 1)
    processes = {"AutoScalingGroupName": fleet.name, "ScalingProcesses": ["InstanceRefresh"]}
    fleet.api.suspend_processes(**processes)
    start(fleet, **LAUNCH_FIRST)
    never(lambda: fleet.ids() != set(old))
    fleet.api.resume_processes(**processes)
    assert ended(fleet) == "Successful"
    assert fleet.ids().isdisjoint(old)


def test_a_machine_that_dies_during_a_refresh_is_replaced(aws: Aws) -> None:
    fleet, old = outdated(aws, 2)
    fleet.put_hook("join", "LAUNCHING")
    start(fleet, **LAUNCH_FIRST)
    fleet.wait_state("Pending:Wait")
    aws.client("ec2").terminate_instances(InstanceIds=old[:1])
    eventually(lambda: states(fleet) == ["InService", "Pending:Wait", "Pending:Wait"])
    for instance_id in fleet.ids() - set(old):
        fleet.complete("join", InstanceId=instance_id)
    assert ended(fleet) == "Successful"
    assert (len(fleet.ids()), fleet.ids() & set(old)) == (2, set())


def test_bad_preferences_are_refused(aws: Aws) -> None:
    fleet = Fleet.of(aws, 0)
    refused: dict[str, dict[str, Any]] = {
        "needs a MinHealthyPercentage": {"MaxHealthyPercentage": 110},
        "differ by more than 100": {"MinHealthyPercentage": 99, "MaxHealthyPercentage": 200},
        "between 100 and 200": {"MinHealthyPercentage": 100, "MaxHealthyPercentage": 201},
        "one of Terminate, Ignore, Wait": {"StandbyInstances": "Refresh"},
        "does not support BakeTime": {"BakeTime": 60},
    }
    for message, preferences in refused.items():
        with pytest.raises(ClientError, match=message):
            start(fleet, **preferences)
    start(fleet, MinHealthyPercentage=100, MaxHealthyPercentage=200, AutoRollback=False)
    assert ended(fleet) == "Successful"


def test_an_image_from_a_parameter_is_launched_but_rules_out_skip_matching(aws: Aws) -> None:
    aws.client("ssm").put_parameter(Name="/images/worker", Type="String", Value=NEW_IMAGE)
    fleet, _ = outdated(aws, 1, "resolve:ssm:/images/worker")
    with pytest.raises(ClientError, match="Systems Manager parameter"):
        start(fleet, SkipMatching=True)
    start(fleet)
    assert ended(fleet) == "Successful"
    (new,) = fleet.ids()
    instance = aws.instance(new)
    assert instance["ImageId"] == NEW_IMAGE
    assert {"Key": "aws:ec2launchtemplate:version", "Value": "2"} in instance["Tags"]


def test_a_template_shows_the_image_of_its_parameter_only_on_request(aws: Aws) -> None:
    aws.client("ssm").put_parameter(
        Name="/images/worker", Type="String", DataType="aws:ec2:image", Value=NEW_IMAGE
    )
    ec2 = aws.client("ec2")
    alias = "resolve:ssm:/images/worker"
    ec2.create_launch_template(LaunchTemplateName="one", LaunchTemplateData={"ImageId": alias})
    for resolve, image in ((True, NEW_IMAGE), (False, alias)):
        answer = ec2.describe_launch_template_versions(
            LaunchTemplateName="one", ResolveAlias=resolve
        )
        assert answer["LaunchTemplateVersions"][0]["LaunchTemplateData"]["ImageId"] == image


def test_skip_matching_fails_with_attribute_based_selection(aws: Aws) -> None:
    fleet, _ = outdated(aws, 1)
    requirements = {"VCpuCount": {"Min": 2}, "MemoryMiB": {"Min": 4096}}
    template = {
        "LaunchTemplateSpecification": {"LaunchTemplateName": fleet.name, "Version": "2"},
        "Overrides": [{"InstanceRequirements": requirements}],
    }
    update(fleet, MixedInstancesPolicy={"LaunchTemplate": template})
    start(fleet, SkipMatching=True)
    assert ended(fleet) == "Failed"
    start(fleet)
    assert ended(fleet) == "Successful"


def test_a_scale_in_continues_when_the_protection_ends(aws: Aws) -> None:
    fleet, old = outdated(aws, 2)
    fleet.put_hook("leave", "TERMINATING")
    protect(fleet, old)
    fleet.scale(1)
    never(lambda: states(fleet) != ["InService"] * 2)
    protect(fleet, old[1:], False)
    assert fleet.wait_state("Terminating:Wait") == old[1]
    with pytest.raises(ClientError, match="not in InService"):
        protect(fleet, old, False)
    assert fleet.members()[0]["ProtectedFromScaleIn"]
