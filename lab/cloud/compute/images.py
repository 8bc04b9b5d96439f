"""Images that have a disk: the stock images, and those that CreateImage has made from them.

Source: EC2 API reference, CreateImage and DeregisterImage.
"""

from __future__ import annotations

import io
import json
import logging
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from moto.core.utils import utcnow
from moto.ec2.exceptions import EC2ClientError, InvalidTaggableResourceType
from moto.ec2.models.amis import Ami
from moto.ec2.utils import random_ami_id
from moto.ssm.models import Parameter, ssm_backends

from lab.building import build
from lab.building.services import build_with_services
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.services import Services
from lab.machines import image_store, stock
from lab.machines.files import POD_NETWORK_FILE
from lab.paths import SYSTEM_TAG, WorldError, WorldPaths, has_services
from lab.progress import Progress
from lab.versions import VARIABLE, chosen

log = logging.getLogger(__name__)

_CANONICAL, _AMAZON = "099720109477", "137112412989"


@dataclass(frozen=True)
class Disk:
    """The fields of `MachineSpec` for an image. Empty `programs` are those of the world."""

    path: str
    programs: str
    kubernetes: str = ""
    system: str = ""


class Images:
    """Without a world, images are only records."""

    def __init__(self, services: Services, ec2: Any) -> None:
        self._services = services
        self._ec2 = ec2
        self._stock: set[str] = set()
        self._made: dict[str, Disk] = {}
        self._writing_stock = threading.Lock()

    def publish_stock(self) -> None:
        """Register the stock images, each with its public parameter. They all have one disk."""
        account = self._ec2.account_id
        public = {}
        for parameter, name, owner, architecture in _stock_images():
            image_id = random_ami_id()
            self._ec2.amis[image_id] = Ami(
                self._ec2,
                image_id,
                name=name,
                owner_id=owner,
                owner_alias="amazon",
                public=True,
                architecture=architecture,
                root_device_type="ebs",
            )
            self._stock.add(image_id)
            public[parameter] = Parameter(
                account, parameter, image_id, "String", None, None, None, utcnow(), 1, "text"
            )
        # A public parameter can be read, but it is not listed among those of the account.
        ssm = ssm_backends[account][self._ec2.region_name]
        get_own = ssm.get_parameter
        ssm.get_parameter = lambda name: public.get(name) or get_own(name)

    def disk_of(self, image_id: str) -> Disk | None:
        if system := self._ec2.tags.get(image_id, {}).get(SYSTEM_TAG):
            return Disk("", "", system=system)
        world = self._services.world
        if world is None or image_id not in self._stock:
            return self._made.get(image_id)
        path = _folder(world, "stock")
        with self._writing_stock:
            if not path.exists():
                partial = path.with_suffix(".new")
                shutil.rmtree(partial, ignore_errors=True)
                stock.write_stock(partial)
                partial.rename(path)
        return Disk(str(path), _no_programs(world))

    def create(
        self,
        instance: MachineInstance,
        name: str,
        description: str,
        tag_specifications: Sequence[Mapping[str, Any]],
    ) -> Ami:
        """Return a `pending` image, which becomes `available` when its disk is copied."""
        has_disk = self._services.world is None or self.disk_of(instance.image_id)
        if instance.state != "stopped" or not has_disk:
            raise EC2ClientError(
                "UnsupportedOperation",
                "The local AWS makes images only of stopped instances from a stock image.",
            )
        for specification in tag_specifications:
            if specification["ResourceType"] not in ("image", "snapshot"):
                raise InvalidTaggableResourceType(specification["ResourceType"])
        with self._ec2.lock:
            for other in self._ec2.describe_images(owners=["self"]):
                if other.name == name:
                    raise EC2ClientError(
                        "InvalidAMIName.Duplicate",
                        f"AMI name {name} is already in use by AMI {other.id}",
                    )
            image = Ami(
                self._ec2,
                random_ami_id(),
                instance=instance,
                name=name,
                description=description,
                state="pending",
                root_device_type="ebs",
            )
            for specification in tag_specifications:
                tagged = image if specification["ResourceType"] == "image" else image.ebs_snapshot
                tagged.add_tags({tag["Key"]: tag["Value"] for tag in specification["Tags"]})
            self._ec2.amis[image.id] = image
        self._services.timers.after(0.0, self._finish, image, instance)
        return image

    def _finish(self, image: Ami, instance: MachineInstance) -> None:
        try:
            if world := self._services.world:
                path = _folder(world, image.id)
                stock.copy_disk(world.machine(instance.id).written, path)
                (path / POD_NETWORK_FILE).unlink(missing_ok=True)
                base = self.disk_of(instance.image_id)
                system = base.system if base else ""
                self._made[image.id] = replace(_with_programs(world, path), system=system)
        except Exception as error:
            log.exception("Image %s was not made", image.id)
            image.state_reason = {"Code": "Server.InternalError", "Message": str(error)}
            image.state = "failed"
        else:
            image.state = "available"


def _with_programs(world: WorldPaths, disk: Path) -> Disk:
    """Give the disk the host's programs of the version that is installed on it."""
    version = stock.installed_kubernetes(disk)
    if version is None:
        return Disk(str(disk), _no_programs(world))
    settings = json.loads(world.settings.read_text())
    if version == settings["kubernetes"] or not settings["programs"]:
        return Disk(str(disk), "", version)
    kubernetes = chosen(version)
    if not build.is_built(kubernetes):
        raise WorldError(
            f"this host lacks the programs of {version}; outside the world, run: "
            f"{VARIABLE}={kubernetes.minor} python -m lab.building.build"
        )
    find = build_with_services if has_services(settings["programs"]) else build.build
    programs = find(Progress(io.StringIO()), kubernetes)
    if store := image_store.store_of(programs, world.state):
        image_store.ensure(store, programs, world.state, log.info)
    return Disk(str(disk), str(programs), version)


def _folder(world: WorldPaths, name: str) -> Path:
    return world.directory / "images" / name


def _no_programs(world: WorldPaths) -> str:
    empty = _folder(world, "no-programs")
    empty.mkdir(exist_ok=True)
    return str(empty)


def _stock_images() -> Iterator[tuple[str, str, str, str]]:
    """Yield each image's public parameter, its name, its owner and its architecture."""
    for architecture, of_debian in (("x86_64", "amd64"), ("arm64", "arm64")):
        for release, volume in (("24.04", "gp3"), ("22.04", "gp2")):
            parameter = (
                f"/aws/service/canonical/ubuntu/server/{release}/stable/current/{of_debian}"
                f"/hvm/ebs-{volume}/ami-id"
            )
            yield parameter, f"ubuntu-{release}-{of_debian}-server", _CANONICAL, architecture
        name = f"al2023-ami-kernel-default-{architecture}"
        yield f"/aws/service/ami-amazon-linux-latest/{name}", name, _AMAZON, architecture
