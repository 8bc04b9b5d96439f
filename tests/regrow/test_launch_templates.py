"""Which launch template a group uses, and the role that its machines get."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import Any

import boto3
import pytest
from moto import mock_aws

from regrow.existing.launch_templates import BOOT, templates_of
from regrow.existing.worker_role import worker_role_template

OWN_SCRIPT = {"UserData": b64encode(b"#!/bin/sh\nkubeadm join").decode(), "ImageId": "ami-1"}
WANTED = {"UserData": b64encode(f"#!/bin/sh\npython3 {BOOT}".encode()).decode()}


@pytest.mark.slow
@pytest.mark.parametrize("mixed", [False, True])
def test_the_version_is_the_one_that_the_group_uses(mixed):
    with mock_aws():
        ec2 = boto3.client("ec2", "us-east-1")
        autoscaling = boto3.client("autoscaling", "us-east-1")
        ec2.create_launch_template(LaunchTemplateName="own", LaunchTemplateData=OWN_SCRIPT)
        ec2.create_launch_template_version(LaunchTemplateName="own", LaunchTemplateData=WANTED)
        used = {"LaunchTemplateName": "own", "Version": "2"}
        policy = {"LaunchTemplate": {"LaunchTemplateSpecification": used}}
        chosen: dict[str, Any] = {"LaunchTemplate": used}
        if mixed:
            chosen = {"MixedInstancesPolicy": policy}
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName="workers",
            MinSize=0,
            MaxSize=0,
            AvailabilityZones=["us-east-1a"],
            **chosen,
        )
        (found,) = templates_of("workers", autoscaling, ec2)
        assert found.version == 2
        assert "boot.py" in found.user_data


def test_the_workers_role_is_a_stack_of_its_own_that_names_nothing_outside():
    template = json.loads(worker_role_template())
    known = {*template["Resources"], *template["Parameters"]}
    profile = template["Resources"]["WorkerInstanceProfile"]["Properties"]["InstanceProfileName"]
    assert profile == {"Fn::Sub": "regrow-${ClusterName}-worker"}
    assert set(references(template["Resources"])) <= known


def references(value):
    if isinstance(value, dict):
        for name, inside in value.items():
            if name == "Ref" and not inside.startswith("AWS::"):
                yield inside
            elif name == "Fn::GetAtt":
                yield inside[0]
            else:
                yield from references(inside)
    elif isinstance(value, list):
        for inside in value:
            yield from references(inside)
