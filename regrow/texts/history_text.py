"""The texts of `regrow history`, made from the answers of Regrow's functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import groupby

from rich.console import Group, RenderableType

from functions.admin.answers.history import IncidentReport, ObservationReport, Report
from functions.domain.incidents.incidents import DRAINED_BY_OTHERS, incidents
from functions.domain.objects.durations import duration_text
from functions.domain.objects.history import Entry
from functions.domain.objects.printable import excerpt, printable
from regrow.texts.output import table
from regrow.texts.timeline import Line, outcome, timeline, workload_lines
from regrow.texts.totals_text import totals_text
from regrow.texts.words import minute_text, plan_text
from regrow.texts.workloads_text import harm, with_harm

_CAUSE_LENGTH = 60
_SAME_DEPARTURE = timedelta(minutes=10)


def history(entries: Sequence[Entry], start: datetime | None) -> str:
    """Return the lines about one machine from `start` on, oldest first, each day under its date."""
    every_line = list(timeline(entries))
    # After a failed launch or an uncordon, more may follow, so `timeline` has no result for them.
    last = next(reversed(list(incidents(entries))), None)
    if last and not last.is_closed:
        every_line += workload_lines(last)
        if last.result:
            every_line.append(Line(last.last_at, last.last_at, outcome(last)))
    lines = (line for line in every_line if start is None or line.written_at >= start)
    days = (
        "\n".join((f"{day} (UTC)", *map(str, of_day)))
        for day, of_day in groupby(lines, key=lambda line: line.at.date())
    )
    return "\n\n".join(days)


def open_cases(report: Report, most: int | None = None) -> RenderableType:
    """Return every machine that Regrow works on, the `most` latest incidents, and any totals."""
    parts: list[RenderableType] = []
    if report["open_cases"] or report["joining"]:
        parts.append(_in_progress(report))
    if observations := report["observed"]:
        parts.append(observed(observations, report["cluster"]))
    if not parts:
        parts.append("No case is open, and no machine is joining.")
    if rows := sorted(_recent(report), key=lambda row: row[0], reverse=True):
        recent = table("BEGAN (UTC)", "MACHINE", "GROUP", "TOOK", "CAUSE", "RESULT")
        for at, *cells in rows[:most]:
            recent.add_row(minute_text(at), *cells)
        parts += [recent, "`regrow history MACHINE` shows each step."]
        if most and len(rows) > most:
            parts.append(f"These are the latest {most}. With -o json, you get up to 1,000.")
    if not_read := report.get("histories_not_read"):
        parts.append(f"This list may lack incidents. Histories that were not read: {not_read}.")
    if "totals" in report:
        parts += totals_text(report["totals"])
    return _with_blank_lines(parts)


def _in_progress(report: Report) -> RenderableType:
    """Return a table of the open cases, followed by the machines that are joining.

    For a case, SINCE is the time at which it was opened, and STATE is its phase.
    """
    causes = {
        one["instance"]: "; ".join(filter(None, (_cause(one), harm(one["impact"]))))
        for one in reversed(report.get("incidents", ()))
    }
    rows = table("MACHINE", "GROUP", "SINCE (UTC)", "STATE", "CAUSE")
    for case in report["open_cases"]:
        machine, since = case["instance"], minute_text(case["opened_at"])
        rows.add_row(machine, case["group"] or "", since, case["phase"], causes.get(machine, ""))
    for join in report["joining"]:
        rows.add_row(join["instance"], join["group"], minute_text(join["issued_at"]), "joining")
    return rows


def _with_blank_lines(parts: Iterable[RenderableType]) -> RenderableType:
    """Return the parts one below the other, with a blank line between each two."""
    spaced: list[RenderableType] = []
    for part in parts:
        if spaced:
            spaced.append("")
        spaced.append(part)
    return Group(*spaced)


def _recent(report: Report) -> Iterator[tuple[str, ...]]:
    """Yield a row for each incident without an open case, and for each other machine that ended."""
    with_case = {case["instance"] for case in report["open_cases"]}
    listed = report.get("incidents", ())
    for incident in listed:
        machine, began_at, ended_at = (
            incident["instance"],
            incident["began_at"],
            incident["ended_at"],
        )
        if ended_at:
            took = duration_text(
                datetime.fromisoformat(ended_at) - datetime.fromisoformat(began_at)
            )
            yield (
                began_at,
                machine,
                incident["group"],
                took,
                _cause(incident),
                with_harm(incident["result"] or "", incident["impact"]),
            )
        elif machine not in with_case:
            yield (
                began_at,
                machine,
                incident["group"],
                "",
                _cause(incident),
                with_harm("not ended", incident["impact"]),
            )
    with_incident = {incident["instance"] for incident in listed}
    for ended in report.get("ended", ()):
        if ended["instance"] not in with_incident:
            yield ended["ended_at"], ended["instance"], ended["group"] or "", "", "", "ended"


def _cause(incident: IncidentReport) -> str:
    return excerpt(incident["cause"], _CAUSE_LENGTH)


def observed(observations: Sequence[ObservationReport], group: str) -> str:
    """Return what Regrow would have done in a group that it only observes.

    Each observation is one problem of one machine; see `functions.domain.machine.observation`.
    `group` is the name in the heading, and may also be that of the whole cluster.
    """
    if not observations:
        return f"Regrow has seen no trouble in {printable(group)}."
    observations = _once_each(observations)
    count = len(observations)
    times = f"{count} times"
    if count == 1:
        times = "once"
    lines = [f"In {printable(group)}, Regrow would have acted {times}:", ""]
    for observation in observations:
        lines += _observation(observation)
    return "\n".join(lines)


def _once_each(observations: Sequence[ObservationReport]) -> list[ObservationReport]:
    """Join the departure of a machine with its end, because one scale-in causes both."""
    joined: list[ObservationReport] = []
    leaving: dict[str, int] = {}
    for one in sorted(observations, key=lambda one: datetime.fromisoformat(one["since"])):
        machine = one["instance"]
        place = leaving.pop(machine, None)
        if place is not None and _goes_on(joined[place], one):
            first = joined[place]
            joined[place] = {
                **first,
                "steps": list(dict.fromkeys([*first["steps"], *one["steps"]])),
                "verdict": "leaving, then dead" if one["verdict"] == "dead" else "leaving",
                "until": one["until"],
                "drained_by_others": any(part.get("drained_by_others") for part in (first, one)),
            }
        else:
            place = len(joined)
            joined.append(one)
        if one["verdict"] == "leaving":
            leaving[machine] = place
    return joined


def _goes_on(departure: ObservationReport, later: ObservationReport) -> bool:
    """A sweep may close the departure before it finds the machine dead."""
    ended_at = datetime.fromisoformat(departure["until"] or later["since"])
    pause = datetime.fromisoformat(later["since"]) - ended_at
    return later["verdict"] in ("leaving", "dead") and pause <= _SAME_DEPARTURE


def _observation(observation: ObservationReport) -> Iterator[str]:
    """Yield two lines about one observed problem.

    The first line says when the problem began, on which machine, and how long it lasted. The second
    line has the steps that Regrow would have taken.
    """
    since = datetime.fromisoformat(observation["since"])
    state = observation["verdict"]
    duration = "still lasts"
    if until := observation["until"]:
        duration = f"lasted {duration_text(datetime.fromisoformat(until) - since)} without Regrow"
    plan = plan_text(observation["steps"], installed=False)
    machine = observation["instance"]
    began_at = f"{since:%Y-%m-%d %H:%M}"
    by_others = f"; {DRAINED_BY_OTHERS}" if observation.get("drained_by_others") else ""
    yield f"  {began_at}  {machine}  {state}, {duration}{by_others}"
    # The plan stands in the column of the machine's id.
    indent = " " * 20
    yield f"{indent}Regrow would {plan}"
