"""Observe the target groups of the load balancers.

A drill can make its own target group for the workers. The API servers always have one.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from lab.cluster import Cluster

DEFAULT_CHECKS = {
    "HealthCheckIntervalSeconds": 30,
    "HealthCheckTimeoutSeconds": 10,
    "HealthyThresholdCount": 5,
    "UnhealthyThresholdCount": 2,
}
"""The default health checks in the user guide for Network Load Balancers."""
SHORT_CHECKS = {
    "HealthCheckIntervalSeconds": 5,
    "HealthCheckTimeoutSeconds": 2,
    "HealthyThresholdCount": 2,
    "UnhealthyThresholdCount": 2,
}
"""Those that `regrow status` advises."""
_CHECK_EVERY_S = 0.1
"""The pause between two checks of `deregistrations`. It limits how exact the recorded times are."""


@dataclass(frozen=True)
class Targets:
    """A target group of Elastic Load Balancing.

    `client` is the boto3 client `elbv2`. Each method asks AWS again, so drills can poll with it.
    """

    client: Any
    arn: str

    def machines(self) -> set[str]:
        """Return the machines that get requests. A draining target gets none."""
        states = self.states()
        return {machine for machine, state in states.items() if state != "draining"}

    def states(self) -> dict[str, str]:
        """Return the health of each target, including draining targets.

        Example: `{"i-0abc": "healthy", "i-0def": "draining"}`.
        """
        described = self.client.describe_target_health(TargetGroupArn=self.arn)
        targets = described["TargetHealthDescriptions"]
        states = {}
        for target in targets:
            machine = target["Target"]["Id"]
            states[machine] = target["TargetHealth"]["State"]
        return states


def api_targets(cluster: Cluster) -> Targets:
    """Return the target group of the API servers, as the cluster's stack names it."""
    stack_name = f"regrow-{cluster.name}-cluster"
    described = cluster.client("cloudformation").describe_stacks(StackName=stack_name)
    (stack,) = described["Stacks"]
    outputs = {output["OutputKey"]: output["OutputValue"] for output in stack["Outputs"]}
    return Targets(cluster.client("elbv2"), outputs["ApiTargetGroupArn"])


def vpc_id(cluster: Cluster) -> str:
    """Return the VPC of the world."""
    of_world = {"Name": "tag:Name", "Values": ["regrow"]}
    ec2 = cluster.client("ec2")
    vpcs = ec2.describe_vpcs(Filters=[of_world])["Vpcs"]
    return str(vpcs[0]["VpcId"])


@contextmanager
def target_group(cluster: Cluster, name: str = "drill", group: str = "") -> Iterator[Targets]:
    """Attach a group, by default that of the workers, to a new target group while the block runs.

    This does not wait for the registration. The caller waits until `machines()` has its workers.
    """
    elb = cluster.client("elbv2")
    autoscaling = cluster.client("autoscaling")
    group = group or cluster.worker_group
    subnets = cluster.group(group)["VPCZoneIdentifier"].split(",")
    created = elb.create_target_group(
        Name=f"{cluster.name}-{name}",
        Protocol="TCP",
        Port=30080,
        VpcId=cluster.client("ec2").describe_subnets(SubnetIds=subnets)["Subnets"][0]["VpcId"],
        # Regrow may only change target groups with this tag.
        Tags=[{"Key": "regrow:cluster", "Value": cluster.name}],
    )
    arn = created["TargetGroups"][0]["TargetGroupArn"]
    attachment = {"AutoScalingGroupName": group, "TargetGroupARNs": [arn]}
    try:
        autoscaling.attach_load_balancer_target_groups(**attachment)
        yield Targets(elb, arn)
    finally:
        autoscaling.detach_load_balancer_target_groups(**attachment)
        elb.delete_target_group(TargetGroupArn=arn)


@dataclass(frozen=True)
class Deregistrations:
    """When each machine left its target group.

    `last_in_at` is the time of the last check that still found the machine. `seen_at` is the time
    of the first check without it.
    """

    last_in_at: dict[str, datetime] = field(default_factory=dict)
    seen_at: dict[str, datetime] = field(default_factory=dict)


@contextmanager
def deregistrations(targets: Targets, machines: Iterable[str]) -> Iterator[Deregistrations]:
    """Record when each of these machines stops getting requests from the load balancer.

    A separate thread checks this often, because the next event can follow very soon. It fills the
    yielded object while the block runs. A machine has no entry there until it has left the target
    group.
    """
    deregistered = Deregistrations()
    registered = set(machines)
    stop = threading.Event()

    def check() -> None:
        """Poll the target group until all machines have left it or the block ends."""
        last_in_at = datetime.now(UTC)
        while registered and not stop.is_set():
            checked_at = datetime.now(UTC)
            gone = registered - targets.machines()
            deregistered.last_in_at.update(dict.fromkeys(gone, last_in_at))
            seen_at = datetime.now(UTC)
            deregistered.seen_at.update(dict.fromkeys(gone, seen_at))
            registered.difference_update(gone)
            last_in_at = checked_at
            stop.wait(_CHECK_EVERY_S)

    thread = threading.Thread(target=check, name="targets", daemon=True)
    thread.start()
    try:
        yield deregistered
    finally:
        stop.set()
        thread.join()
