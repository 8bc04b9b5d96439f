"""The versions of Kubernetes in a cluster's file and in its images, and whether they fit."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from functions.domain.objects.printable import excerpt, quoted
from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import names
from regrow.aws.image_features import tag_of
from regrow.aws.stack import parameters_of, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.version import KUBERNETES_VERSION, numbers_of
from regrow.cluster.file.builder import ImageChoice
from regrow.cluster.file.cluster_spec import ClusterSpec


@dataclass(frozen=True, order=True)
class Version:
    """`numbers` lacks the patch version as long as no image has decided it."""

    numbers: tuple[int, ...]

    @classmethod
    def parse(cls, text: str, of: str) -> Version:
        if not KUBERNETES_VERSION.fullmatch(text.removeprefix("v")):
            raise DeploymentError(f"{of} has {quoted(text)} for a version of Kubernetes")
        return cls(numbers_of(text))

    @property
    def minor(self) -> int:
        return self.numbers[1]

    @property
    def is_exact(self) -> bool:
        return len(self.numbers) == 3

    def covers(self, other: Version | None) -> bool:
        return other is not None and other.numbers[: len(self.numbers)] == self.numbers

    def __str__(self) -> str:
        return ".".join(map(str, self.numbers))


def other_version_note(spec: ClusterSpec, session: Any) -> str | None:
    """Return a warning if `create` would give the groups another version of Kubernetes.

    An operator who upgrades by hand runs `create` with a new `image`. So only a file without
    `image` raises DeploymentError.
    """
    image_id = deployed_image(spec, session)
    if image_id in (None, spec.cluster.get("ImageId")) or spec.image_choice is ImageChoice.UPGRADE:
        return None
    try:
        deployed, wanted = version_of(str(image_id), session), wanted_version(spec, session)
    except DeploymentError:
        # The old image may be gone, and `check` reports what is wrong with the new one.
        return None
    if wanted.covers(deployed) or deployed.covers(wanted):
        return None
    finding = f"file has Kubernetes {wanted}, and the groups of {spec.name} have {deployed}"
    if "ImageId" in spec.cluster:
        harm = f"No machine can join unless the control planes already run 1.{wanted.minor}"
        if deployed.minor == wanted.minor:
            harm = f"New machines need a registry unless the control planes already run {wanted}"
        return f"The {finding}. {harm}. `regrow upgrade FILE` upgrades them too."
    way = "Run `regrow upgrade FILE`" if wanted > deployed else f"Name {deployed} in the file"
    raise DeploymentError(f"the {finding}. `create` does not change the version. {way}")


def other_minor_notes(spec: ClusterSpec, session: Any) -> Iterator[str]:
    """Raise DeploymentError if the file gives workers an image whose machines cannot join.

    A group that has this image already gets a warning, because its cluster must get its updates.
    """
    for group, given in spec.workers.items():
        if "ImageId" not in given:
            continue
        try:
            own, wanted = version_of(given["ImageId"], session), wanted_version(spec, session)
        except DeploymentError:
            # The checks of each image report that.
            continue
        if own.minor != wanted.minor:
            problem = (
                f"workers.{group} has an image of Kubernetes {own}, but the control planes get "
                f"{wanted}. None of its machines could join: name an image of that version"
            )
            is_kept = deployed_image(spec, session, f"workers-{group}") == given["ImageId"]
            if not is_kept or spec.image_choice is ImageChoice.UPGRADE:
                raise DeploymentError(problem)
            yield f"{problem}."


def deployed_image(spec: ClusterSpec, session: Any, part: str = "cluster") -> str | None:
    stack = standing(names.stack(spec.name, part), session.client("cloudformation"))
    return parameters_of(stack or {}).get("ImageId")


def wanted_version(spec: ClusterSpec, session: Any) -> Version:
    if "ImageId" in spec.cluster:
        return version_of(spec.cluster["ImageId"], session)
    return Version.parse(spec.kubernetes, "the file")


def version_of(image_id: str, session: Any) -> Version:
    with_id = [{"Name": "image-id", "Values": [image_id]}]
    found = session.client("ec2").describe_images(Filters=with_id, IncludeDeprecated=True)["Images"]
    tag = tag_of(found[0], VERSION_TAG) if found else None
    return Version.parse(tag or "", f"image {excerpt(image_id)}")
