"""Checks whether an image runs on the instance types that a group may use."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from botocore.exceptions import ClientError

from regrow.basics.errors import DeploymentError

_FREE_PLAN = "not eligible for Free Tier"
"""This part of EC2's error message shows that the account's plan forbids the instance type."""


def refuse_unfit_types(image: Mapping[str, Any], instance_types: Sequence[str], ec2: Any) -> None:
    """Raise DeploymentError for types that this region does not have, or that cannot run the image.

    Auto Scaling would try to launch such machines again and again, while the group's stack waits.

    `image` is an entry of DescribeImages. The error names only the first type that does not fit.
    """
    try:
        described = _describe_types(ec2, InstanceTypes=list(instance_types))
    except ClientError as refusal:
        error = refusal.response["Error"]
        if error["Code"] != "InvalidInstanceType":
            raise
        raise DeploymentError(f"instance_types: {error['Message']}") from refusal
    for instance_type in described:
        if not _can_run(instance_type, image):
            supported = instance_type["ProcessorInfo"]["SupportedArchitectures"]
            architectures = " and ".join(supported)
            image_id = image["ImageId"]
            image_architecture = image["Architecture"]
            type_name = instance_type["InstanceType"]
            raise DeploymentError(
                f"image {image_id} is for {image_architecture}, but "
                f"{type_name} runs {architectures}: use another image or instance type"
            )


def _describe_types(ec2: Any, **selection: Any) -> list[dict[str, Any]]:
    """Return the instance types from all pages of DescribeInstanceTypes.

    `selection` has the parameters of that call, such as `InstanceTypes` or `Filters`.
    """
    paginator = ec2.get_paginator("describe_instance_types")
    described: list[dict[str, Any]] = []
    for page in paginator.paginate(**selection):
        described.extend(page["InstanceTypes"])
    return described


def _can_run(instance_type: Mapping[str, Any], image: Mapping[str, Any]) -> bool:
    """Return whether the type has the image's architecture. An image that names none fits all."""
    architecture = image.get("Architecture")
    if not architecture:
        return True
    return architecture in instance_type["ProcessorInfo"]["SupportedArchitectures"]


def refuse_free_plan(image: Mapping[str, Any], instance_types: Sequence[str], ec2: Any) -> None:
    """Raise DeploymentError for types that an account on AWS's Free plan may not launch.

    Only a dry run shows this. Raise ClientError if the caller has no right to launch machines,
    because Auto Scaling needs this right too. All other errors say nothing about the type, because
    the groups launch machines in another way.
    """
    for name in instance_types:
        try:
            ec2.run_instances(
                ImageId=image["ImageId"], InstanceType=name, MinCount=1, MaxCount=1, DryRun=True
            )
        except ClientError as answer:
            error = answer.response["Error"]
            if error["Code"] == "UnauthorizedOperation":
                raise
            if _FREE_PLAN not in error["Message"]:
                continue
            alternatives = " or ".join(_free_types(image, ec2))
            raise DeploymentError(
                f"this account is on AWS's Free plan, which does not allow {name}: use "
                f"{alternatives}, or upgrade the plan"
            ) from answer


def _free_types(image: Mapping[str, Any], ec2: Any) -> list[str]:
    """Return the instance types that are eligible for the Free Tier and can run the image."""
    eligible = [{"Name": "free-tier-eligible", "Values": ["true"]}]
    described = _describe_types(ec2, Filters=eligible)
    suitable = [instance_type for instance_type in described if _can_run(instance_type, image)]
    return sorted(instance_type["InstanceType"] for instance_type in suitable)
