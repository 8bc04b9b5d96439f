"""The templates of a cluster create groups whose machines start the right role from user data."""

from __future__ import annotations

import base64
from collections import Counter
from typing import Any

import pytest

from lab.cloud.account import add_nat_gateway
from regrow.cluster.create.creating import allow_scaling, make_stacks
from regrow.cluster.create.removing import remove
from regrow.cluster.file.cluster_spec import parse_spec
from tests.integration.deploy.conftest import World
from tests.lab.cloud.machines.rig import eventually

API_ADDRESS = "10.77.1.9"
MASTERS, WORKERS = "regrow-drill-control-plane", "regrow-drill-worker"
IN_A_UNIT_OF_ITS_OWN = (
    "systemd-run --no-block --collect --unit=regrow-boot --property=StandardOutput=journal+console"
)
"""cloud-init waits for its own scripts and may end them. A separate unit runs independently."""


def make(world: World, **changes: Any) -> dict[str, str]:
    """Create the stacks of a small cluster in its own network. Return all their outputs."""
    ec2 = world.site.client("ec2")
    vpc = ec2.create_vpc(CidrBlock="10.77.0.0/16")["Vpc"]["VpcId"]
    zones = {"10.77.1.0/24": "us-east-1a", "10.77.2.0/24": "us-east-1b"}
    subnets = [
        ec2.create_subnet(VpcId=vpc, CidrBlock=network, AvailabilityZone=zone)["Subnet"]["SubnetId"]
        for network, zone in zones.items()
    ]
    add_nat_gateway(ec2, vpc, subnets[0])
    usual = {
        "name": "drill",
        "image": world.site.image(),
        "api_address": API_ADDRESS,
        "workers": {"worker": {}},
    }
    control_planes = {"count": 1, **changes.pop("control_planes", {})}
    described = parse_spec(
        {**usual, "network": {"subnets": subnets}, "control_planes": control_planes, **changes}
    )
    made = make_stacks(described, world.site, lambda _: None)
    allow_scaling(described, world.site, lambda _: None)
    return made


def members(world: World, group: str, *, state: str = "InService") -> list[str]:
    autoscaling = world.site.client("autoscaling")
    (found,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[group])[
        "AutoScalingGroups"
    ]
    return [
        member["InstanceId"] for member in found["Instances"] if member["LifecycleState"] == state
    ]


def launched(world: World, group: str, machines: int = 2) -> list[str]:
    """Wait until this many machines of the group wait in the launch hook. Return their ids."""
    eventually(lambda: len(members(world, group, state="Pending:Wait")) == machines)
    return members(world, group, state="Pending:Wait")


def user_data(world: World, instance_id: str) -> list[str]:
    answer = world.site.client("ec2").describe_instance_attribute(
        InstanceId=instance_id, Attribute="userData"
    )
    return base64.b64decode(answer["UserData"]["Value"]).decode().splitlines()


def instances(world: World, ids: list[str]) -> list[dict[str, Any]]:
    found = world.site.client("ec2").describe_instances(InstanceIds=ids)["Reservations"]
    return [instance for reservation in found for instance in reservation["Instances"]]


def test_machines_start_in_their_role_and_outlive_cloud_inits_limits(world: World) -> None:
    labelled = {"count": 1, "labels": {"pool": "b"}, "taints": ["pool=b:NoSchedule"]}
    outputs = make(world, workers={"worker": {}, "batch": labelled})
    assert outputs["ApiEndpoint"] == f"{API_ADDRESS}:6443"
    (control_plane,) = launched(world, MASTERS, 1)
    workers, (batch,) = launched(world, WORKERS), launched(world, "regrow-drill-batch", 1)
    boot = f"exec {IN_A_UNIT_OF_ITS_OWN} python3 /opt/regrow/node/boot.py --cluster drill"
    assert user_data(world, control_plane) == [
        "#!/bin/sh",
        "set -eu",
        f"{boot} --role control-plane --endpoint {API_ADDRESS}:6443 --target-group "
        f"{outputs['ApiTargetGroupArn']} --group {MASTERS}",
    ]
    worker = f"{boot} --role worker --endpoint {API_ADDRESS}:6443 --group regrow-drill-"
    assert user_data(world, workers[0])[2] == f"{worker}worker"
    assert user_data(world, batch)[2] == f"{worker}batch --labels pool=b --taints pool=b:NoSchedule"
    assert world.machines.running() == {control_plane, *workers, batch}


def test_machines_have_the_tags_of_their_cluster_and_role(world: World) -> None:
    make(world)
    (described,) = instances(world, launched(world, WORKERS)[:1])
    tags = {tag["Key"]: tag["Value"] for tag in described["Tags"]}
    assert (tags["regrow:cluster"], tags["regrow:role"]) == ("drill", "worker")


TYPES = ["m5.large", "m5a.large"]


