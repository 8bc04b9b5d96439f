"""Checks whether functions can reach AWS from the user's own subnets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from infra.deployment.errors import DeploymentError

INTERNET = "0.0.0.0/0"
"""The destination of the default route for IPv4."""
CALLED_BY_FUNCTIONS = frozenset(
    {"autoscaling", "dynamodb", "ec2", "elasticloadbalancing", "lambda", "sns", "sqs", "ssm"}
)
"""The AWS services that functions call.

Machines call more services, but in a public subnet they may have a public address.
"""


def refuse_closed_subnets(subnets: Sequence[str], vpc: str, ec2: Any) -> None:
    """Raise DeploymentError for subnets from which functions cannot reach AWS.

    Lambda gives functions in a VPC no public address, so they cannot use an internet gateway
    (Lambda developer guide, "Enable internet access for VPC-connected Lambda functions"). They can
    use VPC endpoints.

    So a subnet needs a route out, or its VPC needs an endpoint for each service in
    CALLED_BY_FUNCTIONS. A VPC of another account is accepted, because its endpoints are hidden.
    """
    tables = _route_tables(subnets, vpc, ec2)
    closed = [subnet for subnet, table in tables.items() if _has_no_way_out(table)]
    if not closed:
        return
    with_endpoint = {one["ServiceName"].rpartition(".")[2] for one in _endpoints(vpc, ec2)}
    missing = CALLED_BY_FUNCTIONS - with_endpoint
    if missing and not _is_of_another_account(vpc, ec2):
        subnet_ids = ", ".join(closed)
        services = ", ".join(sorted(missing))
        raise DeploymentError(
            f"network.subnets has {subnet_ids}, from where functions cannot reach AWS, "
            "because they have no public address. Use subnets with a NAT gateway, or give the VPC "
            f"endpoints of {services}"
        )


def lack_s3_endpoint(subnets: Sequence[str], vpc: str, ec2: Any) -> bool:
    """Return whether a subnet lacks a gateway endpoint, which is the only free way to S3."""
    served = {
        table
        for endpoint in _endpoints(vpc, ec2)
        if endpoint["ServiceName"].endswith(".s3")
        for table in endpoint.get("RouteTableIds", ())
    }
    return any(
        one["RouteTableId"] not in served for one in _route_tables(subnets, vpc, ec2).values()
    )


def _route_tables(subnets: Sequence[str], vpc: str, ec2: Any) -> dict[str, Mapping[str, Any]]:
    """A subnet without its own route table uses the main route table of its VPC."""
    of_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
    pages = ec2.get_paginator("describe_route_tables").paginate(Filters=of_vpc)
    tables = {
        "main" if association.get("Main") else association.get("SubnetId"): table
        for page in pages
        for table in page["RouteTables"]
        for association in table["Associations"]
    }
    return {one: table for one in subnets if (table := tables.get(one, tables.get("main")))}


def _has_no_way_out(route_table: Mapping[str, Any]) -> bool:
    """Return whether functions cannot leave the VPC by these routes.

    Blackhole routes are ignored. If there is a default route, it alone decides. Without a default
    route, a route to another network is enough, because that network may have the endpoints.
    """
    routes = []
    default_routes = []
    for route in route_table["Routes"]:
        if route.get("State") == "blackhole":
            continue
        routes.append(route)
        if route.get("DestinationCidrBlock") == INTERNET:
            default_routes.append(route)
    deciding_routes = default_routes or routes
    return all(map(_is_useless, deciding_routes))


def _is_useless(route: Mapping[str, Any]) -> bool:
    """Return whether the route leads functions to no other network.

    Such routes stay in the VPC, or lead to a gateway endpoint or an internet gateway.
    """
    gateway = route.get("GatewayId", "")
    is_gateway_endpoint = gateway.startswith("vpce-") and "DestinationPrefixListId" in route
    is_internet = gateway.startswith("igw-") or "EgressOnlyInternetGatewayId" in route
    return gateway == "local" or is_gateway_endpoint or is_internet


def _is_of_another_account(vpc: str, ec2: Any) -> bool:
    """Return whether another account shares the VPC with this one.

    Only the owner sees the endpoints of a shared VPC (Amazon VPC user guide, "Share your VPC"). The
    same is true of the default security group, which each VPC has.
    """
    default_group = [
        {"Name": "vpc-id", "Values": [vpc]},
        {"Name": "group-name", "Values": ["default"]},
    ]
    answer = ec2.describe_security_groups(Filters=default_group)
    return not answer["SecurityGroups"]


def _endpoints(vpc: str, ec2: Any) -> list[Mapping[str, Any]]:
    of_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
    pages = ec2.get_paginator("describe_vpc_endpoints").paginate(Filters=of_vpc)
    return [endpoint for page in pages for endpoint in page["VpcEndpoints"]]
