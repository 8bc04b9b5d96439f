"""Decide whether a machine is outdated: by its launch template, its image, its age or its zone."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.etcd.quorum import quorum_size
from functions.domain.machine.facts import Unknown
from functions.domain.objects.durations import duration_text
from functions.domain.objects.resources import (
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Role,
    TemplateVersion,
)
from functions.domain.policy.renewal_tags import read_renewal_tags

# EC2 sets these tags on each instance that is launched from a template.
_TEMPLATE_TAG = "aws:ec2launchtemplate:id"
_VERSION_TAG = "aws:ec2launchtemplate:version"
_ENDED = (InstanceState.SHUTTING_DOWN, InstanceState.TERMINATED)


@dataclass(frozen=True)
class Launch:
    """A launch option of a group after its aliases are resolved: its version is a number.

    An empty `instance_type` stands for any type. `image` is Unknown if the template names an SSM
    parameter that could not be read.
    """

    template: TemplateVersion
    image: str | Unknown
    instance_type: str = ""
    image_is_parameter: bool = False


@dataclass(frozen=True)
class Launches:
    """What a group would launch now. It has either `options` or a launch configuration."""

    options: tuple[Launch, ...] = ()
    launch_configuration: str = ""
    is_mixed: bool = False

    @property
    def unknown(self) -> Unknown | None:
        """Return why an image is not known, None if all are."""
        images = (option.image for option in self.options)
        return next((image for image in images if isinstance(image, Unknown)), None)

    @property
    def images(self) -> tuple[str, ...]:
        images = {option.image for option in self.options if isinstance(option.image, str)}
        return tuple(sorted(images - {""}))

    @property
    def fingerprint(self) -> str:
        """Return a text that changes with a template or an image. Check `unknown` first."""
        versions = {f"{option.template.id}:{option.template.version}" for option in self.options}
        return " ".join([*sorted(versions), *self.images]) or self.launch_configuration

    @property
    def allows_skip_matching(self) -> bool:
        """Return whether `SkipMatching` selects exactly the machines of other template versions.

        It does not support SSM parameters, launch configurations and attribute-based selection.
        With a list of instance types, it also replaces machines of types that have left the list.
        """
        has_parameter = any(option.image_is_parameter for option in self.options)
        return bool(self.options) and not self.is_mixed and not has_parameter


class OutdatedBy(Enum):
    LAUNCH_TEMPLATE = "launch-template"
    IMAGE = "image"
    AGE = "age"
    ZONE = "zone"


@dataclass(frozen=True)
class Outdated:
    by: OutdatedBy
    reason: str


def outdated_machines(
    group: Group,
    instances: Iterable[Instance],
    launches: Launches | Unknown,
    now: datetime,
    *,
    by_zone: bool = True,
) -> dict[InstanceId, Outdated | Unknown]:
    """Return the group's machines that are outdated, or may be. The others are left out.

    So are machines that leave anyway, and those in standby or in a warm pool.
    """
    max_age = read_renewal_tags(group.tags).max_age
    by_id = {instance.id: instance for instance in instances}
    found: dict[InstanceId, Outdated | Unknown] = {}
    for member in group.members:
        instance = by_id.get(member.id)
        if member.terminating or member.out_of_rotation or (instance and instance.state in _ENDED):
            continue
        if instance is None:
            found[member.id] = Unknown("EC2 does not list the instance")
        elif why := why_outdated(member, instance, launches, max_age, now):
            found[member.id] = why
    if by_zone and not found and (machine := misplaced_control_plane(group, by_id, now)):
        reason = f"its zone {by_id[machine].zone} holds the majority of etcd"
        found[machine] = Outdated(OutdatedBy.ZONE, reason)
    return found


def misplaced_control_plane(
    group: Group, instances: Mapping[InstanceId, Instance], launched_before: datetime
) -> InstanceId | None:
    """Return a control plane of the zone that holds the majority, if three zones are there.

    Auto Scaling launches its successor in the emptiest zone.
    """
    if group.role is not Role.CONTROL_PLANE or min(len(group.zones), group.desired_machines) < 3:
        return None
    serving = [instances[one.id] for one in group.members if one.in_service and one.id in instances]
    sizes = Counter(instance.zone for instance in serving if instance.state not in _ENDED)
    crowded = [
        instance
        for instance in serving
        if sizes[instance.zone] >= quorum_size(group.desired_machines)
        if instance.launched_at < launched_before.replace(microsecond=0)
    ]
    newest = max(crowded, key=lambda instance: (instance.launched_at, instance.id), default=None)
    return newest.id if newest else None


def why_outdated(
    member: GroupInstance,
    instance: Instance,
    launches: Launches | Unknown,
    max_age: timedelta | None,
    now: datetime,
) -> Outdated | Unknown | None:
    """Return None if the machine is current. Its age counts from EC2's `LaunchTime`."""
    changed = launches if isinstance(launches, Unknown) else _changed(member, instance, launches)
    age = now - instance.launched_at
    if not isinstance(changed, Outdated) and max_age and age > max_age:
        reason = f"it is {_age_text(age)} old, and the maximum age is {_age_text(max_age)}"
        return Outdated(OutdatedBy.AGE, reason)
    return changed


