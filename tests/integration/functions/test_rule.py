"""The EventBridge rule matches the events that intake uses, and almost no others."""

from __future__ import annotations

import json
from typing import Any

import pytest
from moto.events.models import EventPattern

from lab.cloud.events.patterns import matches
from tests.model.samples import DROPPED, INBOX, LET_IN, LOOKED_AT, NO_EVENTS, ONE, changed, sample
from tests.templates import event_pattern

RULE = EventPattern.load(json.dumps(event_pattern()))


@pytest.mark.parametrize("step", [1, -1])
def test_the_rule_does_not_depend_on_the_order_of_its_keys(step):
    rule = EventPattern.load(json.dumps(dict(list(event_pattern().items())[::step])))
    assert matches(rule, sample("ec2-terminated"))
    assert not matches(rule, sample("ec2-terminated") | {"detail-type": "EBS Volume Notification"})


def test_of_a_field_beside_or_and_inside_it_only_the_last_counts():
    outer, branches = {"source": ["a", "b"]}, {"$or": [{"source": ["a"]}, {"id": ["1"]}]}
    for pattern, expected in ((outer | branches, False), (branches | outer, True)):
        assert matches(EventPattern.load(json.dumps(pattern)), {"source": "b"}) is expected


@pytest.mark.parametrize(
    "name", sorted(LOOKED_AT.keys() | DROPPED.keys() | INBOX.keys() | NO_EVENTS)
)
def test_the_rule_matches_only_events_that_the_intake_uses(name: str) -> None:
    assert matches(RULE, sample(name)) == (name in LET_IN)


@pytest.mark.parametrize(
    ("name", "part", "change"),
    [
        ("health-scheduled", "detail", {"eventTypeCategory": "accountNotification"}),
        ("health-scheduled", "detail", {"service": "EBS"}),
        ("alarm-status-check", "detail", {"state": {"value": "INSUFFICIENT_DATA"}}),
        ("alarm-status-check", "detail", {"configuration": {"metrics": []}}),
        ("alarm-status-check", "", {"detail-type": "CloudWatch Alarm Configuration Change"}),
        ("spot-rebalance", "", {"source": "com.example"}),
        (
            "autoscaling-launch-action",
            "detail",
            {"LifecycleTransition": "autoscaling:EC2_INSTANCE_PAUSING"},
        ),
        ("ec2-terminated", "", {"detail-type": "EC2 Fast Launch State-change Notification"}),
    ],
)
def test_the_rule_does_not_match_similar_events(
    name: str, part: str, change: dict[str, Any]
) -> None:
    def apply(event: dict[str, Any]) -> None:
        (event[part] if part else event).update(change)

    assert not matches(RULE, changed(name, apply))


def test_the_rule_matches_an_alarm_with_a_machine_in_any_of_its_metrics() -> None:
    def bury(event: dict[str, Any]) -> None:
        metrics = event["detail"]["configuration"]["metrics"]
        metrics[1:1] = [
            {"id": "g", "metricStat": {"metric": {"dimensions": {"AutoScalingGroupName": "g"}}}}
        ]

    event = changed("alarm-metric-math", bury)
    assert ONE in json.dumps(event)
    assert matches(RULE, event)
