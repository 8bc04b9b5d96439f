"""Turn SNS notifications into Slack messages. This module makes no calls."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

# Slack cuts a text after 40,000 characters.
_LONGEST_TEXT = 30_000


def slack_messages(event: Mapping[str, Any]) -> Iterator[dict[str, str]]:
    """Yield the payload for Slack's incoming webhook, one for each notification.

    `event` is the event with which SNS calls the function. Each payload has the subject between
    asterisks, then the message. Of a CloudWatch alarm, only the description and the reason are
    shown.
    """
    for record in event["Records"]:
        notification = record["Sns"]
        message = notification["Message"]
        subject = _escape(notification.get("Subject") or "Regrow")
        text = _escape(_alarm_text(message) or message)
        slack_text = f"*{subject}*\n{text}"
        yield {"text": slack_text[:_LONGEST_TEXT]}


def _alarm_text(message: str) -> str:
    """Return the text of a CloudWatch alarm, or an empty text if the message is not an alarm."""
    try:
        alarm = json.loads(message)
    except ValueError:
        return ""
    if not isinstance(alarm, dict) or "AlarmName" not in alarm:
        return ""
    description = alarm.get("AlarmDescription")
    reason = alarm.get("NewStateReason")
    return "\n".join(part for part in (description, reason) if part)


def _escape(text: str) -> str:
    """Escape the characters that Slack would read as a link or a mention."""
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
