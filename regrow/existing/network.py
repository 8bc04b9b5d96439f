"""Choose where new functions run: where the machines are, because these reach the API server."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from functions.domain.objects.resources import Group
from regrow.aws.way_out import refuse_closed_subnets
from regrow.basics.errors import DeploymentError
from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.eks import EksCluster

# Lambda API reference, VpcConfig.
_MOST_SUBNETS = 16
_MOST_SECURITY_GROUPS = 5


def network_of(groups: Sequence[Group], eks: EksCluster | None, ec2: Any) -> Network:
    """Return one subnet for each zone of the machines, so that healing outlasts a zone.

    The security groups are those of the largest group's machines. On EKS it is the cluster's own,
    because that one outlives every node group. Without machines, the network is empty, which means
    outside of a VPC.
    """
    largest_first = sorted(groups, key=lambda group: -len(group.members))
    placed = [machines for group in largest_first if (machines := _machines(group, ec2))]
    if not placed:
        return Network()
    vpc = placed[0][0]["VpcId"]
    zone_by_subnet = {
        machine["SubnetId"]: machine["Placement"]["AvailabilityZone"]
        for machines in placed
        for machine in machines
        if machine["VpcId"] == vpc
    }
    # If no subnet has a way out, the checks name them.
    usable = [one for one in zone_by_subnet if _has_way_out(one, vpc, ec2)] or zone_by_subnet
    subnet_by_zone: dict[str, str] = {}
    for subnet in usable:
        subnet_by_zone.setdefault(zone_by_subnet[subnet], subnet)
    security_groups = {one["GroupId"] for machine in placed[0] for one in machine["SecurityGroups"]}
    if eks and eks.security_group:
        security_groups = {eks.security_group}
    return Network(
        tuple(sorted(subnet_by_zone.values())[:_MOST_SUBNETS]),
        tuple(sorted(security_groups)[:_MOST_SECURITY_GROUPS]),
    )


def _machines(group: Group, ec2: Any) -> list[dict[str, Any]]:
    """Return EC2's descriptions, without terminated instances, which have lost their subnet."""
    if not group.members:
        return []
    answer = ec2.describe_instances(InstanceIds=[member.id for member in group.members])
    machines = [one for reservation in answer["Reservations"] for one in reservation["Instances"]]
    return sorted((one for one in machines if "SubnetId" in one), key=lambda one: one["SubnetId"])


def _has_way_out(subnet: str, vpc: str, ec2: Any) -> bool:
    try:
        refuse_closed_subnets([subnet], vpc, ec2)
    except DeploymentError:
        return False
    return True
