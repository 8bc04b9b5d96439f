"""The texts of `regrow explain`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from textwrap import indent

from functions.admin.answers.machine import ExplainedMachine, PlannedStep
from functions.admin.cluster_health import own_alerts
from functions.domain.alerts.alert_texts import sentence
from functions.domain.incidents.shortages import WORKLOAD_DOWN
from regrow.texts import obstacles_text, workloads_text
from regrow.texts.output import NOT_INSTALLED, waits
from regrow.texts.renewal_text import progress
from regrow.texts.words import (
    REPORTS,
    STEP_WORDS,
    is_over,
    report_text,
)

_MOST_PODS = 20
"""How many pods are listed below one step of a plan."""


def explanation(report: ExplainedMachine, *, installed: bool) -> str:
    """Return the state of a machine, what Regrow will do, and what blocks that.

    Without an installation, the text says what Regrow would do.
    """
    state = report["verdict"]
    alerts = own_alerts(report["alerts"])
    if state == "healthy" and any(report["machine"] in alert["machines"] for alert in alerts):
        state = "in service, but has an active alert"
    changes = [step for step in report["plan"] if step["step"] in STEP_WORDS.keys() - REPORTS]
    reports = [
        report_text(step["step"], step["reason"], report["reason"])
        for step in report["plan"]
        if step["step"] in REPORTS
    ]
    acts = installed and not report["only_observed"]
    lines = [f"{report['machine']} is {state}: {report['reason']}", "", *reports]
    if changes or not reports:
        lines += _plan(report, changes, acts=acts)
    lines += _obstacles(report, has_changes=bool(changes), acts=acts)
    lines += obstacles_text.drain_end(report)
    lines += obstacles_text.other_hooks(report)
    if not any(alert["alert"] == "stuck" for alert in alerts):
        lines += obstacles_text.possible_node(report)
    if (paused := report["paused"]) and paused != report["refused"]:
        lines += ["", paused]
    if lacks := report["without_place"]:
        lines += ["", f"In a drain, {lacks}."]
    if report["outdated"]:
        lines += ["", f"It is outdated, because {report['outdated_reason']}."]
        lines += map(progress, report["renewals"] or ())
    lines += workloads_text.short_workloads(report)
    for alert in (one for one in alerts if one["alert"] != WORKLOAD_DOWN):
        lines += ["", f"Alert: {alert['subject']}", indent(alert["text"], "    ")]
    if not installed:
        lines += ["", f"{NOT_INSTALLED} Nothing was changed."]
    return "\n".join(lines)


def _obstacles(report: ExplainedMachine, *, has_changes: bool, acts: bool) -> list[str]:
    """Return the lines below the plan: why Regrow waits, until when, and what it does not know.

    A refusal takes the place of the last pass's wait. The list is empty if nothing is in the way.
    """
    lines = []
    if report["only_observed"]:
        lines += ["", f"{report['refused']}, so it changes nothing."]
    elif refusal := report["refused"]:
        regrow_waits = waits(installed=acts)
        lines += ["", f"{regrow_waits}: {refusal}"]
    elif failure := list(obstacles_text.failures(report, report["machine"])):
        lines += ["", *failure]
    elif has_changes and (last_wait := report["waits_for"]):
        # The wait of the last pass is over if the plan has no changes any more.
        lines += ["", f"Regrow waits: {last_wait}"]
    if condition := report["lifted_by"]:
        outlook = sentence(f"It continues when {condition}")
        lines.append(outlook.rstrip())
    for reason in report["unknown"]:
        lines.append(f"Not known: {reason}")
    return lines


def _plan(report: ExplainedMachine, changes: Sequence[PlannedStep], *, acts: bool) -> list[str]:
    """Return the lines about the changes of the plan, or one line on why it has none.

    `changes` are the steps of the plan that change more than Regrow's own records.
    """
    if changes:
        heading = "Regrow will:" if acts else "Regrow would:"
        lines = [heading]
        for step in changes:
            lines += _step(step)
        return lines
    for step in report["plan"]:
        if step["step"] == "Requeue":
            regrow_waits = waits(installed=acts)
            return [f"  {regrow_waits}: {step['reason']}"]
    if own_alerts(report["alerts"]):
        return ["  Regrow plans no step."]
    if is_over(report):
        return ["  There is nothing to do."]
    # Minutes may pass between two steps of a repair.
    return ["  No step is due yet."]


def _step(step: PlannedStep) -> Iterator[str]:
    """Yield what the step does and why, then the pods that it is about.

    A long list of pods is cut off, and a last line counts the rest.
    """
    action = STEP_WORDS[step["step"]]
    yield f"  {action}: {step['reason']}"
    pods = step.get("pods", ())
    for pod in pods[:_MOST_PODS]:
        yield f"    {pod['namespace']}/{pod['name']}"
    hidden_count = len(pods) - _MOST_PODS
    if hidden_count > 0:
        yield f"    and {hidden_count} more"
