"""Alarms change their state as time passes, and each change notifies the right receivers."""

from __future__ import annotations

import json
from datetime import UTC, datetime

from moto.cloudwatch.models import cloudwatch_backends

from functions.events.parse import read_event
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.watching.evaluator import Watch
from tests.lab.cloud.functions.local_aws import eventually
from tests.lab.cloud.watching.watched import Watched
from tests.model.builders import ONE


def test_an_alarm_notifies_its_topic_and_creates_a_reconcile_request_through_eventbridge(
    watched: Watched,
) -> None:
    sqs, sns, cloudwatch = (watched.client(name) for name in ("sqs", "sns", "cloudwatch"))
    url = sqs.create_queue(QueueName="person")["QueueUrl"]
    arn = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"][
        "QueueArn"
    ]
    topic = sns.create_topic(Name="told")["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn)
    cloudwatch.put_metric_alarm(
        AlarmName="heartbeat",
        Namespace="Own",
        MetricName="Beats",
        Dimensions=[{"Name": "InstanceId", "Value": ONE}],
        Statistic="Sum",
        Period=60,
        EvaluationPeriods=2,
        Threshold=1,
        ComparisonOperator="LessThanThreshold",
        TreatMissingData="breaching",
        AlarmActions=[topic],
    )
    watch = Watch(watched.events.append, second_s=0.001)
    watch.start()
    try:
        (message,) = eventually(lambda: sqs.receive_message(QueueUrl=url).get("Messages"))
    finally:
        watch.stop()
        cloudwatch.delete_alarms(AlarmNames=["heartbeat"])
    note = json.loads(message["Body"])
    assert note["Subject"] == 'ALARM: "heartbeat" in US East (N. Virginia)'
    told = json.loads(note["Message"])
    assert (told["AlarmName"], told["OldStateValue"], told["NewStateValue"]) == (
        "heartbeat",
        "INSUFFICIENT_DATA",
        "ALARM",
    )
    (event,) = [one for one in watched.events if one["detail"].get("alarmName") == "heartbeat"]
    hints = read_event(event)
    assert isinstance(hints, tuple)
    assert [hint.request.instance for hint in hints] == [ONE]


def test_an_alarm_that_cannot_be_evaluated_does_not_stop_the_others(watched: Watched) -> None:
    cloudwatch = watched.client("cloudwatch")
    operators = {"a-band": "GreaterThanUpperThreshold", "b-plain": "LessThanThreshold"}
    for name, operator in operators.items():
        cloudwatch.put_metric_alarm(
            AlarmName=name,
            Namespace="Own",
            MetricName="Beats",
            Statistic="Sum",
            Period=60,
            EvaluationPeriods=1,
            Threshold=1,
            ComparisonOperator=operator,
            TreatMissingData="breaching",
        )
    Watch(watched.events.append).evaluate(watched.now)
    alarms = cloudwatch.describe_alarms(AlarmNames=list(operators))["MetricAlarms"]
    cloudwatch.delete_alarms(AlarmNames=list(operators))
    states = {alarm["AlarmName"]: alarm["StateValue"] for alarm in alarms}
    assert states == {"a-band": "INSUFFICIENT_DATA", "b-plain": "ALARM"}


def test_the_previous_state_of_an_alarm_keeps_its_own_time(watched):
    cloudwatch = watched.client("cloudwatch")
    cloudwatch.put_metric_alarm(
        AlarmName="changes",
        Namespace="Own",
        MetricName="Beats",
        Statistic="Sum",
        Period=60,
        EvaluationPeriods=1,
        Threshold=1,
        ComparisonOperator="LessThanThreshold",
        TreatMissingData="breaching",
    )
    alarm = cloudwatch_backends[ACCOUNT][REGION].alarms["changes"]
    alarm.state_updated_timestamp = datetime(2026, 1, 1, tzinfo=UTC)
    Watch(watched.events.append).evaluate(watched.now)
    cloudwatch.delete_alarms(AlarmNames=["changes"])
    details = [event["detail"] for event in watched.events]
    (change,) = [detail for detail in details if detail.get("alarmName") == "changes"]
    assert change["previousState"]["timestamp"] == "2026-01-01T00:00:00.000+0000"
