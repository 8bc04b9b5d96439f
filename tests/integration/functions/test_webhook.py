"""Alerts reach an incoming webhook as Slack documents it, and no error repeats its secret URL."""

from __future__ import annotations

import json
import time

import pytest

from functions.clients.webhook import post
from functions.errors import PermanentError, RetryableError
from functions.events.slack import slack_messages
from tests.integration.functions.answering import Answer, answering, closed_port
from tests.integration.functions.kubernetes_answers import answering_once_a_connection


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


@pytest.mark.parametrize(
    "text",
    ["@channel", "[a](b)", "https://a.test", "*a*", "_a_", "~a~", ":x:", "regrow heal 'a`b`'"],
)
def test_text_that_could_be_markup_is_shown_as_code(text):
    (payload,) = slack_messages(notification(text, "@here `now`"))
    assert payload["text"] == f"*`@here 'now'`*\n```\n{text}\n```"


def test_plain_text_is_not_shown_as_code():
    text = "Since 10:15:30, REGROW_MODE is observe. See `regrow status`.\nregrow heal 'web (spot)'"
    (payload,) = slack_messages(notification(text, "a"))
    assert payload["text"] == f"*a*\n{text}"


def test_text_cannot_leave_its_code_block():
    (payload,) = slack_messages(notification("````\n@channel\x07\n```"))
    assert payload["text"].count("```") == 2
    assert payload["text"].endswith("\n```")
    assert "@channel\\x07" in payload["text"]


def test_many_backticks_do_not_use_up_the_time_of_the_function():
    began_s = time.process_time()
    (payload,) = slack_messages(notification("'" + "`a" * 50_000, "a"))
    assert time.process_time() - began_s < 2
    assert payload["text"].startswith("*a*\n'`a`a")


def test_a_long_alert_is_cut_between_its_commands():
    (payload,) = slack_messages(notification("regrow heal 'a&b*'\n" * 5000, "a"))
    assert 10_000 < len(payload["text"]) < 40_000
    assert set(payload["text"].splitlines()) == {"*a*", "```", "regrow heal 'a&amp;b*'", "…"}


@pytest.mark.parametrize("message", ["[" * 10_000, '{"AlarmName": "a", "NewStateReason": 1}'])
def test_a_message_that_only_begins_like_an_alarm_is_passed_on(message):
    (payload,) = slack_messages(notification(message, "a"))
    assert payload["text"] == f"*a*\n{message}"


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
        (Answer(403, b"\x1b[2J"), PermanentError, r"answers 403: \\x1b"),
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
