"""Build an image in the local AWS, with a builder that is only played."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest
from moto.ec2.models import ec2_backends

from lab.cloud.extension import ACCOUNT, REGION
from regrow.aws.stack import ensure_stack
from regrow.basics.progress import Say
from regrow.cluster.file.builder import ImageSpec
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec
from regrow.cluster.images.builder import LIFETIME, PREPARED_TAG, Builder, stack_parameters
from regrow.cluster.images.building import carry_out, plan_image
from tests.lab.cloud.machines.rig import Aws, eventually

SPEC = ImageSpec("1.36.3")


def ensure_image(spec: ImageSpec, session: Any, say: Say) -> str:
    return carry_out(plan_image(spec, session), session, say)


@pytest.fixture(autouse=True)
def ec2_backend(aws: Aws) -> Any:  # noqa: ARG001 - whose backend it is
    backend = ec2_backends[ACCOUNT][REGION]
    backend.images.publish_stock()
    return backend


def start(aws: Aws, spec: ImageSpec = SPEC, lifetime: timedelta = LIFETIME) -> Builder:
    plan = plan_image(spec, aws)
    parameters = stack_parameters(spec, plan.stock, aws.client("ec2"), print)
    return Builder.start(plan.fingerprint, parameters, spec.rules.tags, aws, print, lifetime)


def stop(aws: Aws, instance_id: str) -> None:
    aws.client("ec2").stop_instances(InstanceIds=[instance_id])
    eventually(lambda: aws.state(instance_id) == "stopped")


def leave_prepared(aws: Aws, spec: ImageSpec = SPEC) -> str:
    """Leave a builder as a run does that is killed just before it makes the image."""
    instance_id = start(aws, spec).instance_id
    prepared = {"Key": PREPARED_TAG, "Value": "v1.36.3"}
    aws.client("ec2").create_tags(Resources=[instance_id], Tags=[prepared])
    stop(aws, instance_id)
    return instance_id


def cluster(**fields: Any) -> ClusterSpec:
    return parse_spec({"name": "mine", "kubernetes": "1.36.3", "workers": {"worker": {}}, **fields})


def deploy(aws: Aws, image_id: str) -> None:
    """Make a stack that stands for that of the cluster."""
    template = {
        "Parameters": {"ImageId": {"Type": "String"}},
        "Resources": {"Queue": {"Type": "AWS::SQS::Queue", "Properties": {"QueueName": "mine"}}},
    }
    formation = aws.client("cloudformation")
    ensure_stack(
        formation, "regrow-mine-cluster", json.dumps(template), {"ImageId": image_id}, print
    )
