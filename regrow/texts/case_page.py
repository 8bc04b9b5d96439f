"""The page about the latest incident of one machine, made from its history."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import click

from functions.admin.answers.history import Report
from functions.domain.incidents.incidents import Incident, incidents, step_names, time_of
from functions.domain.objects.printable import printable
from regrow.texts.evidence_text import sections, summary
from regrow.texts.page import Event, Page, Phase, render
from regrow.texts.timeline import outcome, timeline, workload_lines
from regrow.texts.totals_text import totals_page

_BEFORE_FIRST_STEP = timedelta(minutes=1)
"""Evidence has the time at which its step began, and a history the time at which it ended."""
_DRAINING = "Draining the Node"
_FIRST_PHASES = {
    "dead": "Waiting before the clean-up",
    "leaving": "Waiting before the drain",
    "unhealthy": "Unhealthy, before any repair",
    "joining": "Waiting to join",
}
"""What happens between the first verdict and the first step of `_PHASES`."""
_PHASES = {
    "IssueJoinToken": "Booting with its join token",
    "ApproveCertificates": "Getting its certificates and a Ready Node",
    "AlertLaunchFailed": "Given up",
    "RestartService": "Waiting for the result of the restart",
    "RebootInstance": "Rebooting",
    "ReplaceInstance": "Waiting for Auto Scaling to terminate it",
    "AlertUnrepairable": "Waiting for the operator",
    "Cordon": _DRAINING,
    "RemoveMarks": "Uncordoned",
    "OpenCase": "Removing the machine from the cluster",
    "AwaitReplacement": "Waiting until its group is complete",
}
"""The phase that each step begins. A phase lasts until the next one begins."""
_PHASES_OF_LEAVING = _PHASES | {
    "MoveEtcdLeader": "Leaving etcd",
    "RemoveEtcdMember": "Leaving etcd",
    "CompleteHook": "Shutting down",
}


def write_page(report: Report, file: Path | None) -> None:
    """Write the page, if the user asked for one.

    `file` is the value of --html, or None. An existing file is overwritten. The confirmation goes
    to standard error, so that it does not mix with the command's output.
    """
    if file:
        text = totals_page(report) if "totals" in report else render(case_page(report))
        file.write_text(text, encoding="utf-8")
        click.echo(f"written: {printable(str(file))}", err=True)


def case_page(report: Report) -> Page:
    """Make the page from the function's answer to `report` about one machine.

    It covers only the latest incident, because the join and earlier incidents may be weeks old.
    """
    title = f"{report['machine']} in {report['cluster']}"
    found = list(incidents(report["history"]))
    if not found:
        return Page(title, "Regrow has recorded no incident of this machine.", "", (), ())
    incident = found[-1]
    events = []
    unfinished = () if incident.is_closed else workload_lines(incident)
    for line in (*timeline(incident.entries), *unfinished):
        text = f"{line.text}: {line.why}" if line.why else line.text
        events.append(Event(_seconds(incident, line.at), "Regrow", "\n".join((text, *line.quoted))))
    end = outcome(incident)
    result = f"{end[0].upper()}{end[1:]}."
    return Page(
        title=title,
        summary=f"{incident.verdict.capitalize()}: {incident.cause}. {result}",
        began_at=f"{incident.began_at:%Y-%m-%d %H:%M:%S} UTC",
        phases=tuple(_phases(incident)),
        # The last line of a closed incident is its result.
        events=tuple(events[:-1] if incident.is_closed else events),
        result=result,
        evidence=tuple(
            (summary(saved), *sections(saved))
            for saved in report.get("evidence", ())
            if time_of(saved) >= incident.began_at - _BEFORE_FIRST_STEP
        ),
    )


def _seconds(incident: Incident, at: datetime) -> float:
    return round((at - incident.began_at).total_seconds(), 1)


def _phases(incident: Incident) -> Iterator[Phase]:
    """Yield phases that cover the incident without a gap. The last one ends with the result."""
    if incident.is_observation:
        return
    starts = _starts(incident)
    end_s = _seconds(incident, incident.last_at) if incident.result else None
    ends: list[tuple[str, float | None]] = [*starts[1:], ("", end_s)]
    for (name, start_s), (following, until_s) in zip(starts, ends, strict=True):
        if name == _DRAINING and following in (_PHASES["OpenCase"], _PHASES["RemoveMarks"]):
            # No step marks the end of such a drain, and after a mere recommendation there is none.
            has_evicted = not incident.steps.keys().isdisjoint({"Evict", "DeleteRemainingPods"})
            yield Phase(f"{name}, then waiting" if has_evicted else "Cordoned", start_s, until_s)
        elif name != _PHASES["RemoveMarks"] or "RemoveMarks" not in step_names(
            incident.entries[-1]
        ):
            yield Phase(name, start_s, until_s)


def _starts(incident: Incident) -> list[tuple[str, float]]:
    """Return the name of each phase, and the second at which it begins."""
    first = _FIRST_PHASES.get(incident.verdict, "Silent, with its pods marked as not Ready")
    starts = [(first, 0.0)]
    for entry in incident.entries:
        phases = _PHASES_OF_LEAVING if entry.get("verdict") == "leaving" else _PHASES
        for step in entry.get("steps", ()):
            name = phases.get(step["step"])
            if name is None or name == starts[-1][0]:
                continue
            if entry is incident.entries[0] and starts[0][0] == first:
                starts = [(name, 0.0)]
            else:
                starts.append((name, _seconds(incident, time_of(step))))
    return starts
