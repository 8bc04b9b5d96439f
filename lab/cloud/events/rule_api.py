"""moto's EventBridge, whose PutEvents sends events through the same bus as AWS's own services."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

from moto.events import models
from moto.events.exceptions import ValidationException
from moto.events.models import EventsBackend

from lab.cloud.events.bus import EventBus
from lab.cloud.extension import replace_backend

_MOST_ENTRIES = 10


class RoutedEvents(EventsBackend):
    """moto's EventBridge. `bus` delivers the events."""

    bus: EventBus

    def put_events(self, events: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """The PutEvents API. The answer marks each refused entry. The other entries are sent."""
        if len(events) > _MOST_ENTRIES:
            raise ValidationException(
                "1 validation error detected: Value at 'entries' failed to satisfy constraint: "
                "Member must have length less than or equal to 10"
            )
        return [self._put(entry) for entry in events]

    def _put(self, entry: dict[str, Any]) -> dict[str, Any]:
        """Publish one entry, and return its part of the answer: an event id or an error."""
        for name in ("Source", "DetailType", "Detail"):
            if not entry.get(name):
                reason = f"Parameter {name} is not valid. Reason: {name} is a required argument."
                return _refused("InvalidArgument", reason)
        if entry["Source"].startswith("aws."):
            return _refused("NotAuthorizedForSourceException", "Not authorized for the source.")
        try:
            detail = json.loads(entry["Detail"])
        except ValueError:
            return _refused("MalformedDetail", "Detail is malformed.")
        if not isinstance(detail, dict):
            return _refused("MalformedDetail", "Detail is malformed.")
        bus = self._normalize_event_bus_arn(entry.get("EventBusName"))
        # This call raises an error if the bus does not exist.
        self.describe_event_bus(bus)
        event_id = str(uuid4())
        at = datetime.now(UTC)
        if entry.get("Time"):
            at = datetime.fromtimestamp(float(entry["Time"]), UTC)
        event = {
            "id": event_id,
            "detail-type": entry["DetailType"],
            "source": entry["Source"],
            "account": self.account_id,
            "time": f"{at:%Y-%m-%dT%H:%M:%SZ}",
            "region": self.region_name,
            "resources": entry.get("Resources", []),
            "detail": detail,
        }
        self.bus.publish(event, bus)
        return {"EventId": event_id}


def install(bus: EventBus) -> None:
    """Install this EventBridge in moto. Call this before the first backend is created."""
    backend_class = type("RoutedThroughBus", (RoutedEvents,), {"bus": bus})
    replace_backend(models.events_backends, backend_class)


def _refused(code: str, message: str) -> dict[str, Any]:
    return {"ErrorCode": code, "ErrorMessage": message}
