"""The texts of `regrow explain` and `regrow history`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from rich.console import Group, RenderableType

from functions.domain.alert_texts import sentence
from regrow.output import NOT_INSTALLED, state_of, table, waits
from regrow.words import STEPS, VERDICTS, Answer, is_over, plan_text

_MOST_PODS = 20


def explanation(report: Answer, *, installed: bool) -> str:
    """Return the state of a machine, what Regrow will do, and what blocks that.

    Without an installation, the text says what Regrow would do. `report` is the answer to `explain`
    with a machine. These of its fields need a translation:

    - `refused` says why the plan must not run now, and `lifted_by` says what would end that.
    - `waits_for` is what the last pass waited for, such as a disruption budget.
    - `unknown` lists why facts about the machine could not be read.
    """
    state = VERDICTS[report["verdict"]]
    changes = [step for step in report["plan"] if step["step"] in STEPS]
    plan = _plan(report, changes, installed=installed)
    heading = f"{report['machine']} is {state}: {report['reason']}"
    lines = [heading, "", *plan]
    if refusal := report["refused"]:
        regrow_waits = waits(installed=installed)
        lines += ["", f"{regrow_waits}: {refusal}"]
    elif changes and (last_wait := report.get("waits_for")):
        # The wait of the last pass is over if the plan has no changes any more.
        lines += ["", f"Regrow waits: {last_wait}"]
    if condition := report["lifted_by"]:
        outlook = sentence(f"It continues when {condition}")
        lines.append(outlook.rstrip())
    lines += [f"Not known: {reason}" for reason in report["unknown"]]
    if not installed:
        lines += ["", f"{NOT_INSTALLED} Nothing was changed."]
    return "\n".join(lines)


def _plan(report: Answer, changes: Sequence[Answer], *, installed: bool) -> list[str]:
    """Return the lines about the changes of the plan, or one line on why it has none.

    `changes` are the steps of the plan that change more than Regrow's own records.
    """
    if changes:
        heading = "Regrow will:" if installed else "Regrow would:"
        lines = [heading]
        for step in changes:
            lines += _step(step)
        return lines
    for step in report["plan"]:
        if step["step"] == "LookAgain":
            regrow_waits = waits(installed=installed)
            return [f"  {regrow_waits}: {step['reason']}"]
    if is_over(report):
        return ["  There is nothing to do."]
    # Minutes may pass between two steps of a repair.
    return ["  No step is due yet."]


def _step(step: Answer) -> Iterator[str]:
    """Yield what the step does and why, then the pods that it is about.

    A long list of pods is cut off, and a last line counts the rest.
    """
    action = STEPS[step["step"]]
    yield f"  {action}: {step['reason']}"
    pods = step.get("pods", ())
    for pod in pods[:_MOST_PODS]:
        yield f"    {pod['namespace']}/{pod['name']}"
    hidden_count = len(pods) - _MOST_PODS
    if hidden_count > 0:
        yield f"    and {hidden_count} more"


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
        steps = [step["step"] for step in entry["steps"]]
        changes = [STEPS[step] for step in steps if step in STEPS]
        done = ", ".join(changes)
        wait = entry["then"] or ""
        rows.add_row(entry["at"], state, entry["reason"], done, wait)
    return rows


def open_cases(report: Answer) -> RenderableType:
    """Return every machine that Regrow works on, and what happened lately.

    `report` is the answer to `report` without a machine. For a group that Regrow only observes, the
    text says what Regrow would have done. Older functions do not list the machines that have ended.
    """
    parts: list[RenderableType] = []
    if report["open_cases"] or report["joining"]:
        rows = table("MACHINE", "GROUP", "SINCE", "STATE")
        for case in report["open_cases"]:
            group = case["group"] or ""
            rows.add_row(case["instance"], group, case["opened_at"], case["phase"])
        for join in report["joining"]:
            rows.add_row(join["instance"], join["group"], join["issued_at"], "joining")
        parts.append(rows)
    if observations := report.get("observed"):
        parts.append(observed(observations, report["cluster"]))
    if not parts:
        parts.append("No case is open, and no machine is joining.")
    if report.get("ended"):
        parts.append(_ended(report["ended"]))
    spaced: list[RenderableType] = []
    for part in parts:
        spaced += [part, ""]
    # No blank line follows the last part.
    return Group(*spaced[:-1])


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
    times = "once" if count == 1 else f"{count} times"
    lines = [f"In {group}, Regrow would have acted {times}:", ""]
    for observation in observations:
        since = datetime.fromisoformat(observation["since"])
        state = VERDICTS[observation["verdict"]]
        duration = _duration(since, observation["until"])
        plan = plan_text(observation["steps"], installed=False)
        machine = observation["instance"]
        began_at = f"{since:%Y-%m-%d %H:%M}"
        lines.append(f"  {began_at}  {machine}  {state}, {duration}")
        # The plan stands in the column of the machine's id.
        indent = " " * 20
        lines.append(f"{indent}Regrow would {plan}")
    return "\n".join(lines)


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
