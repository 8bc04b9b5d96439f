"""Tests of the checks on the user's own subnets, which run before a cluster is created in them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import boto3
import pytest
from moto import mock_aws

from regrow.aws.template_files import NETWORK
from regrow.aws.way_out import CALLED_BY_FUNCTIONS, refuse_closed_subnets
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.checking import Checked, read_cluster_file
from regrow.cluster.create.given_subnets import affordable_settings, called_services, check_subnets
from regrow.cluster.create.planned_stacks import network_stack
from regrow.cluster.create.warnings import account_warnings
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec

ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")


@dataclass(frozen=True)
class Vpc:
    """A VPC with two subnets in different zones. At first it has no route to the outside."""

    ec2: Any
    id: str
    subnets: tuple[str, ...]

    def route_out(self, **target: str) -> None:
        """Give both subnets this default route."""
        of_vpc = [{"Name": "vpc-id", "Values": [self.id]}]
        (main,) = self.ec2.describe_route_tables(Filters=of_vpc)["RouteTables"]
        self.ec2.create_route(
            RouteTableId=main["RouteTableId"], DestinationCidrBlock="0.0.0.0/0", **target
        )

    def route_through_nat(self) -> None:
        gateway = self.ec2.create_nat_gateway(SubnetId=self.subnets[0], ConnectivityType="private")
        self.route_out(NatGatewayId=gateway["NatGateway"]["NatGatewayId"])

    def described(self, **fields: Any) -> ClusterSpec:
        usual = {"name": "mine", "image": "ami-1", "workers": {"worker": {}}}
        network = {"subnets": list(self.subnets)}
        return parse_spec({**usual, "network": network, **fields})

    def check(self, **fields: str) -> dict[str, str]:
        """Check a cluster with these fields in the subnets."""
        return check_subnets(self.described(**fields), self.ec2, print)

    def add_endpoint(self, service: str, kind: str = "Interface", **options: Any) -> None:
        name = f"com.amazonaws.us-east-1.{service}"
        self.ec2.create_vpc_endpoint(
            VpcId=self.id, ServiceName=name, VpcEndpointType=kind, **options
        )

    def turn(self, attribute: str, *, on: bool) -> None:
        self.ec2.modify_vpc_attribute(VpcId=self.id, **{attribute: {"Value": on}})

    def warnings(self) -> list[str]:
        checked = Checked(False, {}, {}, {"VpcId": self.id})
        session = boto3.Session("test", "test", region_name="us-east-1")
        return account_warnings(self.described(), checked, session)


@pytest.fixture
def vpc() -> Iterator[Vpc]:
    with mock_aws():
        credentials = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        ec2 = boto3.client("ec2", region_name="us-east-1", **credentials)
        vpc_id = ec2.create_vpc(CidrBlock="10.5.0.0/16")["Vpc"]["VpcId"]
        zones = {"10.5.1.0/24": "us-east-1a", "10.5.2.0/24": "us-east-1b"}
        subnets = [
            ec2.create_subnet(VpcId=vpc_id, CidrBlock=network, AvailabilityZone=zone)["Subnet"]
            for network, zone in zones.items()
        ]
        yield Vpc(ec2, vpc_id, tuple(subnet["SubnetId"] for subnet in subnets))


@pytest.mark.slow
@pytest.mark.parametrize("address", ["10.5.1.3", "10.5.1.255", "10.5.2.9"])
def test_an_api_address_that_is_not_usable_in_the_first_subnet_is_refused(vpc, address):
    vpc.route_through_nat()
    vpc.check(api_address="10.5.1.4")
    with pytest.raises(DeploymentError, match=r"must be from 10\.5\.1\.4 to 10\.5\.1\.254"):
        vpc.check(api_address=address)


def test_subnets_without_any_way_out_are_refused_until_the_vpc_has_endpoints(vpc):
    with pytest.raises(DeploymentError, match=f"network.subnets has {vpc.subnets[0]}, ") as refused:
        vpc.check()
    _, _, missing = str(refused.value).partition("endpoints of ")
    assert set(missing.split(", ")) == CALLED_BY_FUNCTIONS | {"monitoring", "s3", "ssmmessages"}
    for service in missing.split(", "):
        vpc.ec2.create_vpc_endpoint(VpcId=vpc.id, ServiceName=f"com.amazonaws.us-east-1.{service}")
    vpc.check()


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"survive_zones": True},
        {"pod_identity": "prepare"},
        {"ecr": ["arn:aws:ecr:us-east-1:123456789012:repository/shop"]},
    ],
    ids=str,
)
def test_given_subnets_need_the_endpoints_of_regrows_own_network(vpc, fields):
    spec = vpc.described(network={"way_out": "endpoints"}, **fields)
    stack = network_stack(spec, Checked(True, {}, {}, zones=ZONES))
    boto3.client("cloudformation", "us-east-1").create_stack(
        StackName="network",
        TemplateBody=NETWORK.read_text(),
        Parameters=[{"ParameterKey": k, "ParameterValue": v} for k, v in stack.parameters.items()],
    )
    own = {one["ServiceName"] for one in vpc.ec2.describe_vpc_endpoints()["VpcEndpoints"]}
    needed = {*called_services(spec), "ec2messages"}
    assert own == {f"com.amazonaws.us-east-1.{service}" for service in needed}


def test_an_existing_cluster_is_only_warned_of_endpoints_that_its_machines_lack(vpc):
    vpc.turn("EnableDnsHostnames", on=True)
    for service in CALLED_BY_FUNCTIONS:
        vpc.add_endpoint(service)
    with pytest.raises(DeploymentError, match=r"endpoints of monitoring, s3, ssmmessages$"):
        vpc.check()
    check_subnets(vpc.described(), vpc.ec2, print, {"ClusterName": "mine"})
    (warning,) = vpc.warnings()
    assert warning.startswith("No endpoint of arc-zonal-shift, monitoring, s3, ssmmessages")


@pytest.mark.slow
def test_endpoints_that_no_name_or_route_leads_to_get_a_warning(vpc):
    for service in called_services(vpc.described()) - {"s3"}:
        vpc.add_endpoint(service, PrivateDnsEnabled=service != "sqs")
    vpc.add_endpoint("s3", "Gateway")
    assert "The endpoints of autoscaling, dynamodb, " in vpc.warnings()[1]
    vpc.turn("EnableDnsHostnames", on=True)
    unreached, unnamed = vpc.warnings()
    assert unreached.startswith("No endpoint of s3 serves")
    assert unnamed.startswith("The endpoints of sqs have no private DNS")
    of_vpc = [{"Name": "vpc-id", "Values": [vpc.id]}]
    (table,) = vpc.ec2.describe_route_tables(Filters=of_vpc)["RouteTables"]
    vpc.add_endpoint("s3", "Gateway", RouteTableIds=[table["RouteTableId"]])
    vpc.add_endpoint("sqs", PrivateDnsEnabled=True)
    assert vpc.warnings() == []


def test_a_vpc_without_amazons_resolver_is_refused_until_it_names_another(vpc):
    def name_server(server):
        servers = [{"Key": "domain-name-servers", "Values": [server]}]
        options = vpc.ec2.create_dhcp_options(DhcpConfigurations=servers)["DhcpOptions"]
        vpc.ec2.associate_dhcp_options(DhcpOptionsId=options["DhcpOptionsId"], VpcId=vpc.id)

    vpc.route_through_nat()
    name_server("AmazonProvidedDNS")
    vpc.check()
    vpc.turn("EnableDnsSupport", on=False)
    with pytest.raises(DeploymentError, match="which has no DNS"):
        vpc.check()
    name_server("10.5.1.53")
    vpc.check()
    assert vpc.warnings() == []


def test_an_internet_gateway_is_no_way_out_for_functions(vpc):
    gateway = vpc.ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    vpc.ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=vpc.id)
    vpc.route_out(GatewayId=gateway)
    with pytest.raises(DeploymentError, match="from where functions cannot reach AWS"):
        vpc.check()


class RouteTables:
    """A fake EC2 client with one route table for all subnets and no endpoints."""

    def __init__(self, *routes: dict[str, str]) -> None:
        local = {"DestinationCidrBlock": "10.5.0.0/16", "GatewayId": "local", "State": "active"}
        self.table = {"Associations": [{"Main": True}], "Routes": [local, *routes]}

    def get_paginator(self, _: str) -> RouteTables:
        return self

    def paginate(self, **_: Any) -> Any:
        return [{"RouteTables": [self.table], "VpcEndpoints": []}]

    def describe_security_groups(self, **_: Any) -> Any:
        return {"SecurityGroups": [{"GroupName": "default"}]}


class SharedRouteTables(RouteTables):
    """The same VPC, seen from an account that does not own it."""

    def describe_security_groups(self, **_: Any) -> Any:
        return {"SecurityGroups": []}


EVERYWHERE = {"DestinationCidrBlock": "0.0.0.0/0", "State": "active"}
OFFICE = {"DestinationCidrBlock": "10.0.0.0/8", "State": "active"}


@pytest.mark.parametrize(
    "way_out",
    [
        EVERYWHERE | {"NatGatewayId": "nat-1"},
        EVERYWHERE | {"TransitGatewayId": "tgw-1"},
        # This route leads to a firewall.
        EVERYWHERE | {"GatewayId": "vpce-1"},
        # Another network may provide the endpoints for all networks.
        OFFICE | {"TransitGatewayId": "tgw-1"},
        OFFICE | {"GatewayId": "vgw-1"},
    ],
    ids=str,
)
def test_subnets_from_which_functions_can_reach_aws_are_accepted(way_out):
    refuse_closed_subnets(["subnet-1"], "vpc-1", RouteTables(way_out))


@pytest.mark.parametrize(
    "no_way_out",
    [
        EVERYWHERE | {"NatGatewayId": "nat-deleted", "State": "blackhole"},
        {"DestinationPrefixListId": "pl-s3", "GatewayId": "vpce-1", "State": "active"},
        {"DestinationIpv6CidrBlock": "::/0", "EgressOnlyInternetGatewayId": "eigw-1"},
    ],
    ids=str,
)
def test_subnets_without_a_working_route_to_aws_are_refused(no_way_out):
    with pytest.raises(DeploymentError, match="functions cannot reach AWS"):
        refuse_closed_subnets(["subnet-1"], "vpc-1", RouteTables(no_way_out))


def test_subnets_of_another_account_are_taken_because_their_endpoints_are_invisible():
    with pytest.raises(DeploymentError):
        refuse_closed_subnets(["subnet-1"], "vpc-1", RouteTables())
    refuse_closed_subnets(["subnet-1"], "vpc-1", SharedRouteTables())


@pytest.mark.slow
@pytest.mark.parametrize("pods", ["11.0.0.0/16", "10.100.0.0/16", "10.5.0.0/16", "10.244.0.1/16"])
def test_only_the_cluster_that_has_an_unfit_pod_cidr_may_keep_it(vpc, tmp_path, pods):
    """8a6e7b9 accepted any network. Its clusters must still be updated and removed."""
    vpc.route_through_nat()
    session = boto3.Session("test", "test", region_name="us-east-1")
    stack = {
        "Parameters": {"PodCidr": {"Type": "String"}},
        "Resources": {"Any": {"Type": "AWS::SNS::Topic"}},
    }
    session.client("cloudformation").create_stack(
        StackName="regrow-mine-cluster",
        TemplateBody=json.dumps(stack),
        Parameters=[{"ParameterKey": "PodCidr", "ParameterValue": pods}],
    )

    def checked(name, pod_cidr, current):
        file = tmp_path / "cluster.toml"
        file.write_text(
            f'name = "{name}"\nimage = "ami-1"\npod_cidr = "{pod_cidr}"\n'
            f"network.subnets = {list(vpc.subnets)}\n[workers.worker]"
        )
        return check_subnets(read_cluster_file(file, lambda: session), vpc.ec2, print, current)

    assert checked("mine", pods, {"PodCidr": pods})["VpcId"] == vpc.id
    with pytest.raises(DeploymentError, match="pod_cidr is"):
        checked("other", pods, {})
    with pytest.raises(DeploymentError, match="pod_cidr is"):
        checked("mine", "12.0.0.0/16", {"PodCidr": pods})


def test_snapshots_stay_hourly_until_each_subnet_has_a_gateway_endpoint_for_s3(vpc):
    frequent = {"REGROW_FREQUENT_SNAPSHOT_S": "60"}
    usual = {"name": "mine", "image": "ami-1", "workers": {"worker": {}}, "settings": frequent}
    spec = parse_spec({**usual, "network": {"subnets": list(vpc.subnets)}})
    others = {"REGROW_AUTHORITIES_KEY": "alias/regrow-mine-backups"}
    hourly, by_default = dict.fromkeys(frequent, "none"), replace(spec, settings={})
    warnings: list[str] = []
    for subnet in vpc.subnets:
        assert affordable_settings(by_default, vpc.ec2, print) == hourly
        assert affordable_settings(spec, vpc.ec2, warnings.append) == others | hourly
        assert "lack a gateway endpoint for S3" in warnings.pop()
        table = vpc.ec2.create_route_table(VpcId=vpc.id)["RouteTable"]["RouteTableId"]
        vpc.ec2.associate_route_table(RouteTableId=table, SubnetId=subnet)
        vpc.ec2.create_vpc_endpoint(
            VpcId=vpc.id, ServiceName="com.amazonaws.us-east-1.s3", RouteTableIds=[table]
        )
    assert affordable_settings(spec, vpc.ec2, warnings.append) == others | frequent
    assert affordable_settings(by_default, vpc.ec2, warnings.append) == {}
    assert warnings == []