@pytest.mark.parametrize(
    ("group", "launches"),
    [
        ({}, {("t3.medium", None): 4}),
        ({"on_demand_percent": 0}, {("t3.medium", "spot"): 4}),
        ({"instance_types": TYPES}, {("m5.large", None): 4}),
        (
            {"instance_types": TYPES, "on_demand_percent": 0, "on_demand_base": 1},
            {("m5.large", None): 1, ("m5.large", "spot"): 3},
        ),
        ({"on_demand_percent": 50}, {("t3.medium", None): 2, ("t3.medium", "spot"): 2}),
    ],
)
def test_a_group_of_workers_has_the_requested_share_of_spot_instances(
    world: World, group: dict[str, Any], launches: dict[tuple[str, str | None], int]
) -> None:
    make(world, workers={"worker": {"count": 4, **group}})
    found = instances(world, launched(world, WORKERS, 4))
    assert Counter((one["InstanceType"], one.get("InstanceLifecycle")) for one in found) == launches
    (control_plane,) = instances(world, launched(world, MASTERS, 1))
    assert "InstanceLifecycle" not in control_plane


def hooks_of(world: World, group: str) -> dict[str, tuple[str, int, str]]:
    """Return the transition, timeout in seconds and default result of each hook, by name."""
    found = world.site.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=group)[
        "LifecycleHooks"
    ]
    return {
        hook["LifecycleHookName"]: (
            hook["LifecycleTransition"].removeprefix("autoscaling:EC2_INSTANCE_"),
            hook["HeartbeatTimeout"],
            hook["DefaultResult"],
        )
        for hook in found
    }


def test_every_group_has_launch_and_terminate_hooks(
    world: World,
) -> None:
    """If the terminate hook of a control plane times out, the instance and its data are kept."""
    times = {"launch_hook_timeout_s": 600, "terminate_hook_timeout_s": 120}
    make(world, control_planes=times, workers={"worker": times | {"launch_hook_timeout_s": 150}})
    assert hooks_of(world, MASTERS) == {
        "regrow-terminate": ("TERMINATING", 120, "ABANDON"),
        "regrow-launch": ("LAUNCHING", 600, "ABANDON"),
    }
    assert hooks_of(world, WORKERS) == {
        "regrow-terminate": ("TERMINATING", 120, "CONTINUE"),
        "regrow-launch": ("LAUNCHING", 150, "ABANDON"),
    }


def test_the_very_first_worker_waits_in_its_launch_hook(world: World) -> None:
    make(world)
    first, second = launched(world, WORKERS)
    world.site.client("autoscaling").complete_lifecycle_action(
        AutoScalingGroupName=WORKERS,
        LifecycleHookName="regrow-launch",
        InstanceId=first,
        LifecycleActionResult="CONTINUE",
    )
    assert eventually(lambda: members(world, WORKERS)) == [first]
    assert members(world, WORKERS, state="Pending:Wait") == [second]


def test_the_api_has_an_internal_load_balancer_that_checks_readiness(world: World) -> None:
    outputs = make(world, health_check_interval_s=5)
    elb = world.site.client("elbv2")
    (balancer,) = elb.describe_load_balancers(LoadBalancerArns=[outputs["LoadBalancerArn"]])[
        "LoadBalancers"
    ]
    assert (balancer["Type"], balancer["Scheme"]) == ("network", "internal")
    (group,) = elb.describe_target_groups(TargetGroupArns=[outputs["ApiTargetGroupArn"]])[
        "TargetGroups"
    ]
    assert (group["HealthCheckProtocol"], group["HealthCheckPath"]) == ("HTTPS", "/readyz")
    assert group["HealthCheckIntervalSeconds"] == 5
    found = elb.describe_target_group_attributes(TargetGroupArn=outputs["ApiTargetGroupArn"])[
        "Attributes"
    ]
    attributes = {entry["Key"]: entry["Value"] for entry in found}
    assert attributes["preserve_client_ip.enabled"] == "false"
    assert attributes["target_health_state.unhealthy.connection_termination.enabled"] == "false"


def test_without_a_fixed_address_the_load_balancers_name_is_the_endpoint(world: World) -> None:
    host = make(world, api_address="")["ApiEndpoint"].rpartition(":")[0]
    (balancer,) = world.site.client("elbv2").describe_load_balancers()["LoadBalancers"]
    assert host == balancer["DNSName"]


def test_a_removed_cluster_leaves_no_machine_running(world: World) -> None:
    make(world)
    launched(world, WORKERS)
    remove("drill", session=world.site.session, build=world.site.build)
    eventually(lambda: not world.machines.running())


def test_a_group_with_one_instance_type_and_market_uses_only_its_launch_template(
    world: World,
) -> None:
    make(world)
    autoscaling = world.site.client("autoscaling")
    (group,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[WORKERS])[
        "AutoScalingGroups"
    ]
    assert group["LaunchTemplate"]["LaunchTemplateName"] == WORKERS
    assert not group.get("MixedInstancesPolicy")
