"""The metadata of an instance, by path."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from operator import attrgetter

from moto.autoscaling.models import autoscaling_backends
from moto.ec2.models import ec2_backends

from lab.cloud.compute.credentials import Credentials
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.compute.spot import SpotRequest
from lab.cloud.events.payloads import stamp

Answer = str | bytes | None
"""The body for a path, or None if the instance has nothing at this path."""
Leaf = Callable[[MachineInstance], Answer]
ALIVE = ("pending", "running", "shutting-down", "stopping")
"""The states in which an instance gets answers from the metadata service."""
PARTITION = "aws"
DATED_VERSIONS = ("2009-04-04", "2021-03-23")
"""The oldest and the newest version that cloud-init asks for. Here, both equal `latest`."""


class MetadataTree:
    """Reads moto's backends at every request. Only credentials are kept."""

    def __init__(self) -> None:
        self._credentials = Credentials()
        self._leaves: dict[str, Leaf] = {
            "ami-id": attrgetter("image_id"),
            "hostname": attrgetter("private_dns_name"),
            "iam/info": self._iam_info,
            "instance-id": attrgetter("id"),
            "instance-life-cycle": lambda instance: instance.lifecycle or "on-demand",
            "instance-type": attrgetter("instance_type"),
            "local-hostname": attrgetter("private_dns_name"),
            "local-ipv4": attrgetter("private_ip"),
            "mac": _mac_address,
            "placement/availability-zone": attrgetter("placement.zone"),
            "placement/region": attrgetter("region_name"),
            "services/domain": lambda _: "amazonaws.com",
            "services/partition": lambda _: PARTITION,
            "autoscaling/target-lifecycle-state": _target_state,
            "events/maintenance/scheduled": _scheduled,
            "events/recommendations/rebalance": _rebalance,
            "spot/instance-action": _instance_action,
            "spot/termination-time": _termination_time,
        }
        """The fixed paths below `latest/meta-data/`, each with the function for its value."""

    def instance_at(self, address: str) -> MachineInstance | None:
        """Return the instance that has this address now, or None.

        It may be pending, running, stopping or shutting down.
        """
        for regions in list(ec2_backends.values()):
            for backend in list(regions.values()):
                for instance in map(MachineInstance.of, backend.all_instances()):
                    if instance.private_ip == address and instance.state in ALIVE:
                        return instance
        return None

    def get(self, instance: MachineInstance, path: str) -> Answer:
        """Return the answer for this path.

        A directory gives a listing. None means 404.
        """
        match [part for part in path.split("/") if part]:
            case []:
                return "\n".join([*DATED_VERSIONS, "latest"])
            case [version, *parts] if version in DATED_VERSIONS:
                return self.get(instance, "/".join(["latest", *parts]))
            case ["latest"]:
                return "dynamic\nmeta-data\nuser-data"
            case ["latest", "user-data"]:
                if not instance.user_data:
                    return None
                return base64.b64decode(str(instance.user_data))
            case ["latest", "dynamic", "instance-identity"]:
                return "document"
            case ["latest", "dynamic", "instance-identity", "document"]:
                return _identity(instance)
            case ["latest", "meta-data", *parts]:
                return self._metadata(instance, "/".join(parts))
            case _:
                return None

    def _metadata(self, instance: MachineInstance, name: str) -> Answer:
        """Return the answer for a path below `latest/meta-data/`.

        `name` has no slash at either end, as in `placement/region`.
        """
        if name == "iam/security-credentials":
            profile = self._credentials.profile(instance)
            if not profile:
                return None
            return profile.role_name
        if name.startswith("iam/security-credentials/"):
            role_name = name.rpartition("/")[2]
            credentials = self._credentials.of(instance, role_name)
            if not credentials:
                return None
            return json.dumps(credentials, indent=2)
        if name == "tags/instance" or name.startswith("tags/instance/"):
            tag_key = name.removeprefix("tags/instance").removeprefix("/")
            return _tags(instance, tag_key)
        if leaf := self._leaves_of(instance).get(name):
            return leaf(instance)
        return self._listing(instance, name)

    def _leaves_of(self, instance: MachineInstance) -> dict[str, Leaf]:
        interface = f"network/interfaces/macs/{_mac_address(instance)}"
        return self._leaves | {
            f"{interface}/device-number": lambda _: "0",
            f"{interface}/local-ipv4s": attrgetter("private_ip"),
            f"{interface}/subnet-id": attrgetter("subnet_id"),
            f"{interface}/vpc-id": attrgetter("vpc_id"),
        }

    def _listing(self, instance: MachineInstance, name: str) -> Answer:
        """List the entries of a directory that have a value for this instance.

        Each entry has its own line, and a subdirectory ends with a slash. Return None if there are
        no entries.
        """
        prefix = f"{name}/" if name else ""
        entries = set()
        for leaf, answer in self._leaves_of(instance).items():
            if leaf.startswith(prefix) and answer(instance) is not None:
                relative_path = leaf[len(prefix) :]
                head, slash, _ = relative_path.partition("/")
                entries.add(head + slash)
        if name == "iam" and entries:
            entries.add("security-credentials/")
        return "\n".join(sorted(entries)) or None

    def _iam_info(self, instance: MachineInstance) -> Answer:
        """Return the instance profile as JSON, or None if the instance has no profile."""
        profile = self._credentials.profile(instance)
        if profile is None:
            return None
        return json.dumps(
            {
                "Code": "Success",
                "InstanceProfileArn": profile.arn,
                "InstanceProfileId": profile.profile_id,
            },
            indent=2,
        )


