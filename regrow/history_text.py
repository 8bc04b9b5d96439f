"""The texts of `regrow history`, made from the answers of Regrow's functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from rich.console import Group, RenderableType

from regrow.output import state_of, table
from regrow.words import STEP_WORDS, VERDICTS, Answer, plan_text


def history(machine: str, entries: Sequence[Answer]) -> RenderableType:
    """Return what Regrow did about one machine, oldest first.

    Each entry is one pass: its verdict, the steps that it completed, and what it waited for
    afterwards. `machine` is used only in the sentence for an empty history.
    """
    if not entries:
        return f"Regrow has done nothing about {machine}."
    rows = table("AT", "STATE", "WHY", "DONE", "THEN")
    for entry in entries:
        state = state_of(entry["verdict"])
        done = _changes_text(entry["steps"])
        wait = entry["then"] or ""
        rows.add_row(entry["at"], state, entry["reason"], done, wait)
    return rows


def _changes_text(steps: Iterable[Answer]) -> str:
    """Return the cell DONE: the steps of one pass in words, separated by commas.

    Steps that change only Regrow's own records are left out, so the text may be empty.
    """
    changes = []
    for step in steps:
        name = step["step"]
        if name in STEP_WORDS:
            changes.append(STEP_WORDS[name])
    return ", ".join(changes)


def open_cases(report: Answer) -> RenderableType:
    """Return every machine that Regrow works on, and what happened lately.

    `report` is the answer to `report` without a machine. For a group that Regrow only observes, the
    text says what Regrow would have done. Older functions do not list the machines that have ended.
    """
    parts: list[RenderableType] = []
    if report["open_cases"] or report["joining"]:
        parts.append(_in_progress(report))
    if observations := report.get("observed"):
        parts.append(observed(observations, report["cluster"]))
    if not parts:
        parts.append("No case is open, and no machine is joining.")
    if report.get("ended"):
        parts.append(_ended(report["ended"]))
    return _with_blank_lines(parts)


def _in_progress(report: Answer) -> RenderableType:
    """Return a table of the open cases, followed by the machines that are joining.

    For a case, SINCE is the time at which it was opened, and STATE is its phase.
    """
    rows = table("MACHINE", "GROUP", "SINCE", "STATE")
    for case in report["open_cases"]:
        group = case["group"] or ""
        rows.add_row(case["instance"], group, case["opened_at"], case["phase"])
    for join in report["joining"]:
        rows.add_row(join["instance"], join["group"], join["issued_at"], "joining")
    return rows


def _with_blank_lines(parts: Iterable[RenderableType]) -> RenderableType:
    """Return the parts one below the other, with a blank line between each two."""
    spaced: list[RenderableType] = []
    for part in parts:
        if spaced:
            spaced.append("")
        spaced.append(part)
    return Group(*spaced)


def _ended(machines: Iterable[Answer]) -> RenderableType:
    """Return a table of the machines that have ended lately, and how to learn more."""
    rows = table("MACHINE", "GROUP", "ENDED")
    for machine in machines:
        rows.add_row(machine["instance"], machine["group"], machine["ended_at"])
    return Group(rows, "", "regrow history MACHINE says why, and what Regrow did.")


def observed(observations: Sequence[Answer], group: str) -> str:
    """Return what Regrow would have done in a group that it only observes.

    Each observation is one problem of one machine; see `functions.domain.observation`. `group` is
    the name in the heading, and may also be that of the whole cluster.
    """
    if not observations:
        return f"Regrow has seen no trouble in {group}."
    count = len(observations)
    times = f"{count} times"
    if count == 1:
        times = "once"
    lines = [f"In {group}, Regrow would have acted {times}:", ""]
    for observation in observations:
        lines += _observation(observation)
    return "\n".join(lines)


def _observation(observation: Answer) -> Iterator[str]:
    """Yield two lines about one observed problem.

    The first line says when the problem began, on which machine, and how long it lasted. The second
    line has the steps that Regrow would have taken.
    """
    since = datetime.fromisoformat(observation["since"])
    state = VERDICTS[observation["verdict"]]
    duration = _duration(since, observation["until"])
    plan = plan_text(observation["steps"], installed=False)
    machine = observation["instance"]
    began_at = f"{since:%Y-%m-%d %H:%M}"
    yield f"  {began_at}  {machine}  {state}, {duration}"
    # The plan stands in the column of the machine's id.
    indent = " " * 20
    yield f"{indent}Regrow would {plan}"


def _duration(since: datetime, until: str | None) -> str:
    """Return how long a problem lasted, in whole minutes and at least one.

    `until` is the ISO time of its end, or None while it lasts.
    """
    if not until:
        return "still lasts"
    duration = datetime.fromisoformat(until) - since
    exact_minutes = duration.total_seconds() / 60
    minutes = max(1, round(exact_minutes))
    return f"lasted {minutes} min without Regrow"
