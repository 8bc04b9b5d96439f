"""A monitored cluster: the metrics that it reports each minute, and the states of its alarms."""

from __future__ import annotations

import contextlib
import io
import json
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any

from moto.cloudwatch.models import cloudwatch_backends

from functions.clients.log import Log
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.metrics import take_embedded
from lab.cloud.watching.evaluation import State
from lab.cloud.watching.evaluator import Watch
from tests.model.builders import CLUSTER

MINUTE = timedelta(minutes=1)


@dataclass
class Watched:
    client: Callable[[str], Any]
    events: list[dict[str, Any]]
    topic: str
    template: dict[str, Any]
    now: datetime = field(default_factory=lambda: datetime.now(UTC))

    def begin(self) -> None:
        """Delete all metrics, and reset every alarm to INSUFFICIENT_DATA."""
        backend = cloudwatch_backends[ACCOUNT][REGION]
        backend.metric_data.clear()
        for alarm in backend.alarms.values():
            alarm.state_value = State.UNKNOWN.value
        self.now = datetime.now(UTC)
        self.events.clear()

    def minute(self, tell: Callable[[Watched], None]) -> None:
        """Let `tell` report metrics, then evaluate the alarms at the end of the minute."""
        tell(self)
        self.now += MINUTE
        Watch(self.events.append).evaluate(self.now)

    def until(
        self, alarm: str, state: State, tell: Callable[[Watched], None], *, within: int
    ) -> int:
        """Call `tell` each minute until the alarm has this state, and return the minutes taken."""
        for minute in range(1, within + 1):
            self.minute(tell)
            if self.state(alarm) is state:
                return minute
        raise AssertionError(f"{alarm} is {self.state(alarm)} after {within} minutes, not {state}")

    def state(self, alarm: str) -> State:
        return State(cloudwatch_backends[ACCOUNT][REGION].alarms[alarm].state_value)

    def changes(self, alarm: str) -> list[str]:
        """Return the alarm's states that were reported to EventBridge, in order."""
        told = [
            event["detail"]
            for event in self.events
            if event["detail-type"] == "CloudWatch Alarm State Change"
        ]
        return [detail["state"]["value"] for detail in told if detail["alarmName"] == alarm]

    def function_says(self, function: str, run: Callable[[Log], object]) -> None:
        """Run code of a function, and pass its log lines to CloudWatch at the simulated time."""
        written = io.StringIO()
        with contextlib.redirect_stdout(written):
            journal = Log(cluster=CLUSTER, function=function)
            run(journal)
            journal.flush()
        for line in written.getvalue().splitlines():
            content = json.loads(line)
            if "_aws" in content:
                content["_aws"]["Timestamp"] = int(self.now.timestamp() * 1000)
                take_embedded(json.dumps(content))
