"""A group with a retention policy keeps an instance whose terminate hook is abandoned.

The instance stays until it is terminated explicitly, which runs the hook again.
"""

from __future__ import annotations

import json
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.lab.cloud.machines.fleet import RETAIN, Fleet
from tests.lab.cloud.machines.rig import Aws, eventually, never
from tests.lab.cloud.machines.stacks import template

TERMINATE: dict[str, Any] = {"RetentionTriggers": {"TerminateHookAbandon": "terminate"}}


def leaving(
    aws: Aws, policy: dict[str, Any] | None, timeout_s: int = 3600, result: str = "ABANDON"
) -> tuple[Fleet, str]:
    """Return a group and its only instance, which waits in the terminate hook."""
    options: dict[str, Any] = {"InstanceLifecyclePolicy": policy} if policy else {}
    fleet = Fleet.of(aws, 1, **options)
    instance_id = str(fleet.wait_in_service(1)[0]["InstanceId"])
    fleet.put_hook("leave", "TERMINATING", timeout_s, DefaultResult=result)
    fleet.api.set_instance_health(InstanceId=instance_id, HealthStatus="Unhealthy")
    eventually(lambda: fleet.state(instance_id) not in ("InService", "Terminating"))
    return fleet, instance_id


def test_an_abandoned_instance_keeps_running_and_is_replaced(aws: Aws) -> None:
    fleet, instance_id = leaving(aws, RETAIN)
    fleet.complete("leave", "ABANDON", InstanceId=instance_id)
    eventually(lambda: fleet.state(instance_id) == "Terminating:Retained")
    replaced = eventually(
        lambda: [each for each in fleet.members() if each["LifecycleState"] == "InService"]
    )
    assert instance_id not in {each["InstanceId"] for each in replaced}
    assert (len(replaced), fleet.group()["DesiredCapacity"]) == (1, 1)
    never(lambda: aws.state(instance_id) != "running")
    for result in ("ABANDON", "CONTINUE"):
        assert fleet.wait_state("Terminating:Retained") == instance_id
        fleet.api.terminate_instance_in_auto_scaling_group(
            InstanceId=instance_id, ShouldDecrementDesiredCapacity=False
        )
        assert fleet.wait_state("Terminating:Wait") == instance_id
        fleet.complete("leave", result, InstanceId=instance_id)
    eventually(lambda: aws.state(instance_id) == "terminated")
    eventually(lambda: fleet.ids() == {each["InstanceId"] for each in replaced})


def test_an_expired_hook_with_the_default_abandon_retains_the_instance(aws: Aws) -> None:
    fleet, instance_id = leaving(aws, RETAIN, timeout_s=30)
    eventually(lambda: fleet.state(instance_id) == "Terminating:Retained")
    assert aws.state(instance_id) == "running"


@pytest.mark.parametrize("policy", [TERMINATE, None])
def test_without_a_retention_policy_an_abandoned_instance_is_terminated(
    aws: Aws, policy: dict[str, Any] | None
) -> None:
    fleet, instance_id = leaving(aws, policy)
    fleet.complete("leave", "ABANDON", InstanceId=instance_id)
    eventually(lambda: aws.state(instance_id) == "terminated")


def test_an_instance_whose_hook_continues_is_terminated_despite_the_retention_policy(
    aws: Aws,
) -> None:
    fleet, instance_id = leaving(aws, RETAIN)
    fleet.complete("leave", "CONTINUE", InstanceId=instance_id)
    eventually(lambda: aws.state(instance_id) == "terminated")


def test_an_expired_hook_with_the_default_continue_terminates_the_instance(aws: Aws) -> None:
    _, instance_id = leaving(aws, RETAIN, timeout_s=30, result="CONTINUE")
    eventually(lambda: aws.state(instance_id) == "terminated")


def test_a_retained_instance_that_is_terminated_in_ec2_leaves_its_group(aws: Aws) -> None:
    fleet, instance_id = leaving(aws, RETAIN)
    fleet.complete("leave", "ABANDON", InstanceId=instance_id)
    eventually(lambda: fleet.state(instance_id) == "Terminating:Retained")
    aws.client("ec2").terminate_instances(InstanceIds=[instance_id])
    eventually(lambda: instance_id not in fleet.ids())


def test_the_retention_policy_of_a_group_is_described_and_can_be_changed(aws: Aws) -> None:
    fleet = Fleet.of(aws, size=0, InstanceLifecyclePolicy=RETAIN)
    assert fleet.group()["InstanceLifecyclePolicy"] == RETAIN
    fleet.api.update_auto_scaling_group(AutoScalingGroupName=fleet.name, MaxSize=4)
    assert fleet.group()["InstanceLifecyclePolicy"] == RETAIN
    fleet.api.update_auto_scaling_group(
        AutoScalingGroupName=fleet.name, InstanceLifecyclePolicy=TERMINATE
    )
    assert fleet.group()["InstanceLifecyclePolicy"] == TERMINATE
    with pytest.raises(ClientError, match="ValidationError"):
        fleet.api.update_auto_scaling_group(
            AutoScalingGroupName=fleet.name,
            InstanceLifecyclePolicy={"RetentionTriggers": {"TerminateHookAbandon": "perhaps"}},
        )


def test_a_stack_can_set_and_remove_the_retention_policy_of_its_group(aws: Aws) -> None:
    formation, content = aws.client("cloudformation"), json.loads(template(aws, size=0))
    content["Resources"]["Group"]["Properties"]["InstanceLifecyclePolicy"] = RETAIN
    formation.create_stack(StackName="s", TemplateBody=json.dumps(content))
    fleet = Fleet("workers", aws.client("autoscaling"))
    assert fleet.group()["InstanceLifecyclePolicy"] == RETAIN
    formation.update_stack(StackName="s", TemplateBody=template(aws, size=0))
    assert fleet.group().get("InstanceLifecyclePolicy", {}) == {}


@pytest.mark.parametrize("state", ["Terminating:Wait", "Terminating:Retained"])
def test_a_held_instance_stops_and_starts_without_leaving_its_state(aws: Aws, state: str) -> None:
    fleet, instance_id = leaving(aws, RETAIN)
    if state == "Terminating:Retained":
        fleet.complete("leave", "ABANDON", InstanceId=instance_id)
    ec2 = aws.client("ec2")
    ec2.stop_instances(InstanceIds=[instance_id], Force=True, SkipOsShutdown=True)
    eventually(lambda: aws.state(instance_id) == "stopped")
    ec2.start_instances(InstanceIds=[instance_id])
    eventually(lambda: aws.state(instance_id) == "running")
    never(lambda: fleet.state(instance_id) != state)
    assert ("remove", instance_id) not in aws.machines.calls
