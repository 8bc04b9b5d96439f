"""The fake of the topic. It accepts only the alerts that `regrow runbook` knows."""

from __future__ import annotations

import re
from datetime import datetime

from functions.domain.alerts.messages import (
    WARNING,
    AlertAttributes,
    AlertMessage,
)
from regrow.texts.runbook_text import alerts
from tests.model.fakes.service import FakeService

ALERT_NAMES = set(alerts())
_ISO_TIME = re.compile(r"\b(?:at|[Ss]ince|until|of|on|from|after|[Bb]efore) [\dT -]*\d:\d\d:\d\dZ")
"""A time of a sentence that ends with Z. The value of an option or of a tag may do so."""


class FakeAlerts(FakeService):
    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        with self.call("send") as world:
            assert name in ALERT_NAMES, f"regrow/texts/alerts.toml has no entry for {name}"
            assert not _ISO_TIME.search(text), f"write times as 12:00:00 UTC: {text}"
            world.alerts.append((f"{name} {about.machine}".strip(), text))
            world.alerts_in_words.append((subject, text))
            world.alerts_about.append(about)

    def page(self, incident: str, message: AlertMessage, *, now: datetime) -> None:
        with self.call("page") as world:
            if incident not in world.open_incidents:
                world.incidents.append(incident)
            world.open_incidents.add(incident)

    def resolve(self, incident: str, *, now: datetime) -> None:
        with self.call("resolve") as world:
            world.open_incidents.discard(incident)
