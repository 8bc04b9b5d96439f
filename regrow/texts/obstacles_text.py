"""The lines of `regrow status` and `regrow explain` about what holds a machine.

These are failing steps, the end of a drain and the hooks of other tools.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from datetime import timedelta

from functions.admin.answers.machine import ExplainedMachine, HookReport, MachineFields
from functions.admin.answers.overview import OverviewReport
from functions.domain.objects.durations import duration_text
from regrow.basics.advice import follow_up
from regrow.texts.words import STEP_WORDS, time_text

_OTHER_STEPS = {
    "Read": "read its state",
    "RecordRebalanceNotice": "annotate the Node",
    "NoteKubeletReturn": "annotate the Node",
    "BlockedByEtcd": "report that etcd cannot spare it",
}
_DRAIN_ENDS = {
    "terminated": "It will be terminated by {at}, even if pods are left.",
    "terminated-if-etcd-allows": (
        "It will be terminated by {at}, even if pods are left, once etcd can spare it."
    ),
    "warm-pool": "It will return to its warm pool by {at}, even if pods are left.",
    "interrupted": "AWS may interrupt it from {at} on, even if pods are left.",
    "hook-times-out": (
        "While Regrow waits, the drain's deadline does not apply. Auto Scaling terminates the "
        "machine when its lifecycle hook times out."
    ),
    "repaired": "Its reboot or replacement goes ahead at {at}, even if pods are left.",
    "drain-cancelled": "It will not be terminated with its pods. The drain is given up at {at}.",
    "waits": "It will not be terminated with its pods. The drain has no deadline.",
}


def drain_end(machine: MachineFields) -> Iterator[str]:
    """Yield what happens to a draining machine if its pods do not leave."""
    end = machine["drain_end"]
    if end and (text := _DRAIN_ENDS.get(end["outcome"])):
        yield text.format(at=end["at"] and time_text(end["at"]))


def possible_node(machine: MachineFields) -> Iterator[str]:
    """Yield which Node may be the machine's, although Regrow does not take it for that."""
    if text := machine["possible_node"]:
        yield f"Regrow sees that {text}"


def other_hooks(machine: MachineFields) -> Iterator[str]:
    """Yield for which lifecycle hooks of other tools the machine waits."""
    if hooks := hooks_that_hold(machine):
        yield f"It waits for {hooks}."
        yield "Auto Scaling continues when that tool completes the hook, or when it times out."
    elif others := machine["other_hooks"]:
        yield f"Auto Scaling also waits for {_named(others['hooks'])}, which may take longer."


def hooks_that_hold(machine: MachineFields) -> str:
    """Name the hooks of other tools if nothing else holds the machine."""
    others = machine["other_hooks"]
    return _named(others["hooks"]) if others and others["alone"] else ""


def _named(hooks: list[HookReport]) -> str:
    # Auto Scaling does not say which of several hooks are already completed.
    listed = " or ".join(
        f"{one['name']} (timeout {duration_text(timedelta(seconds=one['timeout_s']))})"
        for one in hooks
    )
    return f"another tool's lifecycle hook {listed}"


def failures(answer: OverviewReport | ExplainedMachine, machine: str | None) -> Iterator[str]:
    """Yield the machine's failing steps with cause and remedy. None stands for etcd."""
    for failure in answer.get("failing_steps", ()):
        if failure["machine"] == machine:
            action = (dict(STEP_WORDS) | _OTHER_STEPS).get(failure["step"], "update its records")
            sequel = "went on without it" if failure["went_on"] else "keeps trying"
            yield f"Regrow failed to {action} at {time_text(failure['at'])}, and {sequel}."
            yield f"Cause: {failure['cause']}"
            if failure["command"]:
                yield remedy(failure["command"])


def remedy(command: str) -> str:
    words = shlex.split(command)
    if words[1] == "runbook":
        return f"What you can do: {command}"
    return f"To restore Regrow's permissions: {follow_up(*words)}"
