"""EC2 with real machines behind its instances.

This module replaces the calls of moto's backend that start and end instances.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from operator import attrgetter, itemgetter
from typing import Any

from moto.core.types import Base64EncodedString
from moto.ec2 import urls as ec2_urls
from moto.ec2.exceptions import (
    EC2ClientError,
    FilterNotImplementedError,
    InvalidParameterCombination,
    OperationDisableApiStopNotPermitted,
    OperationNotPermitted4,
)
from moto.ec2.models import EC2Backend
from moto.ec2.models.amis import Ami
from moto.ec2.models.elastic_block_store import Snapshot, VolumeAttachment
from moto.ec2.models.elastic_network_interfaces import NetworkInterface
from moto.ec2.models.instances import Instance, InstanceState, Reservation
from moto.ec2.utils import EC2_PREFIX_TO_RESOURCE, convert_tag_spec, get_prefix
from moto.elb.models import elb_backends
from moto.elbv2.models import elbv2_backends

from lab.cloud.access.restrictions import Restrictions
from lab.cloud.access.services.ec2 import volumes_to_snapshot
from lab.cloud.compute import volumes
from lab.cloud.compute.images import Images
from lab.cloud.compute.instances import Check, Checks, MachineInstance
from lab.cloud.compute.maintenance import Maintenance
from lab.cloud.compute.power import Power
from lab.cloud.compute.spot import ONE_TIME, Spot
from lab.cloud.compute.status_checks import StatusChecks
from lab.cloud.events.payloads import Location
from lab.cloud.lag import described_as_of_s
from lab.cloud.services import Services

NO_TOKEN = "ABCDE"  # noqa: S105 - not a secret
"""moto passes on this text if the caller gave no client token."""

CONSOLE_BYTES = 64 * 1024
"""How much console output EC2 keeps for an instance (API reference, GetConsoleOutput)."""

EVENT_FILTERS = {
    "event.code": "Code",
    "event.description": "Description",
    "event.instance-event-id": "InstanceEventId",
}
"""Filters of DescribeInstanceStatus for scheduled events, and the field that each filter compares.
"""

STATUS_FILTERS: dict[str, Callable[[Checks], Check]] = {
    "attached-ebs-status": attrgetter("attached_ebs"),
    "instance-status": attrgetter("instance"),
    "system-status": attrgetter("system"),
}
"""Filters of DescribeInstanceStatus for status checks. Each name is followed by `.status`, or where
EC2 has it by `.reachability`.
"""

_SpotField = Callable[[dict[str, Any]], str]
"""Reads one field from a request's entry in DescribeSpotInstanceRequests."""

SPOT_FILTERS: dict[str, _SpotField] = {
    "instance-id": itemgetter("InstanceId"),
    "spot-instance-request-id": itemgetter("SpotInstanceRequestId"),
    "state": itemgetter("State"),
    "status-code": lambda request: str(request["Status"]["Code"]),
    "type": itemgetter("Type"),
}
"""Filters of DescribeSpotInstanceRequests, each with the function that reads its field."""

_Filters = dict[str, list[str]]
"""The filters of a request: each name with its allowed values. One matching value is enough."""

StateChanges = list[tuple[Instance, InstanceState]]
"""Instances, each with its previous state."""


