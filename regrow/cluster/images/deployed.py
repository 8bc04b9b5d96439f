"""The images that a cluster's groups launch today."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import names
from regrow.aws.image_features import tag_of
from regrow.aws.stack import parameters_of, standing
from regrow.basics.version import KUBERNETES_VERSION
from regrow.cluster.file.builder import ImageSpec
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.building import FINGERPRINT_TAG, OPTIONS_TAG, Image


@dataclass(frozen=True)
class DeployedImage:
    image: Image

    @property
    def image_id(self) -> str:
        return str(self.image["ImageId"])

    @property
    def kubernetes(self) -> str:
        version = (tag_of(self.image, VERSION_TAG) or "").removeprefix("v")
        return version if KUBERNETES_VERSION.fullmatch(version) else ""

    def fits(self, spec: ImageSpec) -> bool:
        """A newer stock image or a newer Regrow is no reason for a build."""
        return (
            tag_of(self.image, FINGERPRINT_TAG) is not None
            and tag_of(self.image, OPTIONS_TAG) in (None, spec.builder.digest)
            and (self.kubernetes, self.image["Architecture"])
            == (spec.kubernetes, spec.architecture)
        )

    def __str__(self) -> str:
        line = f"keep the image {self.image_id}, with Kubernetes {self.kubernetes}"
        if tag_of(self.image, OPTIONS_TAG) is None:
            line += ". It lacks the pod network's container images and any change of [builder]"
        return f"{line}. `regrow create --new-image` builds a current one"


def deployed_images(description: ClusterSpec, session: Any) -> list[DeployedImage]:
    """The control planes' image comes first. Images that are gone are left out."""
    formation, ec2 = session.client("cloudformation"), session.client("ec2")
    groups = [name for name, given in description.workers.items() if "ImageId" not in given]
    images = []
    for part in ("cluster", *(f"workers-{name}" for name in groups)):
        stack = standing(names.stack(description.name, part), formation)
        if image_id := parameters_of(stack or {}).get("ImageId"):
            with_id = [{"Name": "image-id", "Values": [image_id]}]
            images += ec2.describe_images(Filters=with_id, IncludeDeprecated=True)["Images"]
    return [DeployedImage(image) for image in images if image["State"] == "available"]
