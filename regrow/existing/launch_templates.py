"""Read with which launch templates and images a group launches its machines."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, read_tags
from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import names
from regrow.aws.groups import group_named, groups_with
from regrow.basics.errors import DeploymentError

BOOT = "/opt/regrow/node/boot.py"
"""The path of Regrow's boot program on a machine."""
_DELETED = (
    "InvalidLaunchTemplateId.NotFound",
    "InvalidLaunchTemplateId.VersionNotFound",
    "InvalidLaunchTemplateName.NotFoundException",
)
"""EC2's error codes for a launch template or a version that no longer exists."""


@dataclass(frozen=True)
class LaunchTemplate:
    """The version of a template that a group uses.

    - `data` is the version's `LaunchTemplateData`, as EC2 returns it.
    - `named_as` is what the group calls the version: its number, `$Latest` or `$Default`.
    """

    id: str
    version: int
    data: dict[str, Any] = field(compare=False)
    description: str = ""
    named_as: str = ""

    @property
    def user_data(self) -> str:
        """The decoded user data. It is empty if the template has none."""
        encoded = self.data.get("UserData", "")
        return b64decode(encoded).decode(errors="replace")

    @property
    def profile(self) -> str:
        """The name of the machines' instance profile. It is empty if they have none."""
        profile = self.data.get("IamInstanceProfile", {})
        if name := profile.get("Name"):
            return str(name)
        arn = profile.get("Arn", "")
        return str(arn.rpartition("/")[2])

    @property
    def boots_with_regrow(self) -> bool:
        """Return whether its machines can only join if Regrow lets them in."""
        return BOOT in self.user_data

    def needs_regrow(self, cluster: str) -> bool:
        """Return whether its machines need something that `regrow uninstall` deletes."""
        return self.boots_with_regrow or self.profile == profile_of(cluster)


@dataclass
class Launches:
    """A group's `LaunchTemplate` or its `MixedInstancesPolicy`, as Auto Scaling returns them.

    Both are empty if the group has a launch configuration.
    """

    group: str
    template: dict[str, str]
    mixed_policy: dict[str, Any]

    @property
    def overrides(self) -> list[dict[str, Any]]:
        """The instance types of a mixed policy. Each may have its own template or image."""
        return list(self.mixed_policy.get("LaunchTemplate", {}).get("Overrides", ()))

    @property
    def references(self) -> list[dict[str, str]]:
        """Each place that names a template and its version."""
        holders = [self.mixed_policy.get("LaunchTemplate", {}), *self.overrides]
        found = [self.template, *(holder.get("LaunchTemplateSpecification") for holder in holders)]
        return [reference for reference in found if reference]

    def templates(self, ec2: Any) -> tuple[LaunchTemplate, ...]:
        """Read the templates. Deleted ones are left out, because they launch no machines."""
        templates = []
        for reference in self.references:
            if template := _read_template(reference, ec2):
                reference["LaunchTemplateId"] = template.id
                templates.append(template)
        return tuple(dict.fromkeys(templates))

    def use(self, template: LaunchTemplate, version: str) -> None:
        """Name another version in place of one of `templates`. This changes nothing in AWS."""
        for reference in self.references:
            named = (reference.get("LaunchTemplateId"), reference.get("Version", "$Default"))
            if named == (template.id, template.named_as):
                reference["Version"] = version


def launches_of(group: str, autoscaling: Any) -> Launches:
    found = group_named(group, autoscaling)
    if found is None:
        raise DeploymentError(f"the group {group} no longer exists")
    return _launches(found)


def all_launches(autoscaling: Any) -> list[Launches]:
    """Read all groups of the region, because groups of any cluster may share a template."""
    return [_launches(group) for group in groups_with({}, autoscaling)]


def _launches(group: Mapping[str, Any]) -> Launches:
    template, policy = group.get("LaunchTemplate", {}), group.get("MixedInstancesPolicy", {})
    return Launches(group["AutoScalingGroupName"], template, policy)


def templates_of(group: str, autoscaling: Any, ec2: Any) -> tuple[LaunchTemplate, ...]:
    return launches_of(group, autoscaling).templates(ec2)


def _read_template(specification: Mapping[str, str], ec2: Any) -> LaunchTemplate | None:
    """Return the template, or None if it was deleted."""
    # A group names its template by id or by name.
    key = "LaunchTemplateName"
    if "LaunchTemplateId" in specification:
        key = "LaunchTemplateId"
    try:
        version = specification.get("Version", "$Default")
        answer = ec2.describe_launch_template_versions(
            **{key: specification[key]},
            Versions=[version],
            # The image may be the name of an SSM parameter.
            ResolveAlias=True,
        )
    except ClientError as error:
        if error_code(error) in _DELETED:
            return None
        raise
    return replace(_template(answer["LaunchTemplateVersions"][0]), named_as=version)


def _template(version: Mapping[str, Any]) -> LaunchTemplate:
    """Convert one item of EC2's `LaunchTemplateVersions`."""
    return LaunchTemplate(
        id=version["LaunchTemplateId"],
        version=version["VersionNumber"],
        data=version["LaunchTemplateData"],
        description=version.get("VersionDescription", ""),
    )


def all_versions(template_id: str, ec2: Any) -> list[LaunchTemplate]:
    """Read every version of a template, from all pages of EC2's answer."""
    paginator = ec2.get_paginator("describe_launch_template_versions")
    versions: list[LaunchTemplate] = []
    for page in paginator.paginate(LaunchTemplateId=template_id):
        versions += map(_template, page["LaunchTemplateVersions"])
    return versions


def profile_of(cluster: str) -> str:
    """Return the instance profile of machines that Regrow lets in."""
    return names.resource(cluster, "worker")


@dataclass(frozen=True)
class Image:
    """`architecture` is None if EC2 has no such image. `kubernetes` is its tag, or empty."""

    id: str
    architecture: str | None
    kubernetes: str


def read_image(image_id: str, ec2: Any) -> Image:
    try:
        found = ec2.describe_images(ImageIds=[image_id])["Images"]
    except ClientError as error:
        if not error_code(error).startswith("InvalidAMIID."):
            raise
        found = []
    if not found:
        return Image(image_id, None, "")
    (image,) = found
    return Image(image_id, image.get("Architecture", ""), read_tags(image).get(VERSION_TAG, ""))