class MachinesBackend(EC2Backend):
    """EC2 of one region, on top of real machines.

    - `power` starts and ends the machines, and moves the instances through their states.
    - `images` has the disks of images.
    - `spot` has the Spot requests, and interrupts Spot instances.
    - `maintenance` has the scheduled events.
    - `status_checks` checks the running instances.
    - `restrictions` has what the account may not do.
    """

    def __init__(self, services: Services, region_name: str, account_id: str) -> None:
        self._services = services
        self.lock = threading.RLock()
        # Reservations by client token, so that a repeated request launches no further instances.
        self._by_token: dict[str, Reservation] = {}
        super().__init__(region_name, account_id)
        self.timers = services.timers
        self.restrictions = Restrictions()
        self.images = Images(services, self)
        self.power = Power(services, self)
        location = Location(account_id, region_name)
        self.spot = Spot(services, location, self.power)
        self.maintenance = Maintenance(services, location, self.machine, self.power)
        self.status_checks = StatusChecks(services, self._machines, self.power)

    def reset(self) -> None:
        """Do nothing, because moto discards a backend right after its reset."""

    @property
    def _url_module(self) -> Any:
        """The module in which moto finds the URLs of this backend. These are moto's own for EC2."""
        return ec2_urls

    def run_instances(
        self,
        image_id: str,
        count: int,
        user_data: Base64EncodedString | None,
        security_group_names: list[str],
        **kwargs: Any,
    ) -> Reservation:
        """Create `pending` instances, and start their machines after a delay.

        A repeated request with the same client token returns the first reservation.

        The launch template supplies the metadata options, the instance profile and the market,
        unless the request names them.
        """
        token = kwargs.get("client_token")
        if token == NO_TOKEN:
            token = None
        with self.lock:
            if token and token in self._by_token:
                return self._by_token[token]
            launch_template = kwargs.get("launch_template")
            template = self._template_data(launch_template)
            of_request = None if kwargs.get("is_instance_type_default") else kwargs["instance_type"]
            self.restrictions.require_type(of_request or template.get("InstanceType", "m1.small"))
            if not kwargs.get("metadata_options"):
                kwargs["metadata_options"] = template.get("MetadataOptions", {})
            of_template = convert_tag_spec(template.get("TagSpecifications") or [])
            kwargs["tags"] = {"volume": of_template.get("volume", {}), **kwargs.get("tags", {})}
            count_before = len(self.reservations)
            try:
                reservation = super().run_instances(
                    image_id, count, user_data, security_group_names, **kwargs
                )
                self._give_profiles(reservation, kwargs, template)
            except Exception:
                # moto keeps a failed request's instance, as when its template is deleted meanwhile.
                if len(self.reservations) > count_before:
                    self.reservations.popitem()
                raise
            self._open_spot_requests(reservation, kwargs, template)
            mappings = kwargs.get("block_device_mappings") or template.get("BlockDeviceMappings")
            for instance in reservation.instances:
                volumes.apply_launch_defaults(instance, mappings or ())
            if token:
                self._by_token[token] = reservation
        for instance in reservation.instances:
            self.power.launch(MachineInstance.of(instance))
        return reservation

    def create_image(
        self,
        instance_id: str,
        name: str,
        description: str,
        tag_specifications: list[dict[str, Any]],
    ) -> Ami:
        return self.images.create(self.machine(instance_id), name, description, tag_specifications)

    def create_snapshots(
        self, instance_spec: dict[str, Any], description: str, tags: dict[str, str]
    ) -> list[Snapshot]:
        """Also obey `ExcludeDataVolumeIds`, which moto ignores."""
        with self.lock:
            instance = self.machine(instance_spec["InstanceId"])
            volumes.require_valid_exclusions(instance, instance_spec)
            included = volumes_to_snapshot(instance, instance_spec)
            snapshots = [self.create_snapshot(volume, description) for volume in included]
            for snapshot in snapshots:
                snapshot.add_tags(tags)
        return snapshots

    def detach_volume(self, volume_id: str, instance_id: str, device_path: str) -> VolumeAttachment:
        """EC2 needs no instance in the request, but moto does."""
        attachment = self.get_volume(volume_id).attachment
        if attachment is None:
            message = f"Volume '{volume_id}' is in the 'available' state."
            raise EC2ClientError("IncorrectState", message)
        return super().detach_volume(volume_id, instance_id or attachment.instance.id, device_path)

    def create_network_interface(self, *arguments: Any, **keywords: Any) -> NetworkInterface:
        """Create an interface, and reserve its address so that no instance gets it."""
        interface = super().create_network_interface(*arguments, **keywords)
        interface.subnet.hold(interface)
        return interface

    def delete_network_interface(self, eni_id: str) -> None:
        """Delete an interface, and free the address that it holds."""
        interface = self.get_network_interface(eni_id)
        super().delete_network_interface(eni_id)
        interface.subnet.give_back(interface)

    def start_instances(self, instance_ids: list[str]) -> StateChanges:
        """Start stopped instances. Pending and running instances stay as they are.

        If one instance is in any other state, raise IncorrectInstanceState and start none.
        """
        with self.lock:
            instances = self.get_multi_instances_by_id(instance_ids)
            for instance in instances:
                _require_state(instance, ("stopped", "pending", "running"), "started")
        return [self._change_state(instance, "start") for instance in instances]

    def stop_instances(self, instance_ids: list[str], *, skip_os: bool = False) -> StateChanges:
        """Begin to stop the instances. `skip_os` skips the shutdown of the operating system.

        Raise EC2's error and stop none if one instance cannot be stopped. The reason may be its
        stop protection, its state, or a one-time Spot request.
        """
        with self.lock:
            instances = self.get_multi_instances_by_id(instance_ids)
            for instance in instances:
                if instance.disable_api_stop is True:
                    raise OperationDisableApiStopNotPermitted(instance.id)
                _require_state(instance, ("running", "stopping", "stopped"), "stopped")
                request = self.spot.request_of(instance.id)
                is_one_time_spot = request is not None and request.kind == ONE_TIME
                if is_one_time_spot:
                    raise EC2ClientError(
                        "UnsupportedOperation",
                        f"You can't stop the Spot Instance '{instance.id}' because it is "
                        "associated with a one-time Spot Instance request. You can only stop "
                        "Spot Instances associated with persistent Spot Instance requests.",
                    )
        return [self._change_state(instance, "stop", skip_os) for instance in instances]

    def terminate_instances(
        self, instance_ids: list[str], *, skip_os: bool = False
    ) -> StateChanges:
        """Begin to terminate the instances. `skip_os` skips the shutdown of the operating system.

        Raise EC2's error and terminate none if one instance has termination protection.
        """
        if not instance_ids:
            raise InvalidParameterCombination("No instances specified")
        with self.lock:
            instances = self.get_multi_instances_by_id(instance_ids)
            for instance in instances:
                if instance.disable_api_termination is True:
                    raise OperationNotPermitted4(instance.id)
        return [self._change_state(instance, "terminate", skip_os) for instance in instances]

    def reboot_instances(self, instance_ids: list[str]) -> list[Instance]:
        """Reboot the instances. Raise IncorrectInstanceState unless all of them are running."""
        instances = self.get_multi_instances_by_id(instance_ids)
        for instance in instances:
            _require_state(instance, ("running",), "rebooted")
        for instance in instances:
            self.power.reboot(MachineInstance.of(instance))
        return instances

    def console_output(self, instance_id: str) -> bytes:
        """Return the last `CONSOLE_BYTES` of the console output.

        Raise InvalidInstanceID.NotFound if EC2 no longer knows the instance.
        """
        instance = self.machine(instance_id)
        return self._services.hardware.console(instance.id, CONSOLE_BYTES)

    def describe_instance_status(
        self, instance_ids: list[str], include_all_instances: bool, filters: _Filters
    ) -> list[MachineInstance]:
        """Return the instances that match all filters.

        For the event filters, an instance needs one event that matches all of them. This class
        applies the filters for events and status checks, and moto applies the others.
        """
        event_filters: _Filters = {}
        check_filters: _Filters = {}
        other_filters: _Filters = {}
        for name, values in filters.items():
            kind = name.partition(".")[0]
            if name in EVENT_FILTERS:
                event_filters[EVENT_FILTERS[name]] = values
            elif kind in STATUS_FILTERS:
                check_filters[name] = values
            else:
                other_filters[name] = values
        described = super().describe_instance_status(
            instance_ids, include_all_instances, other_filters
        )
        instances = [MachineInstance.of(instance) for instance in described]
        if event_filters:
            instances = [
                instance for instance in instances if _has_event(instance.events, event_filters)
            ]
        if check_filters:
            instances = [
                instance for instance in instances if _checks_match(instance.checks, check_filters)
            ]
        return instances

    def describe_spot_instance_requests(
        self,
        filters: _Filters | None = None,
        spot_instance_ids: list[str] | None = None,
    ) -> list[dict[str, Any]]:
        """Return the requests of instances that were launched as Spot instances.

        There are no other requests, because nothing here calls RequestSpotInstances. Raise
        FilterNotImplementedError for a filter that is not in `SPOT_FILTERS`.
        """
        requests = [request.described() for request in self.spot.requests()]
        if spot_instance_ids:
            requests = [
                request
                for request in requests
                if request["SpotInstanceRequestId"] in spot_instance_ids
            ]
        for name, values in (filters or {}).items():
            if name not in SPOT_FILTERS:
                raise FilterNotImplementedError(name, "DescribeSpotInstanceRequests")
            field_of = SPOT_FILTERS[name]
            requests = [request for request in requests if field_of(request) in values]
        return requests

    def get_multi_instances_by_id(
        self, instance_ids: list[str], filters: Any = None
    ) -> list[Instance]:
        """Return the instances. Raise EC2's error if an id is malformed or unknown."""
        _require_ids(instance_ids)
        return list(super().get_multi_instances_by_id(instance_ids, filters))

    def get_reservations_by_instance_ids(
        self, instance_ids: list[str], filters: Any = None
    ) -> list[Reservation]:
        """Return the reservations that have these instances. An id may be repeated.

        Raise EC2's error if an id is malformed or unknown.
        """
        _require_ids(instance_ids)
        super().get_multi_instances_by_id(instance_ids)
        distinct = list(dict.fromkeys(instance_ids))
        return list(super().get_reservations_by_instance_ids(distinct, filters))

    def all_reservations(self, filters: Any = None) -> list[Reservation]:
        """Return the reservations. The lock hides an instance until it has all its tags."""
        # moto lacks this filter, and a local machine has only its primary address.
        known = {"network-interface.addresses.private-ip-address": "private-ip-address"}
        filters = filters and {known.get(name, name): values for name, values in filters.items()}
        with self.lock:
            found = super().all_reservations(filters)
        if described_as_of_s.get() is None:
            return list(found)
        return [one for one in found if MachineInstance.of(one.instances[0]).described_state]

    def create_tags(self, resource_ids: list[str], tags: dict[str, str]) -> bool:
        """Set the tags under the lock, so that `describe_tags` never sees a part of the change."""
        with self.lock:
            return bool(super().create_tags(resource_ids, tags))

    def delete_tags(self, resource_ids: list[str], tags: dict[str, str]) -> bool:
        """Delete the tags under the lock, like `create_tags`."""
        with self.lock:
            return bool(super().delete_tags(resource_ids, tags))

    def describe_tags(self, filters: _Filters | None = None) -> list[dict[str, str]]:
        """Return the tags that match the filters, each as an entry like those of `_tags_of`."""
        with self.lock:
            # Every description of a resource asks for the tags of one resource, so answer that
            # directly. moto would search all tags.
            ids = (filters or {}).get("resource-id", [])
            asks_for_one_resource = len(ids) == 1 and filters == {"resource-id": ids}
            if asks_for_one_resource and ids[0] in self.tags:
                return self._tags_of(ids[0])
            return list(super().describe_tags(filters))

    def _tags_of(self, resource_id: str) -> list[dict[str, str]]:
        """Return the tags of one resource in the form of moto's `describe_tags`.

        The resource's type follows from the prefix of its id. It is empty for an unknown prefix.
        """
        id_prefix = get_prefix(resource_id)
        kind = EC2_PREFIX_TO_RESOURCE.get(id_prefix, "")
        tags = self.tags[resource_id]
        entries = []
        for key, value in tags.items():
            entry = {"resource_id": resource_id, "key": key, "value": value, "resource_type": kind}
            entries.append(entry)
        return entries

    def forget(self, instance: MachineInstance) -> None:
        """Delete all records of a terminated instance, when EC2 no longer describes it.

        A reservation is deleted together with its last instance.
        """
        with self.lock:
            for key, reservation in list(self.reservations.items()):
                if instance in reservation.instances:
                    reservation.instances = [
                        other for other in reservation.instances if other is not instance
                    ]
                    if not reservation.instances:
                        del self.reservations[key]
            self.tags.pop(instance.id, None)
            self.spot.forget(instance.id)

    def forget_tags(self, instance: MachineInstance) -> None:
        """Delete the tags of a terminated instance. EC2 no longer shows them after a while."""
        with self.lock:
            self.tags.pop(instance.id, None)

    def forget_targets(self, instance_id: str) -> None:
        """Remove a terminated instance from all target groups and classic load balancers.

        Classic load balancers lose the instance at once. A target group keeps it until `Balancer`
        learns of its end.
        """
        elb = elb_backends[self.account_id][self.region_name]
        for name in list(elb.load_balancers):
            elb.deregister_instances(name, [instance_id])
        elbv2 = elbv2_backends[self.account_id][self.region_name]
        elbv2.notify_terminate_instances([instance_id])

    def machine(self, instance_id: str) -> MachineInstance:
        """Return the instance. Raise EC2's InvalidInstanceID error if it does not exist."""
        _require_ids([instance_id])
        return MachineInstance.of(self.get_instance(instance_id))

    def _machines(self) -> list[MachineInstance]:
        """Return all instances of the region, in any state."""
        with self.lock:
            return [MachineInstance.of(instance) for instance in self.all_instances()]

    def _change_state(
        self, instance: Instance, verb: str, skip_os: bool = False
    ) -> tuple[Instance, InstanceState]:
        """Apply `verb` to the instance: `start`, `stop` or `terminate`.

        Return the instance with its previous state. `start` changes only a stopped instance.
        """
        machine = MachineInstance.of(instance)
        before = InstanceState(machine.state, machine.state_code)
        if verb != "start":
            terminates = verb == "terminate"
            self.power.end(machine, skip_os=skip_os, final=terminates)
        elif before.name == "stopped":
            self.power.start_again(machine)
        return instance, before

    def _template_data(self, launch_template: dict[str, Any] | None) -> dict[str, Any]:
        """Return the data of the launch template that a request names, or {} if it names none."""
        if not launch_template:
            return {}
        data: dict[str, Any] = self._get_template_from_args(launch_template).data
        return data

    def _open_spot_requests(
        self, reservation: Reservation, kwargs: dict[str, Any], template: dict[str, Any]
    ) -> None:
        """Open a Spot request for every instance, if the market is `spot`.

        The market in the request's `kwargs` wins over the market in the `template`. The Spot
        options come from the template, because moto does not pass on those of the request.
        `MachinesResponse.run_instances` applies the request's options afterwards.
        """
        market_options = template.get("InstanceMarketOptions", {})
        requested_market = kwargs.get("instance_market_options")
        market = requested_market or market_options.get("MarketType")
        if market != "spot":
            return
        spot_options = market_options.get("SpotOptions", {})
        for instance in reservation.instances:
            machine = MachineInstance.of(instance)
            self.spot.open(machine, spot_options)

    def _give_profiles(
        self, reservation: Reservation, kwargs: dict[str, Any], template: dict[str, Any]
    ) -> None:
        """Associate the instance profile with every instance.

        The profile in the request's `kwargs` wins over the profile in the `template`. moto gives a
        named profile to the first instance only, and a launch template's profile to none.
        """
        name = kwargs.get("iam_instance_profile_name")
        arn = kwargs.get("iam_instance_profile_arn")
        instances = reservation.instances[1:]
        if not name and not arn:
            profile = template.get("IamInstanceProfile", {})
            name = profile.get("Name")
            arn = profile.get("Arn")
            instances = reservation.instances
        if name or arn:
            for instance in instances:
                self.associate_iam_instance_profile(
                    instance.id, iam_instance_profile_name=name, iam_instance_profile_arn=arn
                )


