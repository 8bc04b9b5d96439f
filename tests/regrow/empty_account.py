"""An account in moto, for commands that find no installation or a part of one."""

from __future__ import annotations

import io
import json
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import boto3
import pytest
from click.testing import CliRunner, Result
from moto import mock_aws
from moto.autoscaling.responses import AutoScalingResponse
from moto.core import DEFAULT_ACCOUNT_ID
from moto.core.responses import ActionResult
from moto.ec2.models import ec2_backends

from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.cli import main
from tests.regrow.kubernetes_server import Objects, kubernetes_server

REGION = "us-east-1"
NOW = datetime.now(UTC)


@dataclass
class Account:
    objects: Objects
    groups: dict[str, list[str]]
    instances: dict[str, dict[str, object]]

    def run(self, *arguments: str, region: str = REGION) -> Result:
        return CliRunner().invoke(main, [*arguments, "--region", region])

    def terminate(self, instance: str) -> None:
        boto3.client("ec2", REGION).terminate_instances(InstanceIds=[instance])


@pytest.fixture
def account(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Account]:
    """Yield an account with two groups without Regrow's tags, and a control plane in no group."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "testing")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "testing")
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    # moto does not implement instance refreshes.
    monkeypatch.setattr(
        AutoScalingResponse,
        "describe_instance_refreshes",
        lambda _: ActionResult({"InstanceRefreshes": []}),
        raising=False,
    )
    with mock_aws():
        ec2, autoscaling = boto3.client("ec2", REGION), boto3.client("autoscaling", REGION)
        subnet = ec2.describe_subnets()["Subnets"][0]["SubnetId"]
        image = "ami-0123456789abcdef0"
        ec2.create_launch_template(
            LaunchTemplateName="workers",
            LaunchTemplateData={"ImageId": image, "InstanceType": "t3.medium"},
        )
        for name, count in (("batch", 2), ("web", 3)):
            autoscaling.create_auto_scaling_group(
                AutoScalingGroupName=name,
                MinSize=0,
                MaxSize=9,
                DesiredCapacity=count,
                VPCZoneIdentifier=subnet,
                LaunchTemplate={"LaunchTemplateName": "workers", "Version": "$Latest"},
            )
        ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1, SubnetId=subnet)
        for instance in ec2_backends[DEFAULT_ACCOUNT_ID][REGION].all_instances():
            instance.launch_time = (NOW - timedelta(days=30)).strftime("%Y-%m-%dT%H:%M:%S.000Z")
        described = autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]
        groups = {
            group["AutoScalingGroupName"]: [each["InstanceId"] for each in group["Instances"]]
            for group in described
        }
        instances = {
            each["InstanceId"]: each
            for reservation in ec2.describe_instances()["Reservations"]
            for each in reservation["Instances"]
        }
        objects = Objects()
        with kubernetes_server(objects, tmp_path / "config"):
            yield Account(objects, groups, instances)
        assert objects.writes == []


def join_all(account: Account, silent: str = "") -> None:
    in_groups = {machine for members in account.groups.values() for machine in members}
    for machine, instance in account.instances.items():
        account.objects.add_node(
            instance,
            NOW,
            silent_for=timedelta(minutes=12 if machine == silent else 0),
            control_plane=machine not in in_groups,
        )


def tag_group(**joins):
    """Put Regrow's tags on one group. No Node belongs to the group, as if it had no machines."""
    tags = {"regrow:cluster": "prod", "regrow:role": "worker", **joins}
    group = {"ResourceId": "web", "ResourceType": "auto-scaling-group", "PropagateAtLaunch": False}
    boto3.client("autoscaling", REGION).create_or_update_tags(
        Tags=[{**group, "Key": key, "Value": value} for key, value in tags.items()]
    )


def install_functions(cluster, **settings):
    """Create Regrow's functions for a cluster, with these settings."""
    iam, functions = boto3.client("iam", REGION), boto3.client("lambda", REGION)
    trusted = {"Service": "lambda.amazonaws.com"}
    statement = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": trusted}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    role = iam.create_role(RoleName=f"regrow-{cluster}", AssumeRolePolicyDocument=policy)
    code = io.BytesIO()
    with zipfile.ZipFile(code, "w") as archive:
        archive.writestr("app.py", "")
    for name in ("drill", "read"):
        functions.create_function(
            FunctionName=f"regrow-{cluster}-{name}",
            Runtime="python3.13",
            Role=role["Role"]["Arn"],
            Handler="app.read",
            Code={"ZipFile": code.getvalue()},
            Environment={"Variables": {VERSION_VARIABLE: own_version(), **settings}},
        )


def functions_left():
    listed = boto3.client("lambda", REGION).list_functions()["Functions"]
    return sorted(function["FunctionName"] for function in listed)


def give_to_regrow(group, **tags):
    tags = {"cluster": "prod", "role": "worker", "joins": "by-itself", **tags}
    of_group = {
        "ResourceId": group,
        "ResourceType": "auto-scaling-group",
        "PropagateAtLaunch": False,
    }
    boto3.client("autoscaling", REGION).create_or_update_tags(
        Tags=[{**of_group, "Key": f"regrow:{key}", "Value": value} for key, value in tags.items()]
    )
