"""EC2: read instances, their scheduled events, failed status checks and images.

It also reboots, stops, starts and terminates instances.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from ipaddress import ip_address
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, read_pages, read_tags, translate_errors
from functions.clients.disks import DiskClient
from functions.domain.machine.facts import Absent
from functions.domain.objects.notice import SPOT_NOTICE, Cause, Notice, ScheduledEvent
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    ROLE_TAG,
    Instance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.domain.policy.repair_policy import FailedStatusCheck
from functions.errors import RetryableError

# If EC2 does not report the hop limit, Regrow assumes the highest one (EC2 API reference,
# InstanceMetadataOptionsResponse).
_MOST_HOPS = 64
# One filter accepts at most 200 values (EC2 user guide, "List and filter").
_MOST_VALUES = 200
# The largest page that EC2 returns. After a timeout, page_sizes.py asks for less.
_PAGE = 1000

_RESERVATION = "interruptible-capacity-reservation"
_INTERRUPTIBLE = ("spot", _RESERVATION)
_EVENT_CODES = (
    "instance-reboot",
    "system-reboot",
    "system-maintenance",
    "instance-retirement",
    "instance-stop",
)
# Status codes of Spot requests whose instance AWS will interrupt soon (EC2 user guide, "State
# changes for a Spot request"). If AWS will terminate the instance, the request gets its final
# status immediately. The instance then runs for two more minutes.
_INTERRUPTING_CODES = (
    "marked-for-termination",
    "marked-for-stop",
    "marked-for-stop-by-experiment",
    "instance-terminated-no-capacity",
    "instance-terminated-by-price",
    "instance-terminated-by-experiment",
)


class Ec2Client(DiskClient):
    """`client` is a boto3 EC2 client."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def instance(self, instance: InstanceId) -> Instance | Absent:
        """Return the instance, or Absent if EC2 does not know its id."""
        with translate_errors("EC2", "DescribeInstances"):
            try:
                answer = self._client.describe_instances(InstanceIds=[instance])
            except ClientError as error:
                if error_code(error) == "InvalidInstanceID.NotFound":
                    return Absent()
                raise
        found = _instances(answer["Reservations"])
        return next(found, Absent())

    def instances(self, cluster: str, role: Role | None = None) -> tuple[Instance, ...]:
        """Return every instance with the cluster's tag, and the role's if given, in any state."""
        filters = [{"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster]}]
        if role:
            filters.append({"Name": f"tag:{ROLE_TAG}", "Values": [role.value]})
        return self._matching(filters)

    def listed(self, instances: Sequence[InstanceId]) -> tuple[Instance, ...]:
        """Return these instances, except for those that EC2 no longer knows."""
        return self._filtered("instance-id", list(instances))

    def at_addresses(self, addresses: Iterable[str]) -> tuple[Instance, ...]:
        """Return the instances that have one of these private IPv4 or IPv6 addresses.

        The search covers all VPCs. An instance appears twice if both kinds of address match.
        """
        by_version: dict[int, list[str]] = {4: [], 6: []}
        for address in addresses:
            # A Node's addresses include its host names, which are not IP addresses.
            with suppress(ValueError):
                version = ip_address(address).version
                by_version[version].append(address)
        with_ipv4 = self._filtered("private-ip-address", by_version[4])
        with_ipv6 = self._filtered("network-interface.ipv6-addresses.ipv6-address", by_version[6])
        return (*with_ipv4, *with_ipv6)

    def at_secondary_addresses(self, addresses: Iterable[str]) -> tuple[Instance, ...]:
        """Return the instances of all VPCs with one of these IPv4 addresses, primary or not."""
        return self._filtered("network-interface.addresses.private-ip-address", list(addresses))

    def _filtered(self, name: str, values: list[str]) -> tuple[Instance, ...]:
        """Return the instances for which the filter `name` has one of these values.

        Without values, this makes no call. More than _MOST_VALUES values take several calls.
        """
        if not values:
            return ()
        if len(values) > _MOST_VALUES:
            first = self._filtered(name, values[:_MOST_VALUES])
            rest = self._filtered(name, values[_MOST_VALUES:])
            return (*first, *rest)
        return self._matching([{"Name": name, "Values": values}])

    def _matching(self, filters: Sequence[Mapping[str, object]]) -> tuple[Instance, ...]:
        reservations = self._read_pages("describe_instances", "Reservations", Filters=filters)
        return tuple(_instances(reservations))

    def _read_pages(self, operation: str, field: str, **arguments: Any) -> Iterator[dict[str, Any]]:
        """Yield the elements from pages of a limited size.

        Without the limit, a request may be throttled or time out (EC2 API reference).
        """
        size = {"PageSize": _PAGE}
        return read_pages(self._client, "EC2", operation, field, PaginationConfig=size, **arguments)

    def scheduled_events(self, instance: InstanceId) -> tuple[ScheduledEvent, ...]:
        """Return the scheduled events of the instance. An instance unknown to EC2 has none."""
        with translate_errors("EC2", "DescribeInstanceStatus"):
            try:
                answer = self._client.describe_instance_status(
                    InstanceIds=[instance], IncludeAllInstances=True
                )
            except ClientError as error:
                if error_code(error) == "InvalidInstanceID.NotFound":
                    return ()
                raise
        statuses = answer["InstanceStatuses"]
        return tuple(event for status in statuses for event in _events(status))

    def all_scheduled_events(self) -> Mapping[InstanceId, tuple[ScheduledEvent, ...]]:
        """Return the scheduled events of all instances of the account that have any."""
        statuses = self._read_pages(
            "describe_instance_status",
            "InstanceStatuses",
            Filters=[{"Name": "event.code", "Values": list(_EVENT_CODES)}],
            IncludeAllInstances=True,
        )
        return {InstanceId(status["InstanceId"]): _events(status) for status in statuses}

    def spot_interruptions(self, *, now: datetime) -> Mapping[InstanceId, Notice]:
        """Return a notice for each Spot instance that AWS is about to interrupt.

        EC2 reports when it marked the Spot request. The interruption follows two minutes later.
        """
        requests = self._read_pages(
            "describe_spot_instance_requests",
            "SpotInstanceRequests",
            Filters=[{"Name": "status-code", "Values": list(_INTERRUPTING_CODES)}],
        )
        return {
            InstanceId(request["InstanceId"]): _interruption(request, now)
            for request in requests
            if request.get("InstanceId")
        }

    def failed_status_checks(
        self, instances: Iterable[InstanceId]
    ) -> Mapping[InstanceId, tuple[FailedStatusCheck, ...]]:
        """Return the failed status checks of at most 100 instances.

        If EC2 no longer knows one of the instances, the whole call fails. The next pass leaves that
        instance out.
        """
        # EC2 accepts no page size together with instance ids.
        statuses = read_pages(
            self._client,
            "EC2",
            "describe_instance_status",
            "InstanceStatuses",
            InstanceIds=list(instances),
        )
        failed = {InstanceId(status["InstanceId"]): _failed_checks(status) for status in statuses}
        return {instance: checks for instance, checks in failed.items() if checks}

    def failed_ebs_checks(self) -> Mapping[InstanceId, datetime | None]:
        """Return each instance that cannot reach an EBS volume, and the time when this began."""
        statuses = self._read_pages(
            "describe_instance_status",
            "InstanceStatuses",
            Filters=[{"Name": "attached-ebs-status.status", "Values": ["impaired"]}],
        )
        return {
            InstanceId(status["InstanceId"]): check.since
            for status in statuses
            for check in _failed_checks(status)
            if check.check == "ebs"
        }

    def reboot(self, instance: InstanceId) -> None:
        """Ask EC2 to reboot the instance. This does not wait for the reboot."""
        with translate_errors("EC2", "RebootInstances"):
            self._client.reboot_instances(InstanceIds=[instance])

    def stop_without_shutdown(self, instance: InstanceId) -> None:
        """A broken host cannot shut its instance down, so this does not wait for that."""
        with translate_errors("EC2", "StopInstances"):
            self._client.stop_instances(InstanceIds=[instance], Force=True, SkipOsShutdown=True)

    def start(self, instance: InstanceId) -> None:
        with translate_errors("EC2", "StartInstances"):
            self._client.start_instances(InstanceIds=[instance])

    def console_output(self, instance: InstanceId) -> str:
        """Return the latest console output that EC2 has.

        Instances without Nitro do not support `Latest`. EC2 keeps only their output from soon after
        the last start or end.
        """
        with translate_errors("EC2", "GetConsoleOutput"):
            try:
                answer = self._client.get_console_output(InstanceId=instance, Latest=True)
            except ClientError as error:
                if error_code(error) != "UnsupportedOperation":
                    raise
                answer = self._client.get_console_output(InstanceId=instance)
        # boto3 has already decoded the output from base64.
        return str(answer.get("Output", ""))

    def image_tags(self, image: str) -> dict[str, str] | Absent:
        """Return the tags of an image, or Absent if EC2 does not have the image."""
        with translate_errors("EC2", "DescribeImages"):
            try:
                answer = self._client.describe_images(ImageIds=[image])
            except ClientError as error:
                if error_code(error) in ("InvalidAMIID.NotFound", "InvalidAMIID.Unavailable"):
                    return Absent()
                raise
        images = answer["Images"]
        return read_tags(images[0]) if images else Absent()

    def image_dates(self, images: Sequence[str]) -> Mapping[str, datetime]:
        """Return when each of the first _MOST_VALUES images was made, if EC2 still has it."""
        filters = [{"Name": "image-id", "Values": list(images[:_MOST_VALUES])}]
        with translate_errors("EC2", "DescribeImages"):
            found = self._client.describe_images(Filters=filters, IncludeDeprecated=True)["Images"]
        return {one["ImageId"]: datetime.fromisoformat(one["CreationDate"]) for one in found}

    def terminate_without_shutdown(self, instance: InstanceId) -> None:
        """Terminate the instance without a shutdown of its system."""
        with translate_errors("EC2", "TerminateInstances"):
            self._client.terminate_instances(InstanceIds=[instance], SkipOsShutdown=True)


def _events(status: dict[str, Any]) -> tuple[ScheduledEvent, ...]:
    """Return the scheduled events in an instance's status, except those without a start time."""
    events = [event for event in status.get("Events", []) if "NotBefore" in event]
    return tuple(
        ScheduledEvent(event["Code"], event["NotBefore"], event.get("Description", ""))
        for event in events
    )


def _failed_checks(status: dict[str, Any]) -> tuple[FailedStatusCheck, ...]:
    """Return the failed checks.

    A check that is initialising or has too little data does not count as failed.

    The checks are named `system`, `instance` and `ebs`.
    """
    checks = (
        ("system", "SystemStatus"),
        ("instance", "InstanceStatus"),
        ("ebs", "AttachedEbsStatus"),
    )
    failed: list[FailedStatusCheck] = []
    for check, key in checks:
        result = status.get(key, {})
        if result.get("Status") == "impaired":
            failed.append(FailedStatusCheck(check, _since(result)))
    return tuple(failed)


def _since(check: dict[str, Any]) -> datetime | None:
    """Return since when a status check has failed, or None if EC2 does not report that."""
    details = check.get("Details", [])
    times = [detail["ImpairedSince"] for detail in details if "ImpairedSince" in detail]
    return min(times, default=None)


def _interruption(request: dict[str, Any], now: datetime) -> Notice:
    """Return the notice for a Spot request that AWS has marked for interruption.

    The notice begins with the last update of the request's status. If that is missing, it begins
    `now`.
    """
    since = request["Status"].get("UpdateTime", now)
    action = request.get("InstanceInterruptionBehavior", "terminate")
    return Notice(Cause.SPOT, action, since, since + SPOT_NOTICE)


def _instances(reservations: Iterable[dict[str, Any]]) -> Iterator[Instance]:
    """Yield the instances of all reservations in an answer of DescribeInstances."""
    for reservation in reservations:
        yield from map(_instance, reservation["Instances"])


def _instance(raw: dict[str, Any]) -> Instance:
    """Convert an instance. Raises RetryableError if Regrow does not know its state.

    If EC2 reports no metadata options, the least safe ones count: optional tokens and the highest
    hop limit.
    """
    state_name = raw["State"]["Name"]
    try:
        state = InstanceState(state_name)
    except ValueError as error:
        raise RetryableError(
            f"EC2 reports a state that Regrow does not know: {state_name!r}"
        ) from error
    metadata = raw.get("MetadataOptions", {})
    interfaces = raw.get("NetworkInterfaces", [])
    ipv6_addresses = [interface.get("Ipv6Addresses") for interface in interfaces]
    placement = raw.get("Placement", {})
    profile = raw.get("IamInstanceProfile", {})
    return Instance(
        id=InstanceId(raw["InstanceId"]),
        state=state,
        address=raw.get("PrivateIpAddress") or None,
        launched_at=raw["LaunchTime"].replace(microsecond=0),
        tags=read_tags(raw),
        is_spot=raw.get("InstanceLifecycle") in _INTERRUPTIBLE,
        in_capacity_reservation=raw.get("InstanceLifecycle") == _RESERVATION,
        root_device=raw.get("RootDeviceName", ""),
        zone=placement.get("AvailabilityZone", ""),
        image=raw.get("ImageId", ""),
        instance_type=raw.get("InstanceType", ""),
        state_reason=raw.get("StateReason", {}).get("Message", ""),
        private_addresses=tuple(
            address["PrivateIpAddress"]
            for interface in interfaces
            for address in interface.get("PrivateIpAddresses", [])
        ),
        # The first address of each network interface.
        ipv6_addresses=tuple(
            addresses[0]["Ipv6Address"] for addresses in ipv6_addresses if addresses
        ),
        public_address=raw.get("PublicIpAddress") or None,
        private_dns_name=raw.get("PrivateDnsName") or None,
        public_dns_name=raw.get("PublicDnsName") or None,
        profile=profile.get("Arn", ""),
        vpc=raw.get("VpcId", ""),
        subnet=raw.get("SubnetId", ""),
        metadata_tokens=metadata.get("HttpTokens", "optional"),
        metadata_hops=metadata.get("HttpPutResponseHopLimit", _MOST_HOPS),
    )
