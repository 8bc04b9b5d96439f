"""Correct the state of moto's CloudWatch alarms.

A new alarm begins with INSUFFICIENT_DATA. A changed alarm keeps its state.
"""

from __future__ import annotations

from typing import Any

from moto.cloudwatch import models
from moto.cloudwatch.models import Alarm, CloudWatchBackend

from lab.cloud.extension import replace_backend
from lab.cloud.watching.evaluation import State


class WatchingCloudWatch(CloudWatchBackend):
    """moto's CloudWatch, in which `put_metric_alarm` leaves the alarm in the right state."""

    def put_metric_alarm(self, name: str, *arguments: Any, **settings: Any) -> Alarm:
        before = self.alarms.get(name)
        alarm = super().put_metric_alarm(name, *arguments, **settings)
        alarm.state_value = before.state_value if before else State.UNKNOWN.value
        return alarm


def install() -> None:
    """Install this CloudWatch in moto. Call this before the first backend is created."""
    replace_backend(models.cloudwatch_backends, WatchingCloudWatch)
