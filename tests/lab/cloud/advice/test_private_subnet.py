"""Functions have outbound access once the user has run the commands for a private subnet."""

import pytest

from regrow.aws.private_subnet import private_subnet_advice
from regrow.aws.way_out import INTERNET, refuse_closed_subnets
from regrow.basics.errors import DeploymentError
from tests.lab.cloud.advice.shell import paste


def public_subnet(ec2, vpc_range="10.9.0.0/24", *, has_route=True):
    """Return a subnet that takes the upper half of 10.9.0.0/24."""
    vpc = ec2.create_vpc(CidrBlock=vpc_range)["Vpc"]["VpcId"]
    place = {"VpcId": vpc, "CidrBlock": "10.9.0.128/25", "AvailabilityZone": "us-east-1b"}
    subnet = ec2.create_subnet(**place)["Subnet"]
    gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
    ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=vpc)
    table = ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
    ec2.associate_route_table(RouteTableId=table, SubnetId=subnet["SubnetId"])
    if has_route:
        ec2.create_route(RouteTableId=table, DestinationCidrBlock=INTERNET, GatewayId=gateway)
    return subnet


def test_the_commands_make_a_private_subnet_and_a_second_run_shares_the_gateway(aws):
    ec2 = aws.client("ec2")
    public = public_subnet(ec2)
    vpc = public["VpcId"]
    with pytest.raises(DeploymentError):
        refuse_closed_subnets([public["SubnetId"]], vpc, ec2)
    for block, price in (("10.9.0.96/27", "37 USD"), ("10.9.0.64/27", "your NAT gateway")):
        heading, *commands = private_subnet_advice([public], ["sg-1", "sg-2"], ec2).splitlines()
        assert price in heading
        *install, made = paste(['regrow() { echo "$@"; }', *commands], aws).splitlines()[-1].split()
        assert install == ["install", "--security-group-ids", "sg-1,sg-2", "--subnet-ids"]
        refuse_closed_subnets([made], vpc, ec2)
        (subnet,) = ec2.describe_subnets(SubnetIds=[made])["Subnets"]
        assert (subnet["CidrBlock"], subnet["AvailabilityZone"]) == (block, "us-east-1b")
    gateways = ec2.describe_nat_gateways(Filters=[{"Name": "vpc-id", "Values": [vpc]}])
    assert [one["SubnetId"] for one in gateways["NatGateways"]] == [public["SubnetId"]]


def test_a_full_vpc_and_one_without_internet_get_no_commands(aws):
    ec2 = aws.client("ec2")
    for subnet in (public_subnet(ec2, "10.9.0.128/25"), public_subnet(ec2, has_route=False)):
        assert private_subnet_advice([subnet], ["sg-1"], ec2) == ""
