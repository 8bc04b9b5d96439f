"""Decide whether an image has the Kubernetes version that a joining machine needs."""

from __future__ import annotations

import re
from collections.abc import Mapping

from functions.domain.machine.facts import Absent, Unknown
from functions.domain.objects.resources import VERSION_TAG

_IMAGE_VERSION = re.compile(r"v(\d{1,3}\.\d{1,3})\.\d{1,3}")
# Vendors append text to the version.
_API_VERSION = re.compile(r"v(\d{1,3}\.\d{1,3})\.\d{1,3}(?:[-+].*)?")


def version_skew(
    image: str, tags: Mapping[str, str] | Absent | Unknown, version: str | Unknown
) -> str | Unknown | None:
    """Return why the image does not have the minor version of the API server, or None.

    The result is Unknown if the image's tags or the API server's version could not be read.

    kubeadm must have the version that made the cluster, and a kubelet must not be newer than its
    API server (Kubernetes, version skew policy; kubeadm's for joining).
    """
    if isinstance(tags, Unknown):
        return tags
    if isinstance(tags, Absent):
        return (
            f"EC2 no longer has its image {image}, so what it runs cannot be known; "
            "renew the launch template"
        )
    image_version = tags.get(VERSION_TAG, "")
    image_match = _IMAGE_VERSION.fullmatch(image_version)
    if image_match is None:
        problem = f"not tagged {VERSION_TAG}"
        if image_version:
            problem = f"tagged {VERSION_TAG}={image_version!r}, which is not a version"
        return (
            f"its image {image} is {problem}; say which kubelet it has: "
            f"aws ec2 create-tags --resources {image} --tags "
            f"Key={VERSION_TAG},Value=vX.Y.Z"
        )
    if isinstance(version, Unknown):
        return version
    api_match = _API_VERSION.fullmatch(version)
    if api_match is None:
        return Unknown(f"the API server says {version!r} for its version")
    image_minor = image_match[1]
    api_minor = api_match[1]
    if image_minor != api_minor:
        return (
            f"its image {image} has Kubernetes {image_version}, the API server "
            f"{version}; the group needs an image of v{api_minor}"
        )
    return None
