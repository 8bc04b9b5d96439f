"""Note why the alert of a step could not be sent. `notify` only stores it for the next sweep."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from functions.domain.alerts.messages import WARNING, AlertAttributes, AlertMessage
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.ports import Alerts
from functions.reconcile.steps.results import Failed


@dataclass
class WatchedAlerts:
    """Passes each call on to `alerts`, and keeps the error of a failed `send`."""

    alerts: Alerts
    failed: Failed | None = None

    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        try:
            self.alerts.send(name, subject, text, about)
        except (RetryableError, ConfigurationError) as error:
            self.failed = Failed.of(error)
            raise

    def page(self, incident: str, message: AlertMessage, *, now: datetime) -> None:
        self.alerts.page(incident, message, now=now)

    def resolve(self, incident: str, *, now: datetime) -> None:
        self.alerts.resolve(incident, now=now)
