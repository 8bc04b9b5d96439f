"""Alerts reach an incoming webhook as Slack documents it, and no error repeats its secret URL."""

from __future__ import annotations

import json

import pytest

from functions.clients.webhook import post
from functions.errors import PermanentError, RetryableError
from functions.events.slack import slack_messages
from tests.integration.functions.answering import Answer, answering, closed_port
from tests.integration.functions.test_kubernetes_errors import answering_once_a_connection


def notification(message: str, subject: str | None = "i-1 is replaced") -> dict[str, object]:
    """Return an SNS event for a function (Lambda developer guide, "Using Lambda with SNS")."""
    return {
        "Records": [{"EventSource": "aws:sns", "Sns": {"Subject": subject, "Message": message}}]
    }


def test_an_alert_is_posted_with_its_text_escaped() -> None:
    (payload,) = slack_messages(notification("pod <!channel> & more"))
    with answering(Answer(200, b"ok", "text/html")) as slack:
        post(f"{slack.url}/services/T0/B0/secret", payload)
    (request,) = slack.requests
    assert (request.method, request.content_type) == ("POST", "application/json")
    assert request.body == {"text": "*i-1 is replaced*\npod &lt;!channel&gt; &amp; more"}


def test_an_alarm_of_cloudwatch_is_readable() -> None:
    alarm = {
        "AlarmName": "regrow-mine-EtcdVoters",
        "AlarmDescription": "An etcd member is missing.",
        "NewStateReason": "Threshold Crossed",
    }
    (payload,) = slack_messages(notification(json.dumps(alarm), 'ALARM: "regrow" in EU'))
    assert payload == {
        "text": '*ALARM: "regrow" in EU*\nAn etcd member is missing.\nThreshold Crossed'
    }
    assert [each["text"] for each in slack_messages(notification("[1]", None))] == ["*Regrow*\n[1]"]


@pytest.mark.parametrize(
    ("answer", "error", "says"),
    [
        (Answer(404, b"no_service"), PermanentError, "answers 404: no_service"),
        (Answer(429, b"rate_limited"), RetryableError, "answers 429: rate_limited"),
        (Answer(500, b"rollup_error"), RetryableError, "answers 500: rollup_error"),
        (Answer(302, b"", headers={"Location": "https://a.test"}), PermanentError, "answers 302"),
        (Answer(hangs_up=True), RetryableError, "does not answer: ProtocolError"),
    ],
)
def test_a_refusal_says_whether_to_repeat_the_request_and_hides_the_url(
    answer: Answer, error: type[Exception], says: str
) -> None:
    with answering(answer) as slack, pytest.raises(error, match=says) as raised:
        post(f"{slack.url}/secret", {"text": "x"})
    assert "secret" not in str(raised.value)
    assert raised.value.__suppress_context__ or raised.value.__context__ is None


def test_an_alert_arrives_even_if_the_connection_of_the_last_one_is_dead() -> None:
    with answering_once_a_connection() as url:
        for text in ("first", "second"):
            post(url, {"text": text})


def test_an_unreachable_webhook_is_tried_again() -> None:
    with pytest.raises(RetryableError, match="does not answer") as raised:
        post(f"http://127.0.0.1:{closed_port()}/secret", {"text": "x"})
    assert "secret" not in str(raised.value)
