"""The commands that give functions a private subnet beside public ones."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from regrow.aws.lookups import listed
from regrow.aws.way_out import INTERNET, public_subnets
from regrow.basics.advice import follow_up

_PREFIX = 27
"""Lambda shares network interfaces between the functions, so 27 usable addresses are plenty."""


def private_subnet_advice(
    subnets: Sequence[Mapping[str, Any]], security_groups: Sequence[str], ec2: Any
) -> str:
    """Return shell commands that make a private subnet, and then install Regrow there.

    `subnets` are EC2's descriptions. The result is empty if the VPC has no free addresses, or if it
    has no NAT gateway and none of the subnets is public.
    """
    vpc = subnets[0]["VpcId"]
    of_vpc = {"vpc-id": [vpc]}
    zones = {
        one["SubnetId"]: one["AvailabilityZone"]
        for one in listed(ec2, "describe_subnets", "Subnets[]", of_vpc)
    }
    public = public_subnets(list(zones), vpc, ec2)
    gateways = [
        one
        for one in listed(ec2, "describe_nat_gateways", "NatGateways[]", of_vpc)
        if one["State"] == "available" and one.get("ConnectivityType", "public") == "public"
        if one.get("SubnetId") in public
    ]
    hosts = [one["SubnetId"] for one in (*gateways, *subnets) if one["SubnetId"] in public]
    block = _free_block(vpc, ec2)
    if not hosts or block is None:
        return ""
    place = ("--cidr-block", str(block), "--availability-zone", zones[hosts[0]])
    lines = [_kept("subnet", "Subnet.SubnetId", _ec2("create-subnet", "--vpc-id", vpc, *place))]
    if gateways:
        gateway = gateways[0]["NatGatewayId"]
        heading = f"Or make a private subnet that uses your NAT gateway {gateway}:"
    else:
        gateway = '"$gateway"'
        heading = "Or make a private subnet with a NAT gateway, for about 37 USD a month:"
        create = _ec2("create-nat-gateway", "--subnet-id", hosts[0])
        lines += [
            _kept("address", "AllocationId", _ec2("allocate-address", "--domain", "vpc")),
            _kept("gateway", "NatGateway.NatGatewayId", f'{create} --allocation-id "$address"'),
            f"{_ec2('wait', 'nat-gateway-available')} --nat-gateway-ids {gateway}",
        ]
    route = _ec2("create-route", "--destination-cidr-block", INTERNET)
    install = follow_up("regrow", "install", "--security-group-ids", ",".join(security_groups))
    lines += [
        _kept("table", "RouteTable.RouteTableId", _ec2("create-route-table", "--vpc-id", vpc)),
        f'{route} --route-table-id "$table" --nat-gateway-id {gateway}',
        f'{_ec2("associate-route-table")} --route-table-id "$table" --subnet-id "$subnet"',
        f'{install} --subnet-ids "$subnet"',
    ]
    return "\n".join([heading, *lines])


def _free_block(vpc: str, ec2: Any) -> IPv4Network | None:
    """Return the last free block of a range, so that larger subnets still fit before it."""
    of_vpc = {"vpc-id": [vpc]}
    path = "Vpcs[].CidrBlockAssociationSet[] | [?CidrBlockState.State == 'associated'].CidrBlock"
    taken = list(map(IPv4Network, listed(ec2, "describe_subnets", "Subnets[].CidrBlock", of_vpc)))
    for whole in map(IPv4Network, listed(ec2, "describe_vpcs", path, of_vpc)):
        blocks = list(whole.subnets(new_prefix=max(_PREFIX, whole.prefixlen)))
        for block in reversed(blocks):
            if not any(map(block.overlaps, taken)):
                return block
    return None


def _ec2(*words: str) -> str:
    return follow_up("aws", "ec2", *words)


def _kept(variable: str, field: str, command: str) -> str:
    return f"{variable}=$({command} --query {field} --output text)"
