"""EC2's launch templates: what an Auto Scaling group would launch now."""

from __future__ import annotations

from typing import Any

from functions.clients.aws import translate_errors
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Group, LaunchOption, TemplateVersion
from functions.errors import FailureKind, RetryableError

_PARAMETER = "resolve:ssm:"


class LaunchTemplatesClient:
    """`client` is a boto3 EC2 client."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def launches(self, group: Group) -> Launches:
        """Resolve `$Latest`, `$Default` and SSM parameters. Each template is read once.

        A deleted template raises RetryableError, because the group can then launch nothing.
        """
        named = dict.fromkeys(option.template for option in group.launch_options)
        resolved = {template: self._resolve(template) for template in named}
        options = tuple(
            _overridden(resolved[option.template], option) for option in group.launch_options
        )
        is_mixed = any(option.is_override for option in group.launch_options)
        return Launches(options, group.launch_configuration, is_mixed)

    def _resolve(self, named: TemplateVersion) -> Launch:
        found = self._describe(named)
        number = str(found["VersionNumber"])
        template = TemplateVersion(found["LaunchTemplateId"], found["LaunchTemplateName"], number)
        image = _image(found)
        if not image.startswith(_PARAMETER):
            return Launch(template, image)
        # EC2 reads the parameter with the caller's right ssm:GetParameters.
        value = read_or_unknown(lambda: _image(self._describe(template, ResolveAlias=True)))
        if isinstance(value, str) and not value.startswith("ami-"):
            value = Unknown(f"EC2 finds no image in {image}")
        return Launch(template, value, image_is_parameter=True)

    def _describe(self, template: TemplateVersion, **options: bool) -> dict[str, Any]:
        which = (
            {"LaunchTemplateId": template.id}
            if template.id
            else {"LaunchTemplateName": template.name}
        )
        with translate_errors("EC2", "DescribeLaunchTemplateVersions"):
            answer = self._client.describe_launch_template_versions(
                **which, Versions=[template.version], **options
            )
        if not answer["LaunchTemplateVersions"]:
            name = template.name or template.id
            raise RetryableError(
                f"the launch template {name} has no version {template.version}",
                kind=FailureKind.NO_TEMPLATE,
            )
        return dict(answer["LaunchTemplateVersions"][0])


def _image(version: dict[str, Any]) -> str:
    return str(version.get("LaunchTemplateData", {}).get("ImageId", ""))


def _overridden(launch: Launch, option: LaunchOption) -> Launch:
    image: str | Unknown = option.image or launch.image
    if option.image and not option.image.startswith("ami-"):
        image = Unknown(f"Regrow cannot resolve {option.image} outside a launch template")
    return Launch(launch.template, image, option.instance_type, launch.image_is_parameter)


def launch_options(group: dict[str, Any]) -> tuple[LaunchOption, ...]:
    """Convert the launch template or the mixed instances policy of DescribeAutoScalingGroups."""
    policy = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    base = template_version(policy.get("LaunchTemplateSpecification", group.get("LaunchTemplate")))
    if base is None:
        return ()
    overrides = tuple(
        LaunchOption(
            template_version(override.get("LaunchTemplateSpecification")) or base,
            override.get("InstanceType", ""),
            override.get("ImageId", ""),
            is_override=True,
        )
        for override in policy.get("Overrides", [])
    )
    return overrides or (LaunchOption(base),)


def template_version(specification: dict[str, str] | None) -> TemplateVersion | None:
    if not specification:
        return None
    return TemplateVersion(
        specification.get("LaunchTemplateId", ""),
        specification.get("LaunchTemplateName", ""),
        specification.get("Version", "$Default"),
    )
