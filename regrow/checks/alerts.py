"""Receive Regrow's alerts, as a subscriber of its SNS topic does."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any
from uuid import uuid4


@dataclass(frozen=True)
class Alert:
    """One alert. `name` is its message attribute `alert`, which identifies the kind of alert.

    The name stays the same when the texts change.
    """

    name: str
    subject: str
    text: str

    def says(self, words: str) -> bool:
        """Return whether the subject or the text contains these words."""
        return words in self.subject or words in self.text


def _alert(notification: dict[str, Any]) -> Alert:
    """Read an alert from an SNS notification. An alarm of CloudWatch has no name."""
    attributes = notification.get("MessageAttributes", {})
    name_attribute = attributes.get("alert", {})
    name = name_attribute.get("Value", "")
    subject = notification.get("Subject", "")
    return Alert(name, subject, notification["Message"])


class Subscriber:
    """An SQS queue that is subscribed to a topic in one region.

    It receives all alerts from its creation until `end`.
    """

    def __init__(
        self, session: Any, topic_arn: str, *, region: str, queue: str = "", wait_s: int = 0
    ) -> None:
        """In AWS, only a poll with `wait_s` asks all servers of the new queue."""
        self._wait_s = wait_s
        self._received: set[str] = set()
        self._sqs = session.client("sqs", region_name=region)
        self._sns = session.client("sns", region_name=region)
        self._alerts: list[Alert] = []
        name = queue or f"regrow-listener-{uuid4().hex[:12]}"
        self._url = self._sqs.create_queue(QueueName=name)["QueueUrl"]
        described = self._sqs.get_queue_attributes(QueueUrl=self._url, AttributeNames=["QueueArn"])
        arn = described["Attributes"]["QueueArn"]
        statement = {
            "Effect": "Allow",
            "Principal": {"Service": "sns.amazonaws.com"},
            "Action": "sqs:SendMessage",
            "Resource": arn,
            "Condition": {"ArnEquals": {"aws:SourceArn": topic_arn}},
        }
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        self._sqs.set_queue_attributes(QueueUrl=self._url, Attributes={"Policy": policy})
        subscription = self._sns.subscribe(
            TopicArn=topic_arn, Protocol="sqs", Endpoint=arn, ReturnSubscriptionArn=True
        )
        self._subscription = subscription["SubscriptionArn"]

    def heard(self, about: str = "", *, name: str = "") -> list[Alert]:
        """Return all alerts so far with this text in the subject or in the message.

        If `name` is given, return only alerts with this name. Each call empties the queue, but the
        subscriber keeps the alerts. So a later call returns them again.
        """
        while messages := self._receive():
            for message in messages:
                self._keep_alert(message)
                self._sqs.delete_message(QueueUrl=self._url, ReceiptHandle=message["ReceiptHandle"])
        matching = [alert for alert in self._alerts if alert.says(about)]
        if not name:
            return matching
        return [alert for alert in matching if alert.name == name]

    def forget(self) -> None:
        """Drop all alerts so far."""
        self.heard()
        self._alerts.clear()

    def _keep_alert(self, message: dict[str, Any]) -> None:
        """Keep the alert in this SQS message, whose body is an SNS notification.

        Skip the notifications of CloudWatch alarms, which use the same topic.
        """
        notification = json.loads(message["Body"])
        is_alarm = '"AlarmName"' in notification["Message"]
        # SNS and SQS may deliver a message twice.
        if not is_alarm and notification["MessageId"] not in self._received:
            self._received.add(notification["MessageId"])
            self._alerts.append(_alert(notification))

    def _receive(self) -> list[dict[str, Any]]:
        """Return up to ten messages from the queue, without deleting them."""
        answer = self._sqs.receive_message(
            QueueUrl=self._url, MaxNumberOfMessages=10, WaitTimeSeconds=self._wait_s
        )
        messages: list[dict[str, Any]] = answer.get("Messages", [])
        return messages

    def end(self) -> None:
        """End the subscription and delete the queue."""
        self._sns.unsubscribe(SubscriptionArn=self._subscription)
        self._sqs.delete_queue(QueueUrl=self._url)