def _changed(
    member: GroupInstance, instance: Instance, launches: Launches
) -> Outdated | Unknown | None:
    if wanted := launches.launch_configuration:
        if member.launch_configuration == wanted:
            return None
        reason = f"it is not from the group's launch configuration {wanted}"
        return Outdated(OutdatedBy.LAUNCH_TEMPLATE, reason)
    # With attribute-based selection, only Auto Scaling knows which option a type belongs to.
    options = [
        option
        for option in launches.options
        if option.instance_type in ("", instance.instance_type)
    ] or list(launches.options)
    if not options:
        return None
    template = _launched_from(member, instance)
    of_template = [option for option in options if template and option.template.id == template.id]
    if not template or not of_template:
        reason = f"it is not from the group's launch template {options[0].template.name}"
        return Outdated(OutdatedBy.LAUNCH_TEMPLATE, reason)
    if not template.version.isdigit():
        return Unknown(f"AWS gives no number for its launch template version {template.version}")
    of_version = [option for option in of_template if option.template.version == template.version]
    if not of_version:
        return _other_version(template, instance, of_template[0])
    return _other_image(instance, of_version)


def _launched_from(member: GroupInstance, instance: Instance) -> TemplateVersion | None:
    """The tags come first, because they always have the version as a number."""
    if _TEMPLATE_TAG in instance.tags and _VERSION_TAG in instance.tags:
        return TemplateVersion(instance.tags[_TEMPLATE_TAG], "", instance.tags[_VERSION_TAG])
    return member.template


def _other_version(template: TemplateVersion, instance: Instance, wanted: Launch) -> Outdated:
    reason = (
        f"it has launch template version {template.version}, "
        f"and its group launches version {wanted.template.version}"
    )
    if isinstance(wanted.image, str) and wanted.image not in ("", instance.image):
        reason += f" with the image {wanted.image}"
    return Outdated(OutdatedBy.LAUNCH_TEMPLATE, reason)


def _other_image(instance: Instance, options: list[Launch]) -> Outdated | Unknown | None:
    images = [option.image for option in options]
    if instance.image in images:
        return None
    if unknown := next((image for image in images if isinstance(image, Unknown)), None):
        return unknown
    if not instance.image or not all(images):
        return Unknown("EC2 names no image for the instance or for its launch template")
    reason = f"it has the image {instance.image}, and its group launches {images[0]}"
    return Outdated(OutdatedBy.IMAGE, reason)


def _age_text(age: timedelta) -> str:
    if age.days < 2:
        return duration_text(timedelta(minutes=age // timedelta(minutes=1)))
    hours = age.seconds // 3600
    return f"{age.days} days {hours} h" if hours else f"{age.days} days"
