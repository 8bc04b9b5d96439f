"""Update and delete the parts of a network together with their stack.

moto's CloudFormation only creates them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from moto.ec2.models import ec2_backends
from moto.ec2.models.elastic_ip_addresses import ElasticAddress
from moto.ec2.models.internet_gateways import InternetGateway
from moto.ec2.models.nat_gateways import NatGateway
from moto.ec2.models.route_tables import RouteTable
from moto.ec2.models.security_groups import SecurityGroupIngress
from moto.ec2.models.subnets import Subnet
from moto.ec2.models.vpcs import VPCEndPoint


def _address(ec2: Any, address: ElasticAddress) -> None:
    """CloudFormation accepts that a resource is gone already."""
    if address in ec2.addresses:
        ec2.release_address(address=address.public_ip)


def _route_table(ec2: Any, table: RouteTable) -> None:
    """Delete a route table.

    Its associations with subnets are resources of their own, and would prevent the deletion.
    """
    table._associations.clear()
    ec2.delete_route_table(table.id)


def _internet_gateway(ec2: Any, gateway: InternetGateway) -> None:
    """Delete an internet gateway. Detach it from its VPC first."""
    if gateway.vpc:
        ec2.detach_internet_gateway(gateway.id, gateway.vpc.id)
    ec2.delete_internet_gateway(gateway.id)


def _ingress_rule(_ec2: Any, resource: SecurityGroupIngress) -> None:
    """Take an inbound rule out of its group. The group that it names may already be deleted."""
    given = resource.properties
    source = (given.get("CidrIp"), given.get("SourceSecurityGroupId"))
    traffic = (str(given["IpProtocol"]), str(given.get("FromPort")), str(given.get("ToPort")))
    group = resource.security_group
    group.ingress_rules = [
        rule
        for rule in group.ingress_rules
        if (rule.cidr_ipv4, rule.source_group.get("GroupId")) != source
        or (rule.ip_protocol, str(rule.from_port), str(rule.to_port)) != traffic
    ]


def _same_subnet(original_resource: Subnet, cloudformation_json: Any, **_: str) -> Subnet:
    """CloudFormation replaces a subnet only for another zone or other addresses."""
    wanted, subnet = cloudformation_json["Properties"], original_resource
    place = (subnet.availability_zone, subnet.cidr_block)
    if place != (wanted["AvailabilityZone"], wanted["CidrBlock"]):
        raise NotImplementedError(f"The local AWS cannot replace the subnet {subnet.id}")
    return subnet


_DELETIONS: dict[type[Any], Callable[[Any, Any], object]] = {
    ElasticAddress: _address,
    InternetGateway: _internet_gateway,
    NatGateway: lambda ec2, gateway: ec2.delete_nat_gateway(gateway.id),
    RouteTable: _route_table,
    SecurityGroupIngress: _ingress_rule,
    VPCEndPoint: lambda ec2, endpoint: ec2.vpc_end_points.pop(endpoint.id),
}


def install() -> None:
    """Add these methods to moto's classes."""
    Subnet.update_from_cloudformation_json = staticmethod(_same_subnet)
    for model, deletion in _DELETIONS.items():
        # Without the default value, every method would use the last deletion of the loop.
        def delete(self: Any, account_id: str, region_name: str, deletion: Any = deletion) -> None:
            deletion(ec2_backends[account_id][region_name], self)

        model.delete = delete
