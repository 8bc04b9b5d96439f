"""`regrow install` names the rules that keep the functions from the kubelets' port."""

from __future__ import annotations

import shlex
from dataclasses import replace
from types import SimpleNamespace

import boto3
import pytest
from botocore.stub import Stubber
from moto import mock_aws

from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.install_checks import _kubelet_port as check_port
from tests.model.builders import instance

EVERYWHERE = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}


@pytest.fixture
def vpc():
    """Yield a worker and the functions' network, each with a new security group."""
    with mock_aws():
        ec2 = boto3.client("ec2", "us-east-1")
        vpc_id = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        subnet = ec2.create_subnet(VpcId=vpc_id, CidrBlock="10.0.1.0/24")["Subnet"]["SubnetId"]
        functions, workers = (
            ec2.create_security_group(GroupName=name, Description=name, VpcId=vpc_id)["GroupId"]
            for name in ("functions", "workers")
        )
        (launched,) = ec2.run_instances(
            ImageId="ami-12c6146b",
            MinCount=1,
            MaxCount=1,
            SubnetId=subnet,
            SecurityGroupIds=[workers],
        )["Instances"]
        worker = replace(instance(), id=launched["InstanceId"])
        api = ApiServer("https://10.0.0.10:6443", "YQ==")
        network = Network((subnet,), (functions,))
        cluster = ExistingCluster("prod", "v1.34.3", api, (), (worker,), network)
        yield SimpleNamespace(ec2=ec2, cluster=cluster, functions=functions, workers=workers)


def tcp(first, last, cidr):
    return {"IpProtocol": "tcp", "FromPort": first, "ToPort": last, "IpRanges": [{"CidrIp": cidr}]}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "result"),
    [
        (tcp(10250, 10250, "10.0.1.0/24"), "ok"),
        (tcp(1025, 65535, "10.0.0.0/16"), "ok"),
        (EVERYWHERE, "ok"),
        (tcp(10251, 65535, "10.0.0.0/16"), "note"),
        (tcp(10250, 10250, "10.0.1.0/25"), "note"),
        (tcp(10250, 10250, "10.0.1.0/24") | {"IpProtocol": "udp"}, "note"),
    ],
)
def test_a_rule_must_cover_the_port_and_the_whole_subnet_of_the_functions(vpc, rule, result):
    vpc.ec2.authorize_security_group_ingress(GroupId=vpc.workers, IpPermissions=[rule])
    assert check_port(vpc.cluster, vpc.ec2).result == result


def test_each_missing_rule_comes_with_the_command_that_adds_it(vpc):
    vpc.ec2.revoke_security_group_egress(GroupId=vpc.functions, IpPermissions=[EVERYWHERE])
    rules = [("egress", vpc.functions, vpc.workers), ("ingress", vpc.workers, vpc.functions)]
    commands = check_port(vpc.cluster, vpc.ec2).fix.splitlines()
    for command, (direction, group, other) in zip(commands, rules, strict=True):
        assert shlex.split(command) == [
            *("aws", "ec2", f"authorize-security-group-{direction}", "--group-id", group),
            "--ip-permissions",
            f"IpProtocol=tcp,FromPort=10250,ToPort=10250,UserIdGroupPairs=[{{GroupId={other}}}]",
        ]
        assert check_port(vpc.cluster, vpc.ec2).result == "note"
        rule = {"IpProtocol": "tcp", "FromPort": 10250, "ToPort": 10250}
        getattr(vpc.ec2, f"authorize_security_group_{direction}")(
            GroupId=group, IpPermissions=[rule | {"UserIdGroupPairs": [{"GroupId": other}]}]
        )
    assert check_port(vpc.cluster, vpc.ec2).result == "ok"


def test_functions_outside_of_a_vpc_get_a_note(vpc):
    check = check_port(replace(vpc.cluster, network=Network()), vpc.ec2)
    assert (check.result, "outside of a VPC" in check.text) == ("note", True)


def test_a_missing_right_to_read_does_not_stop_the_installation(vpc):
    with Stubber(vpc.ec2) as answers:
        answers.add_client_error("describe_instances", "UnauthorizedOperation")
        check = check_port(vpc.cluster, vpc.ec2)
    assert (check.result, "could not be checked" in check.text) == ("note", True)
