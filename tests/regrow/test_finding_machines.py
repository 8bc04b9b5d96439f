"""The command finds the machines of a cluster that Regrow does not know yet."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import boto3
import pytest
from moto import mock_aws

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.domain.objects.resources import CONTROL_PLANE_LABEL
from regrow.errors import UserMustActError
from regrow.existing.inspection import find_machines
from tests.model.builders import machine, node

REGION = "us-east-1"
IMAGE = "ami-0123456789abcdef0"


@pytest.fixture(autouse=True)
def aws(monkeypatch):
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    with mock_aws():
        yield


def start_group(name, machines):
    """Start a group in a VPC of its own. All these VPCs use the same addresses."""
    ec2 = boto3.client("ec2", REGION)
    vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.0.0.0/24")["Subnet"]["SubnetId"]
    template = {"ImageId": IMAGE, "InstanceType": "t3.medium"}
    ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData=template)
    boto3.client("autoscaling", REGION).create_auto_scaling_group(
        AutoScalingGroupName=name,
        MinSize=0,
        MaxSize=9,
        DesiredCapacity=machines,
        VPCZoneIdentifier=subnet,
        LaunchTemplate={"LaunchTemplateName": name, "Version": "$Latest"},
    )
    return vpc


def machines_in(vpc):
    """Return the id of each instance by its address."""
    in_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
    reservations = boto3.client("ec2", REGION).describe_instances(Filters=in_vpc)["Reservations"]
    return {
        instance["PrivateIpAddress"]: instance["InstanceId"]
        for reservation in reservations
        for instance in reservation["Instances"]
    }


def nodes_at(addresses, **changes):
    """Return Nodes without a provider ID, as plain kubeadm, k3s and RKE2 create them."""
    usual: dict[str, Any] = {"provider_id": "", "created_at": datetime.now(UTC)}
    return [
        node(machine(number), name=f"worker-{number}", addresses=(at,), **usual | changes)
        for number, at in enumerate(addresses)
    ]


def groups_of(nodes):
    ec2 = Ec2Client(boto3.client("ec2", REGION))
    autoscaling = AutoScalingClient(boto3.client("autoscaling", REGION))
    return [group.name for group in find_machines("prod", nodes, ec2, autoscaling).groups]


def test_a_group_at_the_same_addresses_in_another_vpc_is_left_alone():
    prod = machines_in(start_group("prod", machines=3))
    staging = machines_in(start_group("staging", machines=2))
    assert staging.keys() < prod.keys()
    assert groups_of(nodes_at(prod)) == ["prod"]


def test_the_address_of_a_dead_machine_does_not_count_for_another_vpc():
    alive = machines_in(start_group("prod", machines=3)).keys()
    staging = machines_in(start_group("staging", machines=4)).keys()
    nodes = [*nodes_at(alive), *nodes_at(staging - alive, ready=False)]
    with pytest.raises(UserMustActError, match="several VPCs"):
        groups_of(nodes)


def test_a_group_that_got_the_address_of_a_dead_machine_is_left_alone():
    others = machines_in(start_group("others", machines=1))
    died_before = {"ready": False, "created_at": datetime.now(UTC) - timedelta(days=9)}
    assert groups_of(nodes_at(others, **died_before)) == []
    assert groups_of(nodes_at(others, ready=False)) == ["others"]


def test_the_user_chooses_between_vpcs_that_match_equally_well(monkeypatch):
    start_group("prod", machines=1)
    vpc = start_group("staging", machines=1)
    nodes = nodes_at(machines_in(vpc))
    with pytest.raises(UserMustActError, match="export REGROW_VPC=vpc-"):
        groups_of(nodes)
    monkeypatch.setenv("REGROW_VPC", vpc)
    assert groups_of(nodes) == ["staging"]


def test_a_node_that_names_its_instance_shows_the_vpc():
    machines = machines_in(start_group("prod", machines=2))
    start_group("staging", machines=2)
    _, instance = machines.popitem()
    named = node(machine(9), name="named", provider_id=f"aws:///us-east-1a/{instance}")
    assert groups_of([named, *nodes_at(machines)]) == ["prod"]


@pytest.mark.parametrize("label", [CONTROL_PLANE_LABEL, "node-role.kubernetes.io/etcd"])
def test_a_group_of_control_planes_is_not_offered_as_a_group_of_workers(label):
    servers = machines_in(start_group("servers", machines=1))
    assert groups_of(nodes_at(servers, labels={label: "true"})) == []


class WithSecondaryAddresses(Ec2Client):
    """Give each instance 10.0.0.N the secondary address 10.0.9.N. moto lacks the filter for it."""

    def at_secondary_addresses(self, addresses):
        primary = [one.replace("10.0.9.", "10.0.0.") for one in addresses]
        return tuple(
            replace(one, private_addresses=(one.address, one.address.replace("10.0.0.", "10.0.9.")))
            for one in self.at_addresses(primary)
        )


def test_only_ready_nodes_lead_to_a_group_by_secondary_addresses_and_only_in_their_vpc():
    prod = machines_in(start_group("prod", machines=3))
    start_group("staging", machines=2)
    secondary = [address.replace("10.0.0.", "10.0.9.") for address in prod]
    ec2 = WithSecondaryAddresses(boto3.client("ec2", REGION))
    autoscaling = AutoScalingClient(boto3.client("autoscaling", REGION))
    found = find_machines("prod", nodes_at(secondary), ec2, autoscaling)
    assert [group.name for group in found.groups] == ["prod"]
    assert not find_machines("prod", nodes_at(secondary, ready=False), ec2, autoscaling).groups
