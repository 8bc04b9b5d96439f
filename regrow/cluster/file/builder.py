"""What an image is made from: the table `builder` of a cluster's file, or a command's options."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from functions.domain.objects.printable import excerpt, quoted
from infra.node.image.prepare_image import OLDEST
from regrow.aws.account_rules import AccountRules
from regrow.basics.errors import DeploymentError
from regrow.basics.version import KUBERNETES_VERSION, numbers_of

_UBUNTU = "/aws/service/canonical/ubuntu/server"
SYSTEMS = {
    "ubuntu-24.04": _UBUNTU + "/24.04/stable/current/{debian}/hvm/ebs-gp3/ami-id",
    "ubuntu-22.04": _UBUNTU + "/22.04/stable/current/{debian}/hvm/ebs-gp2/ami-id",
    "amazon-linux-2023": "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-{ec2}",
}
"""The public parameter with the newest stock image of each system that has an SSM Agent."""
ARCHITECTURES = {"x86_64": "amd64", "arm64": "arm64"}
"""Each architecture as EC2 names it, and as Debian does."""
OWN_NETWORK = "new"
"""In place of a subnet, this gives the builder a VPC of its own."""

CONTAINER_IMAGE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:/@-]{0,499}")
_SOURCE = (r"[!-~][ -~]{0,499}", "a URL, or a line of sources.list without `deb`")
_FORMS = {
    "system": (
        "|".join([*map(re.escape, SYSTEMS), "ami-[0-9a-f]{8,17}"]),
        f"{', '.join(SYSTEMS)} or the id of an image",
    ),
    "instance_type": (r"[a-z0-9-]{1,30}\.[a-z0-9-]{1,30}", "an instance type such as t3.small"),
    "subnet": (f"{OWN_NETWORK}|subnet-[0-9a-f]{{8,17}}", f"the id of a subnet, or {OWN_NETWORK}"),
    "containerd": (r"2(\.[0-9]{1,3}){0,2}", 'a version of containerd 2 in quotes, such as "2.3"'),
    "kubernetes_source": _SOURCE,
    "containerd_source": _SOURCE,
    "etcd_source": (r"(https?|file)://[!-~]{1,490}", "a URL"),
}


class ImageChoice(Enum):
    """Which image an existing cluster gets if its file names a version."""

    KEEP = auto()
    """Its own, unless the file asks for other content."""
    REBUILD = auto()
    """A current one, with the cluster's patch version."""
    UPGRADE = auto()
    """A current one, with the version as the file has it."""


@dataclass(frozen=True)
class BuilderSpec:
    """An empty text means the default. The default of `container_images` is the pod network's."""

    system: str = "ubuntu-24.04"
    instance_type: str = ""
    subnet: str = ""
    kubernetes_source: str = ""
    containerd_source: str = ""
    etcd_source: str = ""
    container_images: tuple[str, ...] | None = None
    containerd: str = ""

    @property
    def digest(self) -> str:
        """A digest of the fields that decide an image's content."""
        content = [self.system, self.image_options, self.container_images or ()]
        return hashlib.sha256(json.dumps(content).encode()).hexdigest()[:16]

    @property
    def image_options(self) -> list[str]:
        return [*self.source_options, *[f"--containerd={self.containerd}"] * bool(self.containerd)]

    @property
    def source_options(self) -> list[str]:
        """The options of prepare.py for the sources that are given."""
        sources = {
            "kubernetes": self.kubernetes_source,
            "containerd": self.containerd_source,
            "etcd": self.etcd_source,
        }
        return [f"--{name}-source={source}" for name, source in sources.items() if source]


@dataclass(frozen=True)
class ImageSpec:
    """`kubernetes` is a version such as 1.36.3, or 1.36 for the newest that the source has."""

    kubernetes: str
    architecture: str = "x86_64"
    builder: BuilderSpec = field(default_factory=BuilderSpec)
    rules: AccountRules = field(default_factory=AccountRules)

    def __post_init__(self) -> None:
        if not KUBERNETES_VERSION.fullmatch(self.kubernetes):
            raise DeploymentError(
                f"{quoted(self.kubernetes)} is not a version of Kubernetes, such as 1.36.3 or 1.36"
            )
        if numbers_of(self.kubernetes) < OLDEST:
            raise DeploymentError(
                f"Kubernetes {self.kubernetes} is too old: Regrow needs 1.{OLDEST[1]} or newer"
            )
        for name in ("kubernetes_source", "containerd_source"):
            source = getattr(self.builder, name)
            if source and (wanted := _wanted_source(source, self.builder.system)):
                raise DeploymentError(f"{name} is {quoted(source)}; it must be {wanted}")


def _wanted_source(source: str, system: str) -> str | None:
    """An image's id does not say which package manager it has."""
    words = re.sub(r"^\[[^]]*]", "", source).split()
    if words[:1] in (["deb"], ["deb-src"]):
        return "the line of sources.list without `deb`"
    if system.startswith("ubuntu") and len(words) < 2:
        return "a URL and a suite for apt, as in `https://example.org/deb/ /`"
    if system.startswith("amazon") and " " in source.strip():
        return "only the baseurl for dnf"
    return None


def read_builder(table: Mapping[str, object], path: str = "builder.") -> BuilderSpec:
    """Raise a DeploymentError that names each wrong field, with `path` before its name."""
    given, wrong = {}, []
    images = None
    for name, value in table.items():
        if name == "container_images":
            listed = value if isinstance(value, (list, tuple)) else [value]
            images = tuple(sorted(set(map(str, listed))))
            wrong += [
                f"{path}{name} has {quoted(one)}; it must be a name such as example.org/app:v1"
                for one in listed
                if not (isinstance(one, str) and CONTAINER_IMAGE.fullmatch(one))
            ]
        elif name not in _FORMS:
            valid = ", ".join([*_FORMS, "container_images"])
            wrong.append(
                f"{path}{excerpt(name)} is not a known field; the valid fields are {valid}"
            )
        elif isinstance(value, str) and re.fullmatch(_FORMS[name][0], value):
            given[name] = value
        else:
            wrong.append(f"{path}{name} is {quoted(value)}; it must be {_FORMS[name][1]}")
    if wrong:
        raise DeploymentError("\n  ".join(wrong))
    return BuilderSpec(**given, container_images=images)


def stock_parameter(system: str, architecture: str) -> str:
    return SYSTEMS[system].format(ec2=architecture, debian=ARCHITECTURES[architecture])
