"""Tests of scheduled rules. They use a fake clock, so a minute takes no time."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from lab.cloud.events.schedules import Schedules
from tests.lab.cloud.functions.local_aws import LocalAws, eventually

NOON = datetime(2026, 3, 1, 12, 0, 0, tzinfo=UTC)


def test_a_rate_invokes_its_function_one_period_after_its_creation_and_every_period(
    aws: LocalAws,
) -> None:
    events, schedules = aws.client("events"), Schedules(aws.bus)
    events.put_rule(Name="minutely", ScheduleExpression="rate(1 minute)")
    events.put_targets(Rule="minutely", Targets=[{"Id": "1", "Arn": aws.deploy("minutely")}])
    for seconds in (0, 59.9, 60, 61, 119.9, 120.3):
        schedules.fire_due(NOON + timedelta(seconds=seconds))
    notes = eventually(lambda: len(found := aws.ledger("minutely", "event")) == 2 and found)
    event = notes[0]["event"]
    assert (event["detail-type"], event["source"], event["detail"]) == (
        "Scheduled Event",
        "aws.events",
        {},
    )
    assert event["resources"] == ["arn:aws:events:us-east-1:123456789012:rule/minutely"]
    assert {note["event"]["time"] for note in notes} == {
        "2026-03-01T12:01:00Z",
        "2026-03-01T12:02:00Z",
    }


def test_a_disabled_rule_does_not_fire_and_starts_a_new_period_when_enabled(aws: LocalAws) -> None:
    events, schedules = aws.client("events"), Schedules(aws.bus)
    events.put_rule(Name="resting", ScheduleExpression="rate(1 minute)")
    events.put_targets(Rule="resting", Targets=[{"Id": "1", "Arn": aws.deploy("resting-schedule")}])
    schedules.fire_due(NOON)
    events.disable_rule(Name="resting")
    schedules.fire_due(NOON + timedelta(seconds=30))
    schedules.fire_due(NOON + timedelta(seconds=90))
    events.enable_rule(Name="resting")
    schedules.fire_due(NOON + timedelta(seconds=100))
    schedules.fire_due(NOON + timedelta(seconds=159))
    assert not aws.bus.deliveries(lambda delivery: delivery.rule == "resting")
    schedules.fire_due(NOON + timedelta(seconds=160))
    assert len(aws.bus.deliveries(lambda delivery: delivery.rule == "resting")) == 1


def test_the_period_of_a_changed_schedule_begins_with_the_change(aws: LocalAws) -> None:
    events, schedules = aws.client("events"), Schedules(aws.bus)
    events.put_rule(Name="changed", ScheduleExpression="rate(1 minute)")
    events.put_targets(Rule="changed", Targets=[{"Id": "1", "Arn": aws.deploy("changed")}])
    schedules.fire_due(NOON)
    events.put_rule(Name="changed", ScheduleExpression="rate(2 minutes)")
    for seconds in (90, 209):
        schedules.fire_due(NOON + timedelta(seconds=seconds))
    assert not aws.bus.deliveries(lambda delivery: delivery.rule == "changed")
    schedules.fire_due(NOON + timedelta(seconds=210))
    assert len(aws.bus.deliveries(lambda delivery: delivery.rule == "changed")) == 1


def test_missed_periods_fire_only_once(aws: LocalAws) -> None:
    events, schedules = aws.client("events"), Schedules(aws.bus)
    events.put_rule(Name="slept", ScheduleExpression="cron(0/5 * * * ? *)")
    events.put_targets(Rule="slept", Targets=[{"Id": "1", "Arn": aws.deploy("slept")}])
    schedules.fire_due(NOON)
    schedules.fire_due(NOON + timedelta(hours=1))
    schedules.fire_due(NOON + timedelta(hours=1, seconds=1))
    assert len(aws.bus.deliveries(lambda delivery: delivery.rule == "slept")) == 1


def test_a_rule_with_a_last_time_fires_once_and_does_not_block_other_rules(aws: LocalAws) -> None:
    events, schedules = aws.client("events"), Schedules(aws.bus)
    target = {"Id": "1", "Arn": aws.deploy("after-the-last-time")}
    for name, expression in (("once", "cron(1 12 1 3 ? 2026)"), ("other", "rate(1 minute)")):
        events.put_rule(Name=name, ScheduleExpression=expression)
        events.put_targets(Rule=name, Targets=[target])
    for minutes in (0, 1, 2):
        schedules.fire_due(NOON + timedelta(minutes=minutes))
    assert len(aws.bus.deliveries(lambda delivery: delivery.rule == "once")) == 1
    assert len(aws.bus.deliveries(lambda delivery: delivery.rule == "other")) == 2
