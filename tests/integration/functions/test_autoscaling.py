"""The Auto Scaling client returns this cluster's groups, and never foreign or unmanaged groups."""

from __future__ import annotations

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.resources import (
    PAUSE_TAG,
    SUSPENDED_BECAUSE_TAG,
    SUSPENDED_UNTIL_TAG,
    InstanceId,
    Role,
    Transition,
)
from tests.integration.functions.surroundings import Clients, a_group
from tests.model.builders import CLUSTER, NOW, WORKERS


def test_a_group_is_shown_with_its_size_members_role_and_target_groups(clients: Clients) -> None:
    vpc = clients("ec2").describe_vpcs()["Vpcs"][0]["VpcId"]
    made = clients("elbv2").create_target_group(Name="web", Protocol="TCP", Port=80, VpcId=vpc)
    target_group = made["TargetGroups"][0]["TargetGroupArn"]
    instances = a_group(clients, TargetGroupARNs=[target_group])
    (seen,) = AutoScalingClient(clients("autoscaling")).groups(CLUSTER)
    assert (seen.name, seen.cluster, seen.role, seen.desired) == (WORKERS, CLUSTER, Role.WORKER, 2)
    assert seen.target_groups == (target_group,)
    assert [(one.id, one.in_service) for one in seen.members] == [(one, True) for one in instances]


def test_groups_of_another_cluster_are_not_seen(clients: Clients) -> None:
    a_group(clients, name="other-worker", cluster="other")
    assert AutoScalingClient(clients("autoscaling")).groups(CLUSTER) == ()


def test_all_pages_of_groups_are_read(clients: Clients) -> None:
    for number in range(101):
        a_group(clients, name=f"group-{number:03}", size=0)
    assert len(AutoScalingClient(clients("autoscaling")).groups(CLUSTER)) == 101


def test_a_hook_is_not_completed_for_an_instance_that_does_not_wait(clients: Clients) -> None:
    one = InstanceId(a_group(clients)[0])
    edge = AutoScalingClient(clients("autoscaling"))
    edge.complete_hooks(one, WORKERS, Transition.TERMINATING)
    edge.complete_hooks(InstanceId("i-0123456789abcdef0"), WORKERS, Transition.TERMINATING)
    (group,) = edge.groups(CLUSTER)
    assert [member.in_service for member in group.members] == [True, True]


def test_a_suspended_group_has_an_end_time_and_resumes_without_leftover_tags(
    clients: Clients,
) -> None:
    a_group(clients)
    edge = AutoScalingClient(clients("autoscaling"))
    edge.suspend_launch(
        WORKERS, "3 launches in a row: it has no token, 0:08:00 after its launch (é!)", until=NOW
    )
    (group,) = edge.groups(CLUSTER)
    assert (group.suspended_processes, group.launch_suspended_until) == (frozenset({"Launch"}), NOW)
    tags = clients("autoscaling").describe_tags()["Tags"]
    (why,) = [tag["Value"] for tag in tags if tag["Key"] == SUSPENDED_BECAUSE_TAG]
    assert why == "3 launches in a row: it has no token  0:08:00 after its launch     "
    edge.resume_launch(WORKERS)
    (group,) = edge.groups(CLUSTER)
    assert (group.suspended_processes, group.launch_suspended_until, group.role) == (
        frozenset(),
        None,
        Role.WORKER,
    )


@pytest.mark.parametrize("text", ["", "tomorrow", "2026-11-21"])
def test_an_unreadable_end_time_of_a_suspension_is_ignored(clients: Clients, text: str) -> None:
    a_group(clients)
    tag = {"ResourceId": WORKERS, "ResourceType": "auto-scaling-group", "PropagateAtLaunch": False}
    clients("autoscaling").create_or_update_tags(
        Tags=[tag | {"Key": SUSPENDED_UNTIL_TAG, "Value": text}]
    )
    (group,) = AutoScalingClient(clients("autoscaling")).groups(CLUSTER)
    assert group.launch_suspended_until is None


def test_the_pause_tag_of_a_group_is_read_unchanged(clients: Clients) -> None:
    a_group(clients)
    edge = AutoScalingClient(clients("autoscaling"))
    assert [group.tags.get(PAUSE_TAG) for group in edge.groups(CLUSTER)] == [None]
    tag = {"ResourceId": WORKERS, "ResourceType": "auto-scaling-group", "PropagateAtLaunch": False}
    text = "2026-11-21T18:00:00Z the racks are moved"
    clients("autoscaling").create_or_update_tags(Tags=[tag | {"Key": PAUSE_TAG, "Value": text}])
    assert [group.tags.get(PAUSE_TAG) for group in edge.groups(CLUSTER)] == [text]


def test_only_the_hooks_of_regrow_are_read_with_their_settings(clients):
    a_group(clients, name="web")
    for name in ("regrow-terminate", "of-the-user"):
        clients("autoscaling").put_lifecycle_hook(
            AutoScalingGroupName="web",
            LifecycleHookName=name,
            LifecycleTransition=Transition.TERMINATING.value,
            HeartbeatTimeout=45,
            DefaultResult="CONTINUE",
        )
    (hook,) = AutoScalingClient(clients("autoscaling")).own_hooks("web")
    assert (hook.name, hook.heartbeat_timeout_s, hook.abandons) == ("regrow-terminate", 45, False)


def test_hooks_without_regrows_prefix_belong_to_other_tools(clients):
    a_group(clients, name="web")
    for name, transition in (
        ("regrow-terminate", Transition.TERMINATING),
        ("warm-up", Transition.LAUNCHING),
        ("save-logs", Transition.TERMINATING),
    ):
        clients("autoscaling").put_lifecycle_hook(
            AutoScalingGroupName="web", LifecycleHookName=name, LifecycleTransition=transition.value
        )
    found = AutoScalingClient(clients("autoscaling")).other_hooks("web")
    assert {one.name: one.transition for one in found} == {
        "warm-up": Transition.LAUNCHING,
        "save-logs": Transition.TERMINATING,
    }
