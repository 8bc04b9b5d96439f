"""Rules with a schedule: send a Scheduled Event to their targets when they are due."""

from __future__ import annotations

import logging
import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

from moto.events.models import Rule

from lab.cloud.events.bus import EventBus, rules_of
from lab.cloud.events.expressions import ExpressionError, Schedule, parse
from lab.cloud.extension import ACCOUNT, REGION

log = logging.getLogger(__name__)

_CHECK_PERIOD_S = 0.2


@dataclass(frozen=True)
class _Planned:
    """The next time of a rule. `expression` is kept to notice when the rule changes."""

    expression: str
    schedule: Schedule
    due: datetime


class Schedules:
    """Checks the rules five times a second.

    The schedule of a rule begins when the rule is created, changed or enabled.
    """

    def __init__(self, bus: EventBus) -> None:
        self._bus = bus
        self._planned: dict[str, _Planned] = {}
        self._refused: set[str] = set()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="schedules", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stop the checks and wait for their thread. Do nothing if they were never started."""
        if not self._stopping.is_set() and self._thread.ident is not None:
            self._stopping.set()
            self._thread.join()

    def fire_due(self, now: datetime) -> None:
        """Fire the rules that are due at `now`, and plan new or changed rules."""
        rules = {
            rule.name: rule
            for rule in rules_of("default")
            if rule.scheduled_expression and rule.state == "ENABLED"
        }
        for name in self._planned.keys() - rules.keys():
            del self._planned[name]
        for rule in rules.values():
            try:
                self._fire_if_due(rule, now)
            except ExpressionError as error:
                self._planned.pop(rule.name, None)
                if rule.scheduled_expression not in self._refused:
                    self._refused.add(rule.scheduled_expression)
                    log.error("The rule %s does not fire: %s", rule.name, error)

    def _fire_if_due(self, rule: Rule, now: datetime) -> None:
        """Fire the rule if it is due, and plan its next time. Missed times are skipped.

        Raise ExpressionError if its expression is invalid, or if it has no next time.
        """
        expression = rule.scheduled_expression or ""
        planned = self._planned.get(rule.name)
        if planned is None or planned.expression != expression:
            schedule = parse(expression)
            begin = now
        elif planned.due <= now:
            self._bus.deliver(rule, scheduled_event(rule.arn, planned.due))
            schedule = planned.schedule
            begin = planned.due
        else:
            return
        due = schedule.after(begin)
        if due <= now:
            due = schedule.after(now)
        self._planned[rule.name] = _Planned(expression, schedule, due)

    def _run(self) -> None:
        """Fire the due rules again and again, until `stop` is called."""
        while not self._stopping.wait(_CHECK_PERIOD_S):
            try:
                self.fire_due(datetime.now(UTC))
            except Exception:
                log.exception("The schedules could not be checked")


def scheduled_event(rule_arn: str, at: datetime) -> dict[str, Any]:
    """Return EventBridge's event for a rule with a schedule."""
    return {
        "version": "0",
        "id": str(uuid4()),
        "detail-type": "Scheduled Event",
        "source": "aws.events",
        "account": ACCOUNT,
        "time": f"{at:%Y-%m-%dT%H:%M:%SZ}",
        "region": REGION,
        "resources": [rule_arn],
        "detail": {},
    }