def _has_event(events: list[dict[str, Any]], filters: _Filters) -> bool:
    """Return whether one of the events matches all filters.

    `filters` has the allowed values for each field of an event, such as `Code`.
    """

    return any(_event_matches(event, filters) for event in events)


def _event_matches(event: dict[str, Any], filters: _Filters) -> bool:
    """Return whether each filtered field of the event has one of its allowed values."""
    return all(event[field] in values for field, values in filters.items())


def _checks_match(checks: Checks, filters: _Filters) -> bool:
    """Return whether the status checks match all filters, such as `system-status.reachability`.

    The part before the dot selects the check from `STATUS_FILTERS`. The part after it is the field:

    - `status` compares the summary status of the check.
    - `reachability` compares the statuses of its details. `attached-ebs-status` lacks this field.

    Raise FilterNotImplementedError for a field that the check does not have.
    """
    for name, values in filters.items():
        kind, _, field = name.partition(".")
        check = STATUS_FILTERS[kind](checks)
        described = check.described()
        if field == "reachability" and kind != "attached-ebs-status":
            details = described.get("Details", ())
            statuses = {detail["Status"] for detail in details}
        elif field == "status":
            statuses = {described["Status"]}
        else:
            raise FilterNotImplementedError(name, "DescribeInstanceStatus")
        if statuses.isdisjoint(values):
            return False
    return True


def _require_state(instance: Instance, states: tuple[str, ...], participle: str) -> None:
    """Raise IncorrectInstanceState unless the instance is in one of these states.

    `participle` names the refused action in the message, such as `stopped`.
    """
    if instance.state not in states:
        raise EC2ClientError(
            "IncorrectInstanceState",
            f"The instance '{instance.id}' is not in a state from which it can be {participle}.",
        )


def _require_ids(instance_ids: list[str]) -> None:
    """Raise InvalidInstanceID.Malformed unless each id is `i-` with 8 or 17 hex digits."""
    for instance_id in instance_ids:
        if not re.fullmatch(r"i-([0-9a-f]{8}|[0-9a-f]{17})", instance_id):
            raise EC2ClientError("InvalidInstanceID.Malformed", f'Invalid id: "{instance_id}"')
