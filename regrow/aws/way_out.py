"""Checks whether functions and machines can reach AWS from the user's own subnets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Any

from regrow.aws.lookups import listed
from regrow.basics.errors import DeploymentError

INTERNET = "0.0.0.0/0"
"""The destination of the default route for IPv4."""
CALLED_BY_FUNCTIONS = frozenset(
    {"autoscaling", "dynamodb", "ec2", "elasticloadbalancing", "lambda", "sns", "sqs", "ssm"}
)
"""The AWS services that functions call.

Machines call more services, but in a public subnet they may have a public address.
"""


def refuse_closed_subnets(
    subnets: Sequence[str], vpc: str, ec2: Any, services: Set[str] = CALLED_BY_FUNCTIONS
) -> None:
    """Raise DeploymentError for subnets from which functions cannot reach AWS.

    Lambda gives functions in a VPC no public address, so they cannot use an internet gateway
    (Lambda developer guide, "Enable internet access for VPC-connected Lambda functions"). They can
    use VPC endpoints.

    So a subnet needs a route out, or its VPC needs an endpoint for each of the `services`. A VPC of
    another account is accepted, because its endpoints are hidden.
    """
    closed = _closed(subnets, vpc, ec2)
    if not closed:
        return
    endpoints = _endpoints(vpc, ec2)
    missing = [service for service in sorted(services) if not _of_service(service, endpoints)]
    if missing and not _is_of_another_account(vpc, ec2):
        raise DeploymentError(
            f"network.subnets has {', '.join(closed)}, from where functions cannot reach AWS, "
            "because they have no public address. Use subnets with a NAT gateway, or give the VPC "
            f"endpoints of {', '.join(missing)}"
        )


def refuse_vpc_without_dns(vpc: str, ec2: Any) -> None:
    """Raise DeploymentError if Amazon's resolver is off, and the DHCP options name no other."""
    if _is_of_another_account(vpc, ec2) or _is_on("enableDnsSupport", vpc, ec2):
        return
    options = ec2.describe_vpcs(VpcIds=[vpc])["Vpcs"][0]["DhcpOptionsId"]
    servers = listed(
        ec2,
        "describe_dhcp_options",
        "DhcpOptions[].DhcpConfigurations[] | [?Key == 'domain-name-servers'].Values[].Value",
        {"dhcp-options-id": [options]},
    )
    if set(servers) <= {"AmazonProvidedDNS"}:
        raise DeploymentError(
            f"network.subnets are in {vpc}, which has no DNS, so that nothing there finds AWS. "
            "Turn on its attribute enableDnsSupport, or name a DNS server in its DHCP options"
        )


def endpoint_warnings(
    subnets: Sequence[str], vpc: str, ec2: Any, services: Set[str] = CALLED_BY_FUNCTIONS
) -> Iterator[str]:
    """Yield why subnets without a route out may not reach the endpoints of these services.

    Missing private DNS is no reason to refuse, because the user's own DNS may have the names.
    """
    closed = _closed(subnets, vpc, ec2)
    if not closed or _is_of_another_account(vpc, ec2):
        return
    tables = {table["RouteTableId"] for table in closed.values()}
    endpoints = _endpoints(vpc, ec2)
    has_dns = all(_is_on(one, vpc, ec2) for one in ("enableDnsSupport", "enableDnsHostnames"))
    unreached, unnamed = [], []
    for service in sorted(services):
        found = _of_service(service, endpoints)
        interfaces = [one for one in found if one["VpcEndpointType"] == "Interface"]
        if tables <= {table for one in found for table in one.get("RouteTableIds", ())}:
            continue
        if not interfaces:
            unreached.append(service)
        elif not (has_dns and any(one.get("PrivateDnsEnabled") for one in interfaces)):
            unnamed.append(service)
    if unreached:
        yield (
            f"No endpoint of {', '.join(unreached)} serves all of {', '.join(closed)}. Add the "
            "endpoints. A gateway endpoint must be in the route table of each subnet."
        )
    if unnamed:
        yield (
            f"The endpoints of {', '.join(unnamed)} have no private DNS, so nothing in {vpc} finds "
            "them unless your own DNS has their names. Turn on their private DNS, and the VPC's "
            "attributes enableDnsSupport and enableDnsHostnames."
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


def public_subnets(subnets: Sequence[str], vpc: str, ec2: Any) -> set[str]:
    """Return the subnets whose default route leads to an internet gateway."""
    return {
        subnet
        for subnet, table in _route_tables(subnets, vpc, ec2).items()
        for route in table["Routes"]
        if route.get("DestinationCidrBlock") == INTERNET and route.get("State") != "blackhole"
        if route.get("GatewayId", "").startswith("igw-")
    }


def _closed(subnets: Sequence[str], vpc: str, ec2: Any) -> dict[str, Mapping[str, Any]]:
    """Return the route table of each subnet that has no route out."""
    tables = _route_tables(subnets, vpc, ec2)
    return {subnet: table for subnet, table in tables.items() if _has_no_way_out(table)}


def _of_service(service: str, endpoints: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return [one for one in endpoints if one["ServiceName"].endswith(f".{service}")]


def _is_on(attribute: str, vpc: str, ec2: Any) -> bool:
    answer = ec2.describe_vpc_attribute(VpcId=vpc, Attribute=attribute)
    return bool(answer[attribute[0].upper() + attribute[1:]]["Value"])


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
