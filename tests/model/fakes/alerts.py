"""The fake of the topic. It accepts only the alerts that the manual lists."""

from __future__ import annotations

import re
from datetime import datetime
from pathlib import Path

from functions.domain.alerts.messages import (
    WARNING,
    AlertAttributes,
    AlertMessage,
)
from tests.model.fakes.service import FakeService

ALERTS_PAGE = Path(__file__).parents[3] / "docs/reference/alerts.md"
ALERT_NAMES = {
    name
    for row in re.findall(
        r"^\| (`.*?`) \|", ALERTS_PAGE.read_text().partition("## All alerts")[2], re.MULTILINE
    )
    for name in re.findall(r"`(.*?)`", row)
}
_ISO_TIME = re.compile(r"\b(?:at|[Ss]ince|until|of|on|from|after|[Bb]efore) [\dT -]*\d:\d\d:\d\dZ")
"""A time of a sentence that ends with Z. The value of an option or of a tag may do so."""


class FakeAlerts(FakeService):
    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        with self.call("send") as world:
            assert name in ALERT_NAMES, (
                f"people filter by {name}, and {ALERTS_PAGE.name} does not have it"
            )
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
