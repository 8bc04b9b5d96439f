"""EventBridge: deliver each event to the targets of the rules that match it.

Every publication and every delivery is recorded, so that a drill can prove that nothing was
delivered.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Callable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

from moto.events.models import Rule, events_backends
from moto.events.utils import EventTemplateParser

from lab.cloud.delays import Delays
from lab.cloud.events.patterns import matches
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.functions.environments import Functions
from lab.cloud.lag import happens, up_to
from lab.cloud.queues.destinations import send, service_of
from lab.cloud.timers import Timers

log = logging.getLogger(__name__)

Event = dict[str, Any]


@dataclass(frozen=True)
class Delivery:
    """The delivery of one event to one target of one rule.

    `error` is None if the target accepted the event.
    """

    at: str
    event_id: str
    source: str
    detail_type: str
    rule: str
    target_arn: str
    error: str | None


class EventBus:
    """Delivers events through the enabled rules of moto's EventBridge."""

    def __init__(self, functions: Functions, delays: Delays, log: Path) -> None:
        """`log` is a file that gets a JSON line for each publication and delivery."""
        self._functions = functions
        self._delays = delays
        self._log = log
        self._lock = threading.Lock()
        self._published: list[Event] = []
        self._deliveries: list[Delivery] = []
        self._timers = Timers()
        log.parent.mkdir(parents=True, exist_ok=True)

    def start(self) -> None:
        """Do nothing, because the bus works from the first event on."""

    def stop(self) -> None:
        """Stop all deliveries."""
        self._timers.stop()

    def publish(self, event: Event, bus: str = "default") -> None:
        """Accept an event in its published form, and return at once.

        A missing id, time, account or region is filled in.
        """
        complete = {
            "version": "0",
            "id": str(uuid4()),
            "account": ACCOUNT,
            "time": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
            "region": REGION,
            "resources": [],
            **event,
        }
        with self._lock:
            self._published.append(complete)
            self._write({"at": _now(), "published": complete})
        for _ in range(1 + happens(self._delays.repeated_share)):
            delay_s = self._delays.eventbridge_s + up_to(self._delays.event_spread_s)
            self._timers.after(delay_s, self._through_rules, complete, bus)

    def deliver(self, rule: Rule, event: Event) -> None:
        """Send the event to every target of the rule, whether or not the rule's pattern matches."""
        for target in list(rule.targets):
            error = self._send(target, event)
            self._record(rule, target, event, error)

    def published(self) -> tuple[Event, ...]:
        """Return all published events, in order."""
        with self._lock:
            return tuple(self._published)

    def deliveries(
        self, matching: Callable[[Delivery], bool] = lambda _: True
    ) -> tuple[Delivery, ...]:
        """Return all deliveries in order, including failed ones."""
        with self._lock:
            return tuple(delivery for delivery in self._deliveries if matching(delivery))

    def _through_rules(self, event: Event, bus: str) -> None:
        """Deliver the event through each enabled rule of the bus whose pattern matches it."""
        for rule in rules_of(bus):
            # In moto, the pattern of a rule that only has a schedule would match every event.
            has_pattern = bool(rule.event_pattern.get_pattern())
            if rule.state == "ENABLED" and has_pattern and matches(rule.event_pattern, event):
                self.deliver(rule, event)

    def _send(self, target: dict[str, Any], event: Event) -> str | None:
        """Send the event to the target. Return the error, or None if the target accepted it."""
        arn = target["Arn"]
        try:
            body = _input(target, event)
            if service_of(arn) == "lambda":
                self._functions.invoke(arn, body.encode(), asynchronous=True)
            else:
                group_id = target.get("SqsParameters", {}).get("MessageGroupId")
                send(arn, body, group_id=group_id)
        except Exception as error:
            log.warning("An event was not delivered to %s: %s", arn, error)
            return f"{type(error).__name__}: {error}"
        return None

    def _record(self, rule: Rule, target: dict[str, Any], event: Event, error: str | None) -> None:
        """Remember one delivery, and write it to the log file."""
        delivery = Delivery(
            at=_now(),
            event_id=event["id"],
            source=event["source"],
            detail_type=event["detail-type"],
            rule=rule.name,
            target_arn=target["Arn"],
            error=error,
        )
        with self._lock:
            self._deliveries.append(delivery)
            self._write({"delivered": asdict(delivery)})

    def _write(self, line: dict[str, Any]) -> None:
        """Append one JSON line to the log file. The caller must hold the lock."""
        with self._log.open("a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")


def rules_of(bus: str) -> list[Rule]:
    """Return the rules of this event bus."""
    event_bus = events_backends[ACCOUNT][REGION].describe_event_bus(bus)
    return list(event_bus.rules.values())


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def _input(target: dict[str, Any], event: Event) -> str:
    """Return what the target receives.

    This is a constant, a part of the event, a text made from the event, or the event itself.
    """
    if "Input" in target:
        return str(target["Input"])
    if path := target.get("InputPath"):
        part: Any = event
        for name in path.removeprefix("$").split("."):
            if name:
                part = part[name]
        return json.dumps(part)
    if transformer := target.get("InputTransformer"):
        text = EventTemplateParser.parse(
            input_template=transformer.get("InputTemplate"),
            input_paths_map=transformer.get("InputPathsMap", {}),
            event=event,
        )
        return text if isinstance(text, str) else json.dumps(text)
    return json.dumps(event)
