"""Format the explanation of a cluster or a machine, which a deployed function returns, as text."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from lab.worlds.status import format_table


def as_text(explanation: dict[str, Any]) -> str:
    """Return the verdict and the plan of one machine, or a table of all machines.

    The lines below the table are about the whole cluster, such as open cases and pauses.
    """
    is_machine = "machine" in explanation
    lines = _machine_lines(explanation) if is_machine else _cluster_lines(explanation)
    return "\n".join(lines)


def _machine_lines(machine: dict[str, Any]) -> Iterator[str]:
    """Yield the lines about one machine: its verdict, its plan, a refusal and unknown facts."""
    yield f"{machine['machine']} is {machine['verdict']}: {machine['reason']}"
    yield "plan:" if machine["plan"] else "plan: no steps"
    for step in machine["plan"]:
        yield f"  {step['step']}: {step['reason']}"
    if machine["refused"]:
        yield f"refused: {machine['refused']}"
    if machine["lifted_by"]:
        yield f"continues when: {machine['lifted_by']}"
    for reason in machine["unknown"]:
        yield f"unknown: {reason}"


def _cluster_lines(cluster: dict[str, Any]) -> Iterator[str]:
    """Yield the table of machines, and then the lines about the whole cluster."""
    yield _machine_table(cluster["machines"])
    if cluster["held"]:
        yield f"Regrow takes no action: {cluster['held']}"
    for case in cluster["open_cases"]:
        yield f"open case: {case['instance']}, {case['phase']} since {case['opened_at']}"
    for join in cluster["joining"]:
        yield f"joining: {join['instance']}"
    for machine in cluster["in_flight"]:
        yield f"in flight: {machine}"
    # The list of pauses is None if it could not be read.
    for pause in cluster["pauses"] or []:
        until = pause["until"] or "it is corrected"
        yield f"paused: {pause['of']} until {until} ({pause['source']}): {pause['reason']}"
    for setting in cluster["pauses_not_understood"]:
        yield f"not understood: {setting['source']} of {setting['of']}: {setting['wrong']}"
    for group in cluster["suspended"]:
        processes = ", ".join(group["processes"])
        yield f"suspended: {processes} of {group['group']}"


def _machine_table(machines: Sequence[dict[str, Any]]) -> str:
    """Return a table with one row for each machine.

    The column PLAN has the steps that are due. If there are none, it says what Regrow waits for.
    """
    rows = [("MACHINE", "ROLE", "VERDICT", "WHY", "PLAN", "REFUSED")]
    for machine in machines:
        due_steps = ", ".join(machine["planned"])
        plan = due_steps or machine["then"] or ""
        role = machine["role"] or ""
        refused = machine["refused"] or ""
        rows.append(
            (machine["machine"], role, machine["verdict"], machine["reason"], plan, refused)
        )
    return format_table(rows)
