"""Checks the subnets that a cluster's file names, in place of a network that Regrow makes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from regrow.aws.lookups import if_allowed
from regrow.aws.way_out import (
    CALLED_BY_FUNCTIONS,
    refuse_closed_subnets,
    refuse_vpc_without_dns,
)
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.file.addresses import SERVICES, wrong_addresses
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.file.workloads import OFF
from regrow.deploy.frequent_snapshots import where_affordable


def check_subnets(
    description: ClusterSpec, ec2: Any, say: Say, current: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Check subnets that the user gives, and return the parameters `VpcId` and `VpcCidr`.

    `current` are the parameters of the existing cluster. Raises DeploymentError in these cases:

    - `vpc_of` refuses the subnets.
    - The addresses of the pods or of the API do not fit the VPC.
    - The functions could not reach AWS from the subnets.
    - The machines of a new cluster could not. An existing cluster must still get its updates, so
      `account_warnings` names the endpoints that it lacks.
    """
    vpc = vpc_of(description.subnets, ec2)
    answer = ec2.describe_subnets(SubnetIds=[description.subnets[0]])
    (first_subnet,) = answer["Subnets"]
    vpc_cidr = vpc["VpcCidr"]
    subnet_cidr = first_subnet["CidrBlock"]
    wrong = list(wrong_addresses(description.cluster, vpc_cidr, subnet_cidr, current))
    if wrong:
        raise DeploymentError("; ".join(wrong))
    with if_allowed(say):
        services = CALLED_BY_FUNCTIONS if current else called_services(description)
        if "SurviveZones" not in description.cluster:
            # A default must not refuse a cluster, so `account_warnings` names this endpoint.
            services -= {"arc-zonal-shift"}
        refuse_closed_subnets(description.subnets, vpc["VpcId"], ec2, services)
    with if_allowed(say):
        refuse_vpc_without_dns(vpc["VpcId"], ec2)
    return vpc


def called_services(description: ClusterSpec) -> frozenset[str]:
    """Return the services for which Regrow's own network would have endpoints.

    `ec2messages` is left out, because newer regions lack it and the SSM Agent can do without.
    """
    services = CALLED_BY_FUNCTIONS | {"monitoring", "s3", "ssmmessages"}
    if description.survives_zones:
        services |= {"arc-zonal-shift"}
    if description.workloads.repositories:
        services |= {"ecr.api", "ecr.dkr"}
    if description.workloads.identity != OFF:
        services |= {"sts"}
    return services


def affordable_settings(description: ClusterSpec, ec2: Any, warn: Say) -> dict[str, str]:
    return where_affordable(description.settings, description.subnets, ec2, warn)


def vpc_of(subnets: Sequence[str], ec2: Any) -> dict[str, str]:
    """Return the parameters of infra/cluster that follow from the subnets: `VpcId` and `VpcCidr`.

    Raises DeploymentError unless all of this is true:

    - The subnets are in one VPC and in at least two zones, with one subnet in each zone.
    - They are all in the first CIDR block of the VPC.
    - That block does not overlap kubeadm's network for Services.
    """
    described = ec2.describe_subnets(SubnetIds=list(subnets))["Subnets"]
    vpcs = {subnet["VpcId"] for subnet in described}
    zones = {subnet["AvailabilityZone"] for subnet in described}
    if len(vpcs) > 1:
        vpc_ids = ", ".join(sorted(vpcs))
        raise DeploymentError(
            f"network.subnets are in {len(vpcs)} VPCs ({vpc_ids}); use subnets of one VPC"
        )
    if len(zones) < 2:
        raise DeploymentError(
            f"network.subnets are all in {min(zones)}; use subnets in two zones or more"
        )
    if len(zones) < len(subnets):
        raise DeploymentError(
            "network.subnets has several subnets in one zone; the API's load balancer accepts one "
            "per zone"
        )
    answer = ec2.describe_vpcs(VpcIds=list(vpcs))
    (vpc,) = answer["Vpcs"]
    first_block = IPv4Network(vpc["CidrBlock"])
    _refuse_unfit_block(first_block, described)
    return {"VpcId": vpc["VpcId"], "VpcCidr": vpc["CidrBlock"]}


def _refuse_unfit_block(block: IPv4Network, subnets: Sequence[Mapping[str, Any]]) -> None:
    """Raise DeploymentError if the block overlaps the network for Services, or lacks a subnet.

    `block` is the first CIDR block of the VPC. `subnets` are entries of DescribeSubnets.

    The network for Services is kubeadm's default, 10.96.0.0/12.
    """
    if block.overlaps(SERVICES):
        raise DeploymentError(
            f"network.subnets are in {block}, which overlaps kubeadm's network for Services; use "
            "other subnets"
        )
    outside = []
    for subnet in subnets:
        subnet_block = IPv4Network(subnet["CidrBlock"])
        if not subnet_block.subnet_of(block):
            outside.append(subnet["SubnetId"])
    if outside:
        subnet_ids = ", ".join(outside)
        raise DeploymentError(
            f"network.subnets has {subnet_ids} outside {block}, the first block of their VPC"
        )
