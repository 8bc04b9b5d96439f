"""The client finds what a group would launch now, whichever way the group names it."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from botocore.stub import Stubber

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.launch_templates import LaunchTemplatesClient, launch_options
from functions.domain.disruption.outdated import Launches
from functions.domain.machine.facts import Unknown
from functions.errors import RetryableError
from tests.integration.functions.surroundings import Clients, a_group
from tests.model.builders import CLUSTER, WORKERS, group


def launches(ec2: Any, described: dict[str, Any]) -> Launches:
    """`described` is a part of the answer to DescribeAutoScalingGroups."""
    options = launch_options(described)
    return LaunchTemplatesClient(ec2).launches(replace(group(), launch_options=options))


def a_template(ec2: Any, name: str, first_image: str, *later_images: str) -> None:
    ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData={"ImageId": first_image})
    for image in later_images:
        data = {"ImageId": image}
        ec2.create_launch_template_version(LaunchTemplateName=name, LaunchTemplateData=data)


@pytest.mark.parametrize(
    ("named", "number"),
    [
        ({}, "1"),
        ({"Version": "$Default"}, "1"),
        ({"Version": "2"}, "2"),
        ({"Version": "$Latest"}, "3"),
    ],
)
def test_a_version_is_resolved_to_its_number_and_image(
    clients: Clients, named: dict[str, str], number: str
) -> None:
    ec2 = clients("ec2")
    a_template(ec2, "web", "ami-1", "ami-2", "ami-3")
    found = launches(ec2, {"LaunchTemplate": {"LaunchTemplateName": "web", **named}})
    (option,) = found.options
    assert (option.template.version, option.image) == (number, f"ami-{number}")
    assert found.allows_skip_matching


def test_an_override_may_have_its_own_template_or_image(clients: Clients) -> None:
    ec2 = clients("ec2")
    a_template(ec2, "web", "ami-1")
    a_template(ec2, "arm", "ami-a")
    overrides = [
        {"InstanceType": "m7i.large"},
        {"InstanceType": "m7g.large", "LaunchTemplateSpecification": {"LaunchTemplateName": "arm"}},
        {"InstanceRequirements": {}, "ImageId": "ami-2"},
    ]
    policy = {"LaunchTemplateSpecification": {"LaunchTemplateName": "web"}, "Overrides": overrides}
    found = launches(ec2, {"MixedInstancesPolicy": {"LaunchTemplate": policy}})
    assert [(one.instance_type, one.template.name, one.image) for one in found.options] == [
        ("m7i.large", "web", "ami-1"),
        ("m7g.large", "arm", "ami-a"),
        ("", "web", "ami-2"),
    ]
    assert not found.allows_skip_matching


def test_a_deleted_template_is_an_error(clients: Clients) -> None:
    with pytest.raises(RetryableError, match="NotFound"):
        launches(clients("ec2"), {"LaunchTemplate": {"LaunchTemplateName": "deleted"}})


def test_a_launch_configuration_is_read_with_the_group(clients: Clients) -> None:
    a_group(clients)
    (found,) = AutoScalingClient(clients("autoscaling")).groups(CLUSTER)
    assert {member.launch_configuration for member in found.members} == {WORKERS}
    assert LaunchTemplatesClient(clients("ec2")).launches(found) == Launches((), WORKERS)


@pytest.mark.parametrize("may_read", [True, False])
def test_the_image_in_a_parameter_needs_the_right_to_read_it(
    clients: Clients, may_read: bool
) -> None:
    def version(image: str) -> dict[str, Any]:
        names = {"LaunchTemplateId": "lt-1", "LaunchTemplateName": "web", "VersionNumber": 4}
        return {"LaunchTemplateVersions": [{**names, "LaunchTemplateData": {"ImageId": image}}]}

    # moto does not resolve aliases.
    ec2, call = clients("ec2"), "describe_launch_template_versions"
    with Stubber(ec2) as answers:
        answers.add_response(call, version("resolve:ssm:/images/web"))
        if may_read:
            resolving = {"LaunchTemplateId": "lt-1", "Versions": ["4"], "ResolveAlias": True}
            answers.add_response(call, version("ami-7"), resolving)
        else:
            answers.add_client_error(call, "SsmAccessDenied")
        found = launches(ec2, {"LaunchTemplate": {"LaunchTemplateId": "lt-1"}})
    assert found.options[0].template.version == "4"
    assert found.images == (("ami-7",) if may_read else ())
    assert isinstance(found.unknown, Unknown) is not may_read
    assert not found.allows_skip_matching