def _mac_address(instance: MachineInstance) -> str | None:
    """Return the MAC address of the first network interface, or None if there is no interface."""
    if not instance.nics:
        return None
    return str(instance.nics[0].mac_address)


def _target_state(instance: MachineInstance) -> Answer:
    """Return the lifecycle state that the instance moves to, or None if it has no group."""
    autoscaling = autoscaling_backends[instance.owner_id][instance.region_name]
    groups = autoscaling.autoscaling_groups
    for group in list(groups.values()):
        for member in group.instance_states:
            if member.instance_id == instance.id:
                return str(member.target_state)
    return None


def _scheduled(instance: MachineInstance) -> Answer:
    """Return the future events as JSON. Without events, the list is empty, as in EC2.

    A past event is recognised by its description, which begins with `[Completed]` or `[Canceled]`.
    """
    entries = []
    for event in instance.events:
        is_past = event["Description"].startswith("[")
        if is_past:
            continue
        not_before = event["NotBefore"].strftime("%d %b %Y %H:%M:%S GMT")
        entry = {
            "NotBefore": not_before,
            "Code": event["Code"],
            "Description": event["Description"],
            "EventId": event["InstanceEventId"],
            "State": "active",
        }
        entries.append(entry)
    return json.dumps(entries)


def _rebalance(instance: MachineInstance) -> Answer:
    """Return the time of the rebalance recommendation as JSON, or None if there is none."""
    request = _spot_request(instance)
    if request is None or request.recommended_at is None:
        return None
    return json.dumps({"noticeTime": stamp(request.recommended_at)})


def _instance_action(instance: MachineInstance) -> Answer:
    """Return the action and the time of a Spot interruption as JSON, or None before the notice."""
    request = _spot_request(instance)
    if request is None or request.interrupted_at is None:
        return None
    notice = {"action": request.behavior, "time": stamp(request.interrupted_at)}
    return json.dumps(notice)


def _termination_time(instance: MachineInstance) -> Answer:
    """Return when EC2 terminates the Spot instance.

    Return None before the notice, and if the interruption only stops or hibernates the instance.
    """
    request = _spot_request(instance)
    if request is None or request.interrupted_at is None:
        return None
    if request.behavior != "terminate":
        return None
    return stamp(request.interrupted_at)


def _spot_request(instance: MachineInstance) -> SpotRequest | None:
    """Return the instance's Spot request, or None if it is not a Spot instance."""
    request: SpotRequest | None = instance.ec2_backend.spot.request_of(instance.id)
    return request


def _tags(instance: MachineInstance, key: str) -> Answer:
    """Return the value of one tag, or the list of all tag keys if `key` is empty.

    As in EC2, the instance's metadata options must allow access to tags. Otherwise return None.
    """
    if instance.metadata_options.instance_metadata_tags != "enabled":
        return None
    tags = {tag["key"]: tag["value"] for tag in instance.get_tags()}
    if key:
        return tags.get(key)
    return "\n".join(sorted(tags))


def _identity(instance: MachineInstance) -> Answer:
    """Return the instance identity document as JSON."""
    return json.dumps(
        {
            "accountId": instance.owner_id,
            "architecture": "x86_64",
            "availabilityZone": instance.placement.zone,
            "imageId": instance.image_id,
            "instanceId": instance.id,
            "instanceType": instance.instance_type,
            "pendingTime": instance.launch_time.strftime("%Y-%m-%dT%H:%M:%SZ"),
            "privateIp": instance.private_ip,
            "region": instance.region_name,
            "version": "2017-09-30",
        },
        indent=2,
    )
