"""The manual, the attribute `urgency` and the pager agree."""

import json
import re

from functions.domain.alerts.urgency import INCIDENTS, URGENT_ALARMS
from regrow import PROJECT
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import template
from regrow.texts.runbook_text import alerts

TOPIC = "arn:aws:sns:us-east-1:123456789012:regrow-mine-alarms"


def test_only_an_alert_with_a_next_step_pages():
    assert {name for one in INCIDENTS for name in one.alerts} <= alerts().keys()


def test_the_page_for_the_person_on_call_lists_each_incident_with_its_alerts():
    rows = re.findall(r"^\| `(\S+)` \|(.*?)\|", (PROJECT / "docs/on-call.md").read_text(), re.M)
    listed = {name: tuple(re.findall(r"`(.*?)`", cell)) for name, cell in rows}
    assert {one.name: one.alerts for one in INCIDENTS}.items() <= listed.items()
    others = listed.keys() - {one.name for one in INCIDENTS}
    assert {listed[name][0] for name in others} == set(URGENT_ALARMS)


def test_only_urgent_alarms_fire_and_clear_at_the_pager():
    resources = json.loads(template(read_limits(), cluster="mine", topic_arn=TOPIC))["Resources"]
    for actions in ("AlarmActions", "OKActions"):
        paging = {
            name.removesuffix("Alarm")
            for name, one in resources.items()
            if f"{TOPIC}-pager" in one["Properties"].get(actions, ())
        }
        assert paging == set(URGENT_ALARMS)
