"""A local AWS in this process, with a load balancer whose clock runs ten times as fast."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import Any

import boto3
import pytest

from lab.cloud import extension
from lab.cloud.balancing import balancer_api
from lab.cloud.balancing.balancer import Balancer
from lab.cloud.server import Cloud
from tests.lab.cloud.machines.rig import QUICK, ListedMachines

_hosts = itertools.count(10)


@dataclass
class Balancing:
    """The Elastic Load Balancing API, with helpers that create load balancers and targets."""

    client: Callable[[str], Any]
    vpc: str
    subnets: list[str]
    all_of_them: Balancer

    def address(self) -> str:
        """Return an unused loopback address."""
        return f"127.77.0.{next(_hosts)}"

    def group(self, name: str, **settings: Any) -> str:
        created = self.client("elbv2").create_target_group(
            Name=name,
            Protocol="TCP",
            Port=7443,
            VpcId=self.vpc,
            TargetType=settings.pop("TargetType", "ip"),
            HealthCheckIntervalSeconds=10,
            HealthCheckTimeoutSeconds=10,
            HealthyThresholdCount=2,
            UnhealthyThresholdCount=2,
            **settings,
        )
        return str(created["TargetGroups"][0]["TargetGroupArn"])

    def balancer(self, name: str, group_arn: str) -> str:
        """Create a Network Load Balancer for the target group, and return its address.

        The load balancer listens on port 7443.
        """
        elbv2, address = self.client("elbv2"), self.address()
        made = elbv2.create_load_balancer(
            Name=name,
            Type="network",
            Scheme="internal",
            SubnetMappings=[{"SubnetId": self.subnets[0], "PrivateIPv4Address": address}],
        )
        elbv2.create_listener(
            LoadBalancerArn=made["LoadBalancers"][0]["LoadBalancerArn"],
            Protocol="TCP",
            Port=7443,
            DefaultActions=[{"Type": "forward", "TargetGroupArn": group_arn}],
        )
        return address

    def register(self, group_arn: str, *ids: str) -> None:
        self.client("elbv2").register_targets(
            TargetGroupArn=group_arn, Targets=[{"Id": id_} for id_ in ids]
        )

    def deregister(self, group_arn: str, *ids: str) -> None:
        self.client("elbv2").deregister_targets(
            TargetGroupArn=group_arn, Targets=[{"Id": id_} for id_ in ids]
        )

    def health(self, group_arn: str) -> dict[str, tuple[str, str | None]]:
        """Return the health state and the reason for each target of the group."""
        found = self.client("elbv2").describe_target_health(TargetGroupArn=group_arn)[
            "TargetHealthDescriptions"
        ]
        return {
            one["Target"]["Id"]: (one["TargetHealth"]["State"], one["TargetHealth"].get("Reason"))
            for one in found
        }

    def states(self, group_arn: str) -> dict[str, str]:
        return {target: state for target, (state, _) in self.health(group_arn).items()}


@pytest.fixture(scope="module")
def elb() -> Iterator[Balancing]:
    balancer = Balancer(second_s=0.1)
    cloud = Cloud(ListedMachines(), QUICK, lambda _: None)
    cloud.install()
    balancer_api.install(balancer.health_of, balancer.second_s, QUICK.deregistration_s)
    cloud.start()

    @cache
    def client(service: str) -> Any:
        return boto3.client(
            service,
            endpoint_url=cloud.endpoint,
            region_name="us-east-1",
            aws_access_key_id="test",
            aws_secret_access_key="test",
        )

    ec2 = client("ec2")
    vpc = ec2.create_vpc(CidrBlock="127.78.0.0/16")["Vpc"]["VpcId"]
    subnets = [
        ec2.create_subnet(
            VpcId=vpc, CidrBlock=f"127.78.{number}.0/24", AvailabilityZone=f"us-east-1{letter}"
        )
        for number, letter in ((1, "a"), (2, "b"))
    ]
    balancer.start()
    yield Balancing(client, vpc, [made["Subnet"]["SubnetId"] for made in subnets], balancer)
    balancer.stop()
    cloud.stop()
    extension.restore()
