"""The trial says whether Auto Scaling has accepted the report of a termination."""

import json
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

import pytest

from regrow.trial.questions import Answers
from regrow.trial.workers import answer_report

REFUSAL = json.dumps({"message": "termination_not_reported", "reason": "ValidationError"})


@pytest.mark.parametrize(
    ("step", "lines", "answer", "seen"),
    [
        ("ReportTermination", [REFUSAL], "yes", ""),
        ("DeleteNode", ["START", REFUSAL], "no", "ValidationError"),
        ("DeleteNode", ["START"], "not tried", ""),
    ],
)
def test_only_a_report_that_was_sent_gives_an_answer(step, lines, answer, seen):
    news = SimpleNamespace(histories={"i-1": [{"verdict": "dead"}, {"steps": [{"step": step}]}]})
    cluster = SimpleNamespace(logged=lambda *_: lines)
    scene: Any = SimpleNamespace(news=news, cluster=cluster, answers=Answers())
    answer_report(scene, "i-1", datetime.now(UTC))
    (row,) = (one for one in scene.answers.to_data() if one["id"] == "termination")
    assert (row["answer"], row["seen"]) == (answer, seen)
