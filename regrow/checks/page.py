"""Make the HTML page about a drill from its record."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from regrow.texts.page import Event, Page, Phase

_PHASES = (
    ("Draining the machine", "cordoned", "drained"),
    ("Pods do not all run yet", "terminated", "pods_ready"),
    ("A volume is attached to the dead machine", "terminated", "detached"),
    ("The dead machine's Node is still there", "terminated", "node_gone"),
    ("Its etcd member is still there", "terminated", "member_removed"),
    ("The replacement joins", "launched", "in_service"),
)
"""The phases on the page. Each has a name and the milestones at its start and its end."""

_SUMMARY = (
    ("terminated", "The machine was terminated"),
    ("pods_ready", "Its pods ran again"),
    ("ready", "Its replacement was Ready"),
    ("closed", "The case was closed"),
)
"""The milestones in the summary of the page."""


def drill_page(record: Mapping[str, Any]) -> Page:
    """Return the page of a record that `run` has made.

    The summary and the phases leave out the milestones that the drill has not reached. The page
    needs these keys of the record:

    - `drill` and `machine` make the title.
    - `healed` and `milestones` make the summary. The phases also come from `milestones`.
    - `timeline`, `findings` and `alerts` become the events, the checks and the alerts.
    """
    reached = record["milestones"]
    summary = _summary(reached, healed=record["healed"])
    events = [Event(entry["s"], entry["who"], entry["what"]) for entry in record["timeline"]]
    checks = [
        (finding["promise"], finding["kept"], finding["seen"]) for finding in record["findings"]
    ]
    alerts = [(alert["subject"], alert["text"]) for alert in record["alerts"]]
    title = f"Drill {record['drill']}: {record['machine']}"
    return Page(
        title=title,
        summary=summary,
        began_at="the first act of the drill",
        phases=tuple(_phases(reached)),
        events=tuple(events),
        checks=tuple(checks),
        alerts=tuple(alerts),
    )


def _summary(milestones: Mapping[str, float], *, healed: bool) -> str:
    """Return the result of the drill, and a sentence for each main milestone that was reached.

    Example: `The cluster healed. The machine was terminated after 2 s.`
    """
    result = "The cluster healed." if healed else "The cluster did not heal."
    sentences = [result]
    for name, what in _SUMMARY:
        if name in milestones:
            after_s = milestones[name]
            sentences.append(f"{what} after {after_s:.0f} s.")
    return " ".join(sentences)


def _phases(milestones: Mapping[str, float]) -> Iterator[Phase]:
    """Yield each phase of which both milestones were reached, the start before the end.

    `milestones` has the seconds since the first action of the drill, by the name of the milestone.
    """
    for name, start, end in _PHASES:
        if start not in milestones or end not in milestones:
            continue
        start_s = milestones[start]
        end_s = milestones[end]
        if end_s > start_s:
            yield Phase(name, start_s, end_s)
