"""The Lambda emulator's answers are interpreted correctly, although no header marks errors."""

from __future__ import annotations

import json

from lab.cloud.functions.emulation import understood

ID = "f59a4a3c-41dc-4c15-a9f0-65e0cca21537"
RAISED = {"errorMessage": "no", "errorType": "ValueError", "requestId": ID, "stackTrace": []}


def test_an_answer_is_returned_as_the_result() -> None:
    answer = understood(200, b'{"ok": true}', ID)
    assert (answer.payload, answer.error, answer.broken) == (b'{"ok": true}', None, False)


def test_a_raised_error_is_recognized_by_the_id_of_its_request() -> None:
    answer = understood(200, json.dumps(RAISED).encode(), ID)
    assert (answer.error, answer.broken) == ("Unhandled", False)


def test_a_returned_object_that_looks_like_an_error_is_a_result() -> None:
    for imitation in (
        {**RAISED, "requestId": "other"},
        {"errorMessage": "no", "errorType": "E"},
        {**RAISED, "more": 1},
    ):
        assert understood(200, json.dumps(imitation).encode(), ID).error is None


def test_a_crash_breaks_the_environment() -> None:
    assert understood(502, b'{"errorType":"Runtime.ExitError"}', ID).broken
