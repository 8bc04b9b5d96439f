"""New functions run in every zone that has machines, so that healing outlasts a zone."""

from __future__ import annotations

import boto3
import pytest
from moto import mock_aws

from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.eks import EksCluster
from regrow.existing.network import network_of
from tests.model.builders import group, member


class Vpc:
    def __init__(self):
        self.ec2 = boto3.client("ec2", "us-east-1")
        self.id = self.ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        self._count = 0

    def subnet(self, zone, *, public=False):
        self._count += 1
        subnet = self.ec2.create_subnet(
            VpcId=self.id, CidrBlock=f"10.0.{self._count}.0/24", AvailabilityZone=f"us-east-1{zone}"
        )["Subnet"]["SubnetId"]
        table = self.ec2.create_route_table(VpcId=self.id)["RouteTable"]["RouteTableId"]
        self.ec2.associate_route_table(RouteTableId=table, SubnetId=subnet)
        if public:
            gateway = self.ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
            way_out = {"GatewayId": gateway}
        else:
            gateway = self.ec2.create_nat_gateway(SubnetId=subnet)["NatGateway"]["NatGatewayId"]
            way_out = {"NatGatewayId": gateway}
        self.ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", **way_out)
        return subnet

    def security_group(self):
        self._count += 1
        made = self.ec2.create_security_group(
            GroupName=f"group-{self._count}", Description="of machines", VpcId=self.id
        )
        return made["GroupId"]

    def group(self, subnet, size, security_groups=()):
        launched = self.ec2.run_instances(
            ImageId="ami-1",
            MinCount=size,
            MaxCount=size,
            SubnetId=subnet,
            SecurityGroupIds=list(security_groups) or [self.security_group()],
        )
        return group(*(member(instance["InstanceId"]) for instance in launched["Instances"]))


@pytest.fixture
def vpc(monkeypatch):
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    with mock_aws():
        yield Vpc()


def test_groups_of_one_zone_each_give_one_subnet_for_each_zone_with_a_way_out(vpc):
    in_a, also_in_a, in_b = vpc.subnet("a"), vpc.subnet("a"), vpc.subnet("b")
    of_largest = vpc.security_group()
    groups = [
        vpc.group(also_in_a, 1),
        vpc.group(in_a, 2, [of_largest]),
        vpc.group(in_b, 1),
        vpc.group(vpc.subnet("c", public=True), 1),
    ]
    assert network_of(groups, None, vpc.ec2) == Network(tuple(sorted((in_a, in_b))), (of_largest,))


def test_lambda_gets_no_more_security_groups_than_it_takes(vpc):
    six = [vpc.security_group() for _ in range(6)]
    network = network_of([vpc.group(vpc.subnet("a"), 1, six)], None, vpc.ec2)
    assert len(network.security_group_ids) == 5


def test_on_eks_the_functions_borrow_no_security_group_of_a_node_group(vpc):
    eks = EksCluster("big", "https://big.eks.amazonaws.com", "YQ==", "API", "sg-of-cluster")
    network = network_of([vpc.group(vpc.subnet("a"), 1)], eks, vpc.ec2)
    assert network.security_group_ids == ("sg-of-cluster",)
