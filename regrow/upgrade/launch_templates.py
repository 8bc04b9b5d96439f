"""The images that a cluster's file names, and the stacks that give them to the groups."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from functions.domain.printable import excerpt
from functions.domain.resources import VERSION_TAG
from regrow.aws import names
from regrow.aws.image_features import tag_of
from regrow.aws.stack import parameters_of, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import allow_scaling, make_stacks, with_as_many_control_planes
from regrow.cluster.create.differences import differences
from regrow.cluster.file.builder import ImageChoice
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.for_cluster import planned_images, with_existing_images, with_images
from regrow.upgrade.versions import Version


@dataclass
class LaunchTemplates:
    """`spec` gets the ids of images as soon as they are known."""

    spec: ClusterSpec
    session: Any
    say: Say

    def __post_init__(self) -> None:
        self.spec = replace(self.spec, image_choice=ImageChoice.UPGRADE)

    def plan(self) -> tuple[Version, list[str], list[str]]:
        """Check the file as `create` does. Return its version, images and changes to stacks."""
        if _deployed_image(self.spec, self.session) is None:
            raise DeploymentError(
                f"`regrow create` has made no cluster {self.spec.name} in this region. For other "
                "clusters, see `regrow runbook upgrade`"
            )
        self.spec = with_as_many_control_planes(self.spec, self.session)
        images = list(map(str, planned_images(self.spec, self.session)))
        spec = with_existing_images(self.spec, self.session)
        checked = check(spec, self.session, self.say)
        formation = self.session.client("cloudformation")
        changes = [
            f"{stack.stack}: {change}"
            for stack in differences(spec, checked, formation, self.session)
            if stack.stack != names.stack(spec.name, "remediator")
            for change in stack.changes or [stack.action]
            if change != "keep"
        ]
        return self._version(spec), images, changes

    def get_images(self) -> Version:
        """Build the missing images, and return the exact version of the control planes' image."""
        self.spec = with_images(self.spec, self.session, self.say)
        check(self.spec, self.session, self.say)
        version = self._version(self.spec)
        if not version.is_exact:
            raise DeploymentError(f"the image's tag {VERSION_TAG} must have the form v{version}.0")
        return version

    def update(self) -> None:
        make_stacks(self.spec, self.session, self.say)
        allow_scaling(self.spec, self.session, self.say)

    def _version(self, spec: ClusterSpec) -> Version:
        version = _wanted_version(spec, self.session)
        for group, given in spec.workers.items():
            own = _version_of(given["ImageId"], self.session) if "ImageId" in given else None
            if own and own.minor != version.minor:
                raise DeploymentError(
                    f"workers.{group} has an image of Kubernetes {own}, but the control planes get "
                    f"{version}. None of its machines could join: name an image of that version"
                )
        return version


def other_version_note(spec: ClusterSpec, session: Any) -> str | None:
    """Return a warning if `create` would give the groups another version of Kubernetes.

    An operator who upgrades by hand runs `create` with a new `image`. So only a file without
    `image` raises DeploymentError.
    """
    image_id = _deployed_image(spec, session)
    if image_id is None or image_id == spec.cluster.get("ImageId"):
        return None
    try:
        deployed, wanted = _version_of(image_id, session), _wanted_version(spec, session)
    except DeploymentError:
        # The old image may be gone, and `check` reports what is wrong with the new one.
        return None
    if wanted.covers(deployed) or deployed.covers(wanted):
        return None
    finding = f"the file has Kubernetes {wanted}, and the groups of {spec.name} have {deployed}"
    if "ImageId" in spec.cluster:
        harm = f"No machine can join unless the control planes already run 1.{wanted.minor}"
        if deployed.minor == wanted.minor:
            harm = f"New machines need a registry unless the control planes already run {wanted}"
        return f"Warning: {finding}. {harm}. `regrow upgrade FILE` upgrades them too."
    way = "Run `regrow upgrade FILE`" if wanted > deployed else f"Name {deployed} in the file"
    raise DeploymentError(f"{finding}. `create` does not change the version. {way}")


def _deployed_image(spec: ClusterSpec, session: Any) -> str | None:
    stack = standing(names.stack(spec.name, "cluster"), session.client("cloudformation"))
    return parameters_of(stack or {}).get("ImageId")


def _wanted_version(spec: ClusterSpec, session: Any) -> Version:
    if "ImageId" in spec.cluster:
        return _version_of(spec.cluster["ImageId"], session)
    return Version.parse(spec.kubernetes, "the file")


def _version_of(image_id: str, session: Any) -> Version:
    with_id = [{"Name": "image-id", "Values": [image_id]}]
    found = session.client("ec2").describe_images(Filters=with_id, IncludeDeprecated=True)["Images"]
    tag = tag_of(found[0], VERSION_TAG) if found else None
    return Version.parse(tag or "", f"image {excerpt(image_id)}")
