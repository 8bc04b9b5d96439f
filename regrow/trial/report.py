"""The report of a trial: one page, which also has its content as JSON."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from html import escape
from pathlib import Path
from typing import Any

from regrow.checks.alerts import Alert
from regrow.checks.findings import Finding
from regrow.checks.page import drill_page
from regrow.checks.timeline import Timeline
from regrow.connecting.credential import replace_file
from regrow.texts.page import document, sections
from regrow.trial.questions import Answers
from regrow.trial.redaction import Redactor
from regrow.trial.stacks import Removal

PASSED, FAILED, NOT_TRIED = "passed", "failed", "not tried"
_SOURCES = {
    "aws": "This report comes from a real AWS account.",
    "simulation": "This report comes from the local simulation of AWS. It says nothing about AWS.",
}
_COLOURS = {PASSED: "yes", "yes": "yes", FAILED: "no", "no": "no"}


@dataclass
class Outcome:
    """`unfinished` says why the scene has not reached its end. `explained` is Regrow's view."""

    name: str
    fault: str
    unfinished: str = "the trial has not come so far"
    findings: list[Finding] = field(default_factory=list)
    timeline: Timeline = field(default_factory=lambda: Timeline(lambda _: None))
    alerts: Sequence[Alert] = ()
    explained: str = ""
    took_s: float | None = None

    @property
    def result(self) -> str:
        if not all(one.kept for one in self.findings):
            return FAILED
        return NOT_TRIED if self.unfinished or not self.findings else PASSED

    @property
    def reason(self) -> str:
        broken = (one for one in self.findings if not one.kept)
        return "; ".join(f"{one.promise}: no ({one.seen})" for one in broken) or self.unfinished

    def to_data(self) -> dict[str, Any]:
        has_begun = self.timeline.began_at is not None
        return {
            "name": self.name,
            "fault": self.fault,
            "result": self.result,
            "reason": self.reason,
            "took_s": self.took_s,
            "milestones": self.timeline.milestone_seconds() if has_begun else {},
            "findings": [asdict(one) for one in self.findings],
            "timeline": self.timeline.as_data(),
            "alerts": [{"subject": one.subject, "text": one.text} for one in self.alerts],
            "explained": self.explained,
        }


@dataclass
class Report:
    """`about` has the trial's name, its `source`, region, time and versions."""

    file: Path
    redactor: Redactor
    about: dict[str, str]
    scenes: list[Outcome]
    answers: Answers = field(default_factory=Answers)
    removal: Removal | None = None

    def to_data(self) -> dict[str, Any]:
        data = {
            **self.about,
            "scenes": [one.to_data() for one in self.scenes],
            "questions": self.answers.to_data(),
            "removal": asdict(self.removal) if self.removal else None,
        }
        return dict(self.redactor.data(data))

    def write(self) -> None:
        replace_file(self.file, page_of(self.to_data()).encode())


def summary(report: Mapping[str, Any]) -> str:
    counts = Counter(one["result"] for one in report["scenes"])
    results = ", ".join(f"{counts[one]} {one}" for one in (PASSED, FAILED, NOT_TRIED))
    removal = report["removal"]
    if removal is None:
        return f"{results}. The trial is not removed yet."
    return f"{results}. {len(removal['left']) or 'Nothing'} {_verb(removal['left'])} left."


def _verb(left: Sequence[str]) -> str:
    return "things are" if len(left) > 1 else "thing is" if left else "is"


def page_of(report: Mapping[str, Any]) -> str:
    scenes, questions = report["scenes"], report["questions"]
    facts = ("region", "began_at", "regrow", "kubernetes", "system", "instance_type", "size")
    # A script's text ends at the first `</script`.
    data = json.dumps(report).replace("<", "\\u003c")
    parts = [
        f'<p class="summary"><b>{_SOURCES[report["source"]]}</b><br>{summary(report)}</p>',
        f"<p><span>{escape(' · '.join(f'{one}: {report[one]}' for one in facts))}</span></p>",
        "<h2>Scenes</h2>",
        _table((one["name"], one["result"], one["fault"], _note(one)) for one in scenes),
        "<h2>Open questions</h2>",
        _table((one["id"], one["answer"], one["question"], one["seen"]) for one in questions),
        *_removal(report["removal"]),
        "<h2>Details</h2>",
        *(line for one in scenes if one["findings"] or one["timeline"] for line in _details(one)),
        f'<script type="application/json" id="report">{data}</script>',
    ]
    return document(f"Regrow: {report['trial']}", parts)


def _note(scene: Mapping[str, Any]) -> str:
    return str(scene["reason"] or f"{scene['took_s']:.0f} s")


def _table(rows: Iterable[tuple[str, str, str, str]]) -> str:
    lines = (
        f'<tr><td>{escape(name)}</td><td><b class="{_COLOURS.get(result, "")}">{result}</b></td>'
        f"<td>{_with_code(text)} <span>{note and '· '}{_with_code(note)}</span></td></tr>"
        for name, result, text, note in rows
    )
    return f'<table class="wide">{"".join(lines)}</table>'


def _with_code(text: str) -> str:
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


def _removal(removal: Mapping[str, Any] | None) -> Iterator[str]:
    titles = {
        "left": "Still in the account",
        "by_command": "The function has left these to the command",
        "errors": "Errors of the removal",
    }
    for name, title in titles.items():
        if removal and removal[name]:
            yield f"<h2>{title}</h2><pre>{escape(chr(10).join(removal[name]))}</pre>"


def _details(scene: Mapping[str, Any]) -> Iterator[str]:
    has_passed = scene["result"] == PASSED
    page = drill_page({**scene, "drill": scene["name"], "machine": "", "healed": has_passed})
    if not has_passed or not page.phases:
        page = replace(page, summary=scene["reason"] or "Every promise was kept.")
    is_open = " open" if scene["result"] == FAILED else ""
    yield f"<details{is_open}><summary>{escape(scene['name'])}: {scene['result']}</summary>"
    yield from sections(replace(page, began_at="the moment of the fault"))
    if scene["explained"]:
        yield f"<h2>What Regrow says</h2><pre>{escape(scene['explained'])}</pre>"
    yield "</details>"
