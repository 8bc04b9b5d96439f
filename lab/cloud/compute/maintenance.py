"""Scheduled events: EC2 lists them, AWS Health announces them, and at their time they happen.

AWS has no call to schedule an event. Here, a request that only the local AWS has schedules it (see
`maintenance_api`).

Source: EC2 user guide, "Scheduled events for your instances".
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

from moto.ec2.models.instances import StateReason

from lab.cloud.compute.instances import MachineInstance
from lab.cloud.compute.power import Power
from lab.cloud.events.payloads import Location, ScheduledChangeNews, scheduled_change
from lab.cloud.services import Services

WINDOW = timedelta(hours=2)
"""How long a scheduled event lasts."""
OUTCOMES = ("Completed", "Canceled")
REBOOTS = ("instance-reboot", "system-reboot")
STOPS = ("instance-stop", "instance-retirement")
"""Events that stop an instance. All instances here have their root volume on EBS. An instance on
instance store would be terminated when it is retired.
"""

_TYPE_CODES = {
    "instance-reboot": "AWS_EC2_INSTANCE_REBOOT_MAINTENANCE_SCHEDULED",
    "system-reboot": "AWS_EC2_SYSTEM_REBOOT_MAINTENANCE_SCHEDULED",
    "system-maintenance": "AWS_EC2_INSTANCE_NETWORK_MAINTENANCE_SCHEDULED",
    "instance-stop": "AWS_EC2_INSTANCE_STOP_SCHEDULED",
    "instance-retirement": "AWS_EC2_PERSISTENT_INSTANCE_RETIREMENT_SCHEDULED",
}
_DESCRIPTIONS = {
    "instance-reboot": "The instance is scheduled for a reboot",
    "system-reboot": "The host of the instance is scheduled for a reboot",
    "system-maintenance": "The host of the instance is scheduled for maintenance",
    "instance-stop": "The instance is scheduled to be stopped",
    "instance-retirement": "The instance is running on degraded hardware",
}


class UnknownScheduleError(Exception):
    """The event cannot be scheduled, or it does not exist. The text says which."""


@dataclass
class ScheduledEvent:
    """One event for one or several instances.

    - `arn` is the event's ARN in AWS Health.
    - `code` is EC2's code for the event, such as `instance-reboot`.
    - `not_before` is the time when the local AWS carries the event out.
    - `outcome` is one of `OUTCOMES`, or None until the event is over.
    """

    arn: str
    code: str
    not_before: datetime
    instances: tuple[MachineInstance, ...]
    outcome: str | None = None
    ids: dict[str, str] = field(init=False)
    """For each instance, the id that EC2 gives to the event."""

    def __post_init__(self) -> None:
        self.ids = {
            instance.id: f"instance-event-{uuid4().hex[:17]}" for instance in self.instances
        }

    @property
    def description(self) -> str:
        """Return EC2's description. It begins with the outcome when the event is over."""
        text = _DESCRIPTIONS[self.code]
        return f"[{self.outcome}] {text}" if self.outcome else text

    def described(self, instance_id: str) -> dict[str, Any]:
        """Return the event's entry in DescribeInstanceStatus."""
        entry = {
            "InstanceEventId": self.ids[instance_id],
            "Code": self.code,
            "Description": self.description,
            "NotBefore": self.not_before,
        }
        if self.code not in STOPS:
            entry["NotAfter"] = self.not_before + WINDOW
        return entry


class Maintenance:
    """The scheduled events of a region."""

    def __init__(
        self,
        services: Services,
        location: Location,
        find: Callable[[str], MachineInstance],
        power: Power,
    ) -> None:
        self._services = services
        self._location = location
        self._find = find
        self._power = power
        self._lock = threading.Lock()
        self._events: dict[str, ScheduledEvent] = {}

    def schedule(self, instance_ids: Sequence[str], code: str, not_before: datetime) -> str:
        """Schedule one event for all these instances, and return its ARN.

        AWS Health announces the event at once. Raise UnknownScheduleError if EC2 has no event with
        this code, or if `instance_ids` is empty.
        """
        if code not in _TYPE_CODES:
            choices = ", ".join(_TYPE_CODES)
            raise UnknownScheduleError(f"There is no {code!r}; choose one of: {choices}.")
        if not instance_ids:
            raise UnknownScheduleError("An event needs at least one instance.")
        distinct_ids = dict.fromkeys(instance_ids)
        instances = tuple(map(self._find, distinct_ids))
        type_code = _TYPE_CODES[code]
        event_id = f"{type_code}_{uuid4().hex}"
        arn = f"arn:aws:health:{self._location.region}::event/EC2/{type_code}/{event_id}"
        event = ScheduledEvent(arn, code, not_before.astimezone(UTC), instances)
        with self._lock:
            self._events[arn] = event
        self._announce(event)
        until_start = event.not_before - datetime.now(UTC)
        wait_s = until_start.total_seconds()
        self._services.timers.after(wait_s, self._carry_out, event)
        return arn

    def close(self, arn: str, outcome: str) -> None:
        """End the event with this outcome. The instances stay as they are.

        An event that is already over keeps its outcome. Raise UnknownScheduleError if the event
        does not exist, or if the outcome is not in `OUTCOMES`.
        """
        event = self._events.get(arn)
        if event is None or outcome not in OUTCOMES:
            raise UnknownScheduleError(f"There is no event {arn!r} that could be {outcome!r}.")
        if self._end(event, outcome):
            self._announce(event)

    def events_of(self, instance_id: str) -> list[dict[str, Any]]:
        """Return the events that DescribeInstanceStatus lists, including past ones."""
        with self._lock:
            return [
                event.described(instance_id)
                for event in self._events.values()
                if instance_id in event.ids
            ]

    def _carry_out(self, event: ScheduledEvent) -> None:
        """Complete the event, and reboot or stop its running instances.

        Do nothing if the event was closed before its time. A `system-maintenance` leaves the
        instances as they are.
        """
        if not self._end(event, "Completed"):
            return
        for instance in event.instances:
            if event.code in REBOOTS and instance.state == "running":
                self._power.reboot(instance)
            elif event.code in STOPS and instance.state == "running":
                code = "Server.ScheduledStop"
                reason = StateReason(f"{code}: Stopped due to a scheduled retirement", code)
                self._power.end(instance, skip_os=False, final=False, reason=reason)
        self._announce(event)

    def _end(self, event: ScheduledEvent, outcome: str) -> bool:
        """Record the outcome. Return False if the event had already ended."""
        with self._lock:
            if event.outcome is not None:
                return False
            event.outcome = outcome
            return True

    def _announce(self, event: ScheduledEvent) -> None:
        """Publish the current state of the event as an event of AWS Health."""
        news = ScheduledChangeNews(
            event_arn=event.arn,
            type_code=_TYPE_CODES[event.code],
            description=event.description,
            instance_ids=tuple(event.ids),
            starts=event.not_before,
            ends=event.not_before + WINDOW,
            over=event.outcome is not None,
        )
        health_event = scheduled_change(self._location, news, datetime.now(UTC))
        self._services.publish(health_event)
