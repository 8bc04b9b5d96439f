"""The operator hears that an alarm has cleared, but not that a new alarm is OK."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from moto.cloudwatch.models import cloudwatch_backends

from functions.events.cleared_alarms import split_cleared
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.watching.evaluation import State
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import template
from tests.lab.cloud.watching.watched import Watched
from tests.model.builders import CLUSTER

OTHER_MESSAGES = ["{}", "no JSON", json.dumps({"TopicArn": "a", "Subject": "b", "Message": "c"})]


@pytest.mark.parametrize(
    ("before", "age_hours", "is_told"),
    [(State.UNKNOWN, 0, False), (State.ALARM, 0, True), (State.UNKNOWN, 2, True)],
)
def test_only_the_first_ok_of_a_new_alarm_is_kept_back(
    watched: Watched, before: State, age_hours: int, is_told: bool
) -> None:
    cluster, name = f"{CLUSTER}-{before.name.lower()}-{age_hours}", "IntakeErrors"
    limits = [limit for limit in read_limits() if limit.name == name]
    alarms = template(limits, cluster=cluster, topic_arn=watched.topic)
    formation, sqs = watched.client("cloudformation"), watched.client("sqs")
    formation.create_stack(StackName=cluster, TemplateBody=alarms)
    alarm = cloudwatch_backends[ACCOUNT][REGION].alarms[f"regrow-{cluster}-intake-errors"]
    alarm.state_value = before.value
    alarm.configuration_updated_timestamp -= timedelta(hours=age_hours)
    watched.minute(lambda _: None)
    formation.delete_stack(StackName=cluster)
    inbox = sqs.get_queue_url(QueueName=f"regrow-{CLUSTER}-inbox")["QueueUrl"]
    bodies = []
    while found := sqs.receive_message(QueueUrl=inbox).get("Messages"):
        bodies.append(found[0]["Body"])
        sqs.delete_message(QueueUrl=inbox, ReceiptHandle=found[0]["ReceiptHandle"])
    # The fixture's alarms report to the same inbox.
    (body,) = (one for one in bodies if alarm.name in one)

    cleared, others = split_cleared([body, *OTHER_MESSAGES], watched.topic)

    assert others == OTHER_MESSAGES
    told = [(subject[:3], json.loads(text)["AlarmName"]) for subject, text in cleared]
    assert told == ([("OK:", alarm.name)] if is_told else [])
