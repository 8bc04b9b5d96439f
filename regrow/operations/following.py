"""Show what Regrow does about a machine until nothing is left to do.

The command only reads the machine's history. It prints the steps to stderr, so that stdout has only
the command's answer.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from datetime import datetime
from typing import Any

import click

from functions.admin.answers.history import Report
from functions.admin.answers.machine import ExplainedMachine
from functions.domain.incidents.incidents import incidents
from regrow.basics.advice import follow_up
from regrow.errors import NotReadError, UserMustActError
from regrow.installation import Installation
from regrow.texts.timeline import one_line, timeline
from regrow.texts.words import STEP_WORDS, is_over

_READ_EVERY_S = 2.0
_QUIET_S = 20.0
"""After this time without news, ask whether anything is left to do."""
_TO_DO = STEP_WORDS.keys() | {"Requeue"}
"""Steps which show that Regrow is not done with a machine: a change, or a wait."""


def last_entry(installation: Installation, machine: str) -> str:
    """Return the time of the newest entry in the machine's history, or "" if there is none.

    Pass it to `follow` as `after`, so that only later entries are shown.
    """
    report: Report = installation.read({"do": "report", "machine": machine})
    history = report["history"]
    if not history:
        return ""
    return history[-1]["at"]


def follow(installation: Installation, machine: str, *, after: str = "") -> Report:
    """Show each new step, and return the machine's report when its case is closed.

    It also returns if nothing is left to do without a case. Entries up to the ISO time `after` are
    skipped. There is no timeout.

    The user may interrupt this. Regrow continues by itself.
    """
    try:
        return _follow(installation, machine, after)
    except KeyboardInterrupt:
        again = follow_up("regrow", "history", machine, "--wait")
        click.echo(f"\nRegrow goes on. To see the rest: {again}", err=True)
        raise


def read_patiently(installation: Installation, request: Mapping[str, object]) -> Any:
    """Repeat a read until it succeeds, unless the user must act first."""
    while True:
        try:
            return installation.read(request)
        except UserMustActError:
            raise
        except NotReadError as error:
            click.echo(error.then("Trying again."), err=True)
            time.sleep(_READ_EVERY_S)


def _follow(installation: Installation, machine: str, after: str) -> Report:
    quiet_since = time.monotonic()
    while True:
        report: Report = read_patiently(installation, {"do": "report", "machine": machine})
        new_entries = [entry for entry in report["history"] if entry["at"] > after]
        is_quiet = time.monotonic() - quiet_since > _QUIET_S and not new_entries
        if is_quiet and _is_finished(installation, machine, report):
            return report
        if new_entries:
            for line in timeline(report["history"]):
                if not after or line.written_at > datetime.fromisoformat(after):
                    click.echo(line, err=True)
            if _has_closed_case(report, after):
                return report
            quiet_since = time.monotonic()
            after = new_entries[-1]["at"]
        time.sleep(_READ_EVERY_S)


def _has_closed_case(report: Report, after: str) -> bool:
    """Return whether the last incident has ended with its case, after the ISO time `after`."""
    last = list(incidents(report["history"]))[-1:]
    return not report["open_cases"] and any(
        "CloseCase" in incident.steps and incident.entries[-1]["at"] > after for incident in last
    )


def _is_finished(installation: Installation, machine: str, report: Report) -> bool:
    """Return whether nothing is left to do, although no case was closed.

    A machine has no case if it is healthy again, or if the operator has cleaned up after it. A
    machine that Regrow cannot repair has no case either. If the result is true, this function also
    prints why.
    """
    if report["open_cases"]:
        return False
    explained: ExplainedMachine = read_patiently(
        installation, {"do": "explain", "machine": machine}
    )
    if explained["refused"]:
        return False
    for step in explained["plan"]:
        if step["step"] == "AlertUnrepairable":
            click.echo(f"Regrow cannot repair it: {one_line(step['reason'])}", err=True)
            return True
    if not is_over(explained):
        return False
    has_steps_to_do = any(step["step"] in _TO_DO for step in explained["plan"])
    if has_steps_to_do:
        return False
    click.echo(f"Nothing is left to do: {explained['reason']}", err=True)
    return True
