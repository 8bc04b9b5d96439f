"""A lifecycle hook holds an instance until a caller completes the hook or it times out."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest
from botocore.exceptions import ClientError

from tests.lab.cloud.machines.fleet import Fleet
from tests.lab.cloud.machines.rig import Aws, eventually, never

LAUNCH, TERMINATE = (
    "EC2 Instance-launch Lifecycle Action",
    "EC2 Instance-terminate Lifecycle Action",
)


def specification(transition: str, timeout_s: int = 3600, **options: Any) -> dict[str, Any]:
    word = transition.lower()
    return {
        "LifecycleHookName": f"on-{word}",
        "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
        "HeartbeatTimeout": timeout_s,
        **options,
    }


def leaving(aws: Aws, timeout_s: int = 3600, **options: Any) -> tuple[Fleet, str]:
    """Create a group with one instance and a terminate hook, and return both group and instance.

    The instance has just been terminated through EC2, bypassing the group.
    """
    fleet = Fleet.of(
        aws,
        size=1,
        LifecycleHookSpecificationList=[specification("TERMINATING", timeout_s, **options)],
    )
    killed = fleet.wait_in_service(1)[0]["InstanceId"]
    aws.client("ec2").terminate_instances(InstanceIds=[killed], SkipOsShutdown=True)
    return fleet, killed


def arriving(aws: Aws, timeout_s: int = 3600, **options: Any) -> tuple[Fleet, str]:
    """Create a group with a launch hook, and return it with its one waiting instance."""
    fleet = Fleet.of(
        aws,
        size=1,
        LifecycleHookSpecificationList=[specification("LAUNCHING", timeout_s, **options)],
    )
    # Take the ID from the recorded event, because a short wait may end before the test sees it.
    return fleet, eventually(lambda: aws.events_of(LAUNCH))[0]["detail"]["EC2InstanceId"]


def test_a_dead_machine_waits_for_its_hook_while_its_replacement_is_launched(aws: Aws) -> None:
    fleet, killed = leaving(aws)
    eventually(lambda: fleet.state(killed) == "Terminating:Wait")
    eventually(lambda: len(fleet.ids()) == 2)
    assert aws.state(killed) == "terminated"
    fleet.complete("on-terminating", InstanceId=killed)
    eventually(lambda: killed not in fleet.ids())
    fleet.wait_in_service(1)


def test_a_running_machine_continues_until_its_terminate_hook_is_completed(aws: Aws) -> None:
    fleet = Fleet.of(aws, size=1, LifecycleHookSpecificationList=[specification("TERMINATING")])
    instance_id = fleet.wait_in_service(1)[0]["InstanceId"]
    fleet.scale(0)
    eventually(lambda: fleet.state(instance_id) == "Terminating:Wait")
    never(lambda: aws.state(instance_id) != "running")
    fleet.complete("on-terminating", InstanceId=instance_id)
    eventually(lambda: aws.state(instance_id) == "terminated")


@pytest.mark.parametrize("decrement", [True, False])
def test_a_machine_that_is_terminated_by_its_group_waits_for_its_hook(
    aws: Aws, decrement: bool
) -> None:
    fleet = Fleet.of(aws, size=1, LifecycleHookSpecificationList=[specification("TERMINATING")])
    instance_id = fleet.wait_in_service(1)[0]["InstanceId"]
    fleet.api.terminate_instance_in_auto_scaling_group(
        InstanceId=instance_id, ShouldDecrementDesiredCapacity=decrement
    )
    eventually(lambda: fleet.state(instance_id) == "Terminating:Wait")
    never(lambda: aws.state(instance_id) != "running")
    fleet.complete("on-terminating", InstanceId=instance_id)
    eventually(lambda: aws.state(instance_id) == "terminated")
    eventually(
        lambda: instance_id not in fleet.ids() and len(fleet.ids()) == (0 if decrement else 1)
    )


def test_the_event_of_a_terminate_hook_has_the_documented_form(aws: Aws) -> None:
    fleet, killed = leaving(aws, NotificationMetadata="more")
    event = eventually(lambda: aws.events_of(TERMINATE, killed))[0]
    token = event["detail"].pop("LifecycleActionToken")
    assert event["source"] == "aws.autoscaling"
    assert event["resources"] == [fleet.group()["AutoScalingGroupARN"]]
    assert event["detail"] == {
        "AutoScalingGroupName": fleet.name,
        "LifecycleHookName": "on-terminating",
        "EC2InstanceId": killed,
        "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
        "NotificationMetadata": "more",
        "Origin": "AutoScalingGroup",
        "Destination": "EC2",
    }
    fleet.complete("on-terminating", LifecycleActionToken=token)
    eventually(lambda: killed not in fleet.ids())


def test_a_hook_that_is_created_with_the_group_applies_to_the_very_first_machine(aws: Aws) -> None:
    fleet, waiting = arriving(aws)
    event = eventually(lambda: aws.events_of(LAUNCH, waiting))[0]
    assert (event["detail"]["Origin"], event["detail"]["Destination"]) == (
        "EC2",
        "AutoScalingGroup",
    )
    assert "NotificationMetadata" not in event["detail"]
    never(lambda: aws.events_of("EC2 Instance Launch Successful"))
    fleet.complete("on-launching", InstanceId=waiting)
    assert fleet.wait_in_service(1)[0]["InstanceId"] == waiting


def test_a_launch_hook_can_be_completed_with_its_token(aws: Aws) -> None:
    fleet, waiting = arriving(aws)
    token = eventually(lambda: aws.events_of(LAUNCH, waiting))[0]["detail"]["LifecycleActionToken"]
    fleet.complete("on-launching", LifecycleActionToken=token)
    assert fleet.wait_in_service(1)[0]["InstanceId"] == waiting


def test_abandoning_a_launch_terminates_and_replaces(aws: Aws) -> None:
    fleet, waiting = arriving(aws)
    fleet.complete("on-launching", "ABANDON", InstanceId=waiting)
    eventually(lambda: aws.state(waiting) == "terminated")
    eventually(lambda: aws.events_of("EC2 Instance Launch Unsuccessful", waiting))
    assert eventually(lambda: fleet.ids() - {waiting})


def test_an_expired_launch_hook_continues_if_that_is_the_default(aws: Aws) -> None:
    fleet, waiting = arriving(aws, timeout_s=30, DefaultResult="CONTINUE")
    assert fleet.wait_in_service(1)[0]["InstanceId"] == waiting


def test_an_expired_launch_hook_abandons_and_replaces_if_that_is_the_default(
    aws: Aws,
) -> None:
    fleet, waiting = arriving(aws, timeout_s=30, DefaultResult="ABANDON")
    eventually(lambda: aws.state(waiting) == "terminated")
    assert eventually(lambda: fleet.ids() - {waiting})


def test_an_abandoned_launch_also_waits_for_the_terminate_hook(aws: Aws) -> None:
    hooks = [specification("LAUNCHING"), specification("TERMINATING")]
    fleet = Fleet.of(aws, size=1, LifecycleHookSpecificationList=hooks)
    abandoned = fleet.wait_state("Pending:Wait")
    fleet.complete("on-launching", "ABANDON", InstanceId=abandoned)
    eventually(lambda: fleet.state(abandoned) == "Terminating:Wait")
    eventually(lambda: aws.events_of(TERMINATE, abandoned))
    # The group launches the replacement without waiting for the abandoned instance.
    eventually(lambda: fleet.ids() - {abandoned})
    never(lambda: aws.state(abandoned) != "running")
    fleet.complete("on-terminating", InstanceId=abandoned)
    eventually(lambda: aws.state(abandoned) == "terminated")


def test_a_machine_that_dies_during_its_launch_is_replaced(aws: Aws) -> None:
    fleet, waiting = arriving(aws)
    aws.client("ec2").terminate_instances(InstanceIds=[waiting], SkipOsShutdown=True)
    assert eventually(lambda: fleet.ids() - {waiting})
    eventually(lambda: waiting not in fleet.ids())


def test_an_expired_terminate_hook_continues(aws: Aws) -> None:
    fleet, killed = leaving(aws, timeout_s=30)
    eventually(lambda: aws.events_of(TERMINATE, killed))
    eventually(lambda: killed not in fleet.ids())


@pytest.mark.parametrize(
    ("held", "hook", "state"),
    [(leaving, "on-terminating", "Terminating:Wait"), (arriving, "on-launching", "Pending:Wait")],
)
def test_a_heartbeat_restarts_the_timeout(
    aws: Aws, held: Callable[..., tuple[Fleet, str]], hook: str, state: str
) -> None:
    # With the delays of these tests, this timeout lasts 4 s.
    fleet, machine = held(aws, timeout_s=200)
    eventually(lambda: fleet.state(machine) == state)
    seen_s = time.monotonic()

    def outlasts_its_timeout() -> bool:
        """Send a heartbeat, which AWS refuses if the instance has stopped waiting."""
        fleet.api.record_lifecycle_action_heartbeat(
            AutoScalingGroupName=fleet.name, LifecycleHookName=hook, InstanceId=machine
        )
        return time.monotonic() - seen_s > 4

    eventually(outlasts_its_timeout)
    assert fleet.state(machine) == state
    eventually(lambda: fleet.state(machine) != state)


def test_two_hooks_must_both_be_completed(aws: Aws) -> None:
    fleet, killed = leaving(aws)
    eventually(lambda: fleet.state(killed) == "Terminating:Wait")
    fleet.put_hook("second", "TERMINATING")
    fleet.complete("on-terminating", InstanceId=killed)
    eventually(lambda: killed not in fleet.ids())
    fleet.scale(0)
    again = fleet.wait_state("Terminating:Wait")
    fleet.complete("second", InstanceId=again)
    never(lambda: fleet.state(again) != "Terminating:Wait")
    fleet.complete("on-terminating", InstanceId=again)
    eventually(lambda: again not in fleet.ids())


def test_completing_a_hook_that_does_not_wait_causes_the_same_error_as_in_aws(aws: Aws) -> None:
    fleet, killed = leaving(aws)
    eventually(lambda: fleet.state(killed) == "Terminating:Wait")
    fleet.complete("on-terminating", InstanceId=killed)
    with pytest.raises(ClientError) as refused:
        fleet.complete("on-terminating", InstanceId=killed)
    assert refused.value.response["Error"] == {
        "Type": "Sender",
        "Code": "ValidationError",
        "Message": f"No active Lifecycle Action found with instance ID {killed}",
    }
    token = "00000000-0000-0000-0000-000000000000"
    with pytest.raises(ClientError, match=f"No active Lifecycle Action found with token {token}"):
        fleet.complete("on-terminating", LifecycleActionToken=token)
    with pytest.raises(ClientError, match="No Lifecycle Hook found"):
        fleet.complete("no-such-hook", InstanceId=killed)


def test_deleting_a_hook_releases_waiting_machines(aws: Aws) -> None:
    fleet, killed = leaving(aws)
    eventually(lambda: fleet.state(killed) == "Terminating:Wait")
    fleet.api.delete_lifecycle_hook(
        AutoScalingGroupName=fleet.name, LifecycleHookName="on-terminating"
    )
    eventually(lambda: killed not in fleet.ids())


def test_hooks_are_described_as_they_were_put(aws: Aws) -> None:
    fleet = Fleet.of(aws, size=0)
    fleet.put_hook(
        "mine", "TERMINATING", 600, DefaultResult="CONTINUE", NotificationMetadata="more"
    )
    fleet.put_hook("mine", "TERMINATING", 300)
    described = fleet.api.describe_lifecycle_hooks(AutoScalingGroupName=fleet.name)[
        "LifecycleHooks"
    ]
    assert described == [
        {
            "LifecycleHookName": "mine",
            "AutoScalingGroupName": fleet.name,
            "LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
            "HeartbeatTimeout": 300,
            "GlobalTimeout": 30_000,
            "DefaultResult": "CONTINUE",
            "NotificationMetadata": "more",
        }
    ]


def test_an_invalid_hook_prevents_the_creation_of_its_group(aws: Aws) -> None:
    with pytest.raises(ClientError, match="HeartbeatTimeout"):
        Fleet.of(aws, size=1, LifecycleHookSpecificationList=[specification("LAUNCHING", 5)])
    assert not aws.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]


def test_deleting_a_group_by_force_ignores_its_hooks(aws: Aws) -> None:
    fleet = Fleet.of(aws, size=1, LifecycleHookSpecificationList=[specification("TERMINATING")])
    fleet.wait_in_service(1)
    fleet.api.delete_auto_scaling_group(AutoScalingGroupName=fleet.name, ForceDelete=True)
    eventually(lambda: not aws.machines.running())
    assert not aws.events_of(TERMINATE)
