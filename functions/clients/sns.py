"""SNS: send alerts and pages.

Mail and queues get plain text. HTTP endpoints get JSON in the schema of Amazon Q Developer in chat
applications ("Custom notifications", its administrator guide). Subscribers can filter by the
attributes. The attribute `json` has everything for programs.
"""

from __future__ import annotations

import json
import re
from datetime import datetime
from typing import Any

from functions.clients.aws import translate_errors
from functions.domain.alerts.messages import WARNING, AlertAttributes, AlertMessage
from functions.domain.alerts.urgency import incident_of, urgency_of
from functions.domain.objects.printable import command_line, printable, printable_lines
from functions.domain.objects.resources import instance_id
from functions.events.chat_text import chat_text, chat_title, first_lines, without_brackets
from functions.events.pages import as_alarm, pager_topic

# In bytes, which equal characters because the JSON is ASCII. SNS accepts 256 KiB, including the
# attributes.
_LARGEST_MESSAGE = 250_000
# SNS accepts fewer than 100 characters, and no control characters (API reference, Publish).
_LONGEST_SUBJECT = 99
_COMMAND = re.compile(
    r"(?<=: )(?:aws (?:autoscaling|ec2|elbv2) [a-z-]+ --|(?P<own>regrow) (?!runbook)[a-z]).*"
)
"""A command that acts on one region. In an alert, it follows a colon and ends its line."""


class AlertsClient:
    """`client` is a boto3 SNS client."""

    def __init__(self, client: Any, *, topic_arn: str, cluster: str) -> None:
        self._client = client
        self._topic_arn = topic_arn
        self._cluster = cluster

    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        """Publish an alert. If it is too large for SNS, shorten its text.

        `name` identifies the kind of alert. It stays the same when the wording changes.
        """
        short_subject = subject.strip()[:_LONGEST_SUBJECT]
        sns_subject = re.sub("[^ -~]", "?", short_subject)
        addressed = _COMMAND.sub(self._addressed, text)
        readable = printable_lines(addressed)
        attributes = {
            "alert": name,
            "cluster": self._cluster,
            "kind": about.kind.value,
            "severity": about.severity.value,
            "urgency": urgency_of(name).value,
        }
        if about.machine:
            attributes["machine"] = printable(about.machine)
        if about.group:
            attributes["group"] = printable(about.group)
        next_step, runbook = self._next_step(about), _runbook(name)
        # Programs read these names too, so only one that could be markup is changed.
        context = {
            key: without_brackets(value) if "<" in value else value
            for key, value in attributes.items()
        }
        title = chat_title(sns_subject)
        chat_notification = json.dumps(
            {
                "version": "1.0",
                "source": "custom",
                "content": {
                    "textType": "client-markdown",
                    "title": title,
                    "description": chat_text(addressed),
                    "nextSteps": [chat_text(next_step), chat_text(runbook)],
                },
                "metadata": {
                    "threadId": context.get("machine", self._cluster),
                    "summary": title,
                    "eventType": f"regrow.{about.kind.value}",
                    "additionalContext": context,
                },
            }
        )
        alert_json = json.dumps({"subject": printable(subject), "text": readable, **attributes})
        message = json.dumps(
            {
                "default": f"{readable}\n\n{runbook}\n{next_step}",
                "http": chat_notification,
                "https": chat_notification,
            }
        )
        size = len(message) + len(alert_json)
        if size > _LARGEST_MESSAGE and len(text) > 1000:
            self.send(name, subject, first_lines(text, len(text) // 2), about)
            return
        attributes["json"] = alert_json
        with translate_errors("SNS", "Publish"):
            self._client.publish(
                TopicArn=self._topic_arn,
                Subject=sns_subject,
                MessageStructure="json",
                Message=message,
                MessageAttributes={
                    key: {"DataType": "String", "StringValue": value}
                    for key, value in attributes.items()
                },
            )

    def page(self, incident: str, message: AlertMessage, *, now: datetime) -> None:
        """Open an incident in the pager, or add to it. Commands come first, as the text is cut."""
        steps = [self._next_step(message.attributes)]
        if incident_of(message.alert):
            steps.append(_runbook(message.alert))
        text = "\n".join([*steps, printable_lines(_COMMAND.sub(self._addressed, message.text))])
        self._to_pager(incident, printable(message.subject), text, now, is_firing=True)

    def resolve(self, incident: str, *, now: datetime) -> None:
        text = "Regrow no longer sees the cause."
        self._to_pager(incident, "The problem is over", text, now, is_firing=False)

    def _to_pager(
        self, incident: str, title: str, text: str, now: datetime, *, is_firing: bool
    ) -> None:
        topic, alarm = pager_topic(self._topic_arn), f"regrow-{self._cluster}-{incident}"
        subject, message = as_alarm(
            alarm, is_firing=is_firing, title=title, text=text, topic_arn=topic, now=now
        )
        with translate_errors("SNS", "Publish"):
            self._client.publish(
                TopicArn=topic, Subject=subject[:_LONGEST_SUBJECT], Message=message
            )

    def forward(self, subject: str, message: str) -> None:
        """Publish a message of CloudWatch as it is."""
        with translate_errors("SNS", "Publish"):
            self._client.publish(
                TopicArn=self._topic_arn, Subject=subject[:_LONGEST_SUBJECT], Message=message
            )

    def _next_step(self, about: AlertAttributes) -> str:
        """Return the last line of an alert, which names the command that shows more."""
        instance = instance_id(about.machine)
        words = ["explain", instance] if instance else ["status"]
        return _COMMAND.sub(self._addressed, f"To see more: {command_line('regrow', *words)}")

    def _addressed(self, command: re.Match[str]) -> str:
        """Add the cluster and the region, because the reader's shell may be set to others."""
        options = {"--cluster": self._cluster} if command["own"] else {}
        options["--region"] = self._client.meta.region_name
        missing = [option for option in options.items() if f" {option[0]} " not in command[0]]
        return " ".join([command[0], *(command_line(*option) for option in missing)])


def _runbook(alert: str) -> str:
    return f"What to do: regrow runbook {alert}"
