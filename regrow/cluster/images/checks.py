"""Checks whether a group can launch its image, and whether its machines could join."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.objects.printable import excerpt
from functions.domain.objects.resources import VERSION_TAG
from regrow.aws.image_features import tag_of
from regrow.aws.instance_types import refuse_unfit_types, try_launches
from regrow.aws.lookups import if_allowed
from regrow.aws.template_files import defaults
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.basics.version import numbers_of

Image = Mapping[str, Any]
"""One image, as EC2's DescribeImages returns it."""
OLDEST_CONTROL_PLANE = (1, 34)
"""Kubernetes 1.33 comes with etcdctl 3.5, which cannot report what Regrow has to know."""
TO_BE_BUILT = "an image that Regrow builds"
"""Stands for the id of an image while the file names only a version of Kubernetes."""


def minor_of_image(image_id: str, ec2: Any, to_be_built: str = "") -> tuple[int, ...]:
    if image_id == TO_BE_BUILT:
        return _minor(to_be_built)
    return _minor(tag_of(read_image(image_id, ec2), VERSION_TAG) or "")


def image_of(
    template: Path,
    given: Mapping[str, str],
    ec2: Any,
    say: Say,
    *,
    controls: bool = False,
) -> dict[str, str]:
    """Check a group's image. Return the given parameters, and the root disk as `RootDevice`.

    The template needs that name to give the root disk the wanted size. `controls` means that the
    image is for new control planes.

    Raises DeploymentError if EC2 cannot launch the image, or if `mint` would refuse its machines:

    - The image does not exist, or has no tag with its version of Kubernetes.
    - `controls` is set, and that version is older than OLDEST_CONTROL_PLANE.
    - An instance type cannot run the image.
    - The image's disk is larger than the wanted disk.
    """
    image_id = given["ImageId"]
    if image_id == TO_BE_BUILT:
        return dict(given)
    image = read_image(image_id, ec2)
    _refuse_unfit_version(image_id, image, controls=controls)
    parameters = defaults(template) | dict(given)
    wanted_types = instance_types_of(parameters)
    with if_allowed(say):
        refuse_unfit_types(image, wanted_types, ec2)
        try_launches(image_id, wanted_types, ec2)
    disk_gib = _root_disk_gib(image)
    wanted_gib = int(parameters["VolumeSizeGiB"])
    if disk_gib > wanted_gib:
        raise DeploymentError(
            f"image {image_id} has a disk of {disk_gib} GiB, and disk_gib is {wanted_gib}"
        )
    if device := image.get("RootDeviceName"):
        return {**given, "RootDevice": device}
    return dict(given)


def _refuse_unfit_version(image_id: str, image: Image, *, controls: bool) -> None:
    """Raise DeploymentError if the image has no tag with its version of Kubernetes.

    If `controls` is set, also refuse a version that is older than OLDEST_CONTROL_PLANE.

    The tag is `regrow:kubernetes-version`, with a value such as v1.36.3.
    """
    version = tag_of(image, VERSION_TAG)
    if version is None:
        raise DeploymentError(
            f"image {image_id} has no tag {VERSION_TAG} that this account sees; "
            "see `regrow runbook docs/images.md`"
        )
    if controls:
        refuse_old_control_planes(f"image {image_id} has Kubernetes {excerpt(version)}", version)


def refuse_old_control_planes(finding: str, version: str) -> None:
    if _minor(version) < OLDEST_CONTROL_PLANE:
        oldest = ".".join(map(str, OLDEST_CONTROL_PLANE))
        raise DeploymentError(f"{finding}; control planes need {oldest} or newer")


def instance_types_of(parameters: Mapping[str, str]) -> list[str]:
    """Return the instance types that a group's parameters name, sorted and without repeats."""
    types = set()
    for name, value in parameters.items():
        # An instance type that the group does not use is an empty text.
        if name.endswith("InstanceType") and value != "":
            types.add(value)
    return sorted(types)


def _root_disk_gib(image: Image) -> int:
    """Return the size of the image's root disk, or 0 if the image does not say it."""
    for mapping in image.get("BlockDeviceMappings", ()):
        root_device = image.get("RootDeviceName")
        if "Ebs" in mapping and mapping["DeviceName"] == root_device:
            return int(mapping["Ebs"].get("VolumeSize", 0))
    return 0


def read_image(image_id: str, ec2: Any) -> Image:
    """Return EC2's description of the image. Raise DeploymentError if the account cannot see it."""
    try:
        images = ec2.describe_images(ImageIds=[image_id])["Images"]
    except ClientError as refusal:
        code = refusal.response["Error"]["Code"]
        if not code.startswith("InvalidAMIID"):
            raise
        images = []
    if not images:
        raise DeploymentError(
            f"image {excerpt(image_id)} does not exist in this region, or this account may not "
            "use it"
        )
    image: Image = images[0]
    return image


def _minor(version: str) -> tuple[int, ...]:
    """Return (1, 36) for a version such as v1.36.3.

    An invalid version counts as new enough, because `mint` checks the version again.
    """
    return numbers_of(version)[:2] or OLDEST_CONTROL_PLANE
