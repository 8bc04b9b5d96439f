"""Show what Regrow does about a machine until nothing is left to do.

The command only reads the machine's history. It prints the steps to stderr, so that stdout has only
the command's answer.
"""

from __future__ import annotations

import time
from typing import Any

import click

from regrow.errors import NotReadError, UserMustActError
from regrow.installation import Installation
from regrow.words import STEP_WORDS, Answer, is_over

_READ_EVERY_S = 2.0
_QUIET_S = 20.0
"""After this time without news, ask whether anything is left to do."""
_TO_DO = STEP_WORDS.keys() | {"LookAgain"}
"""Steps which show that Regrow is not done with a machine: a change, or a wait."""


def last_entry(installation: Installation, machine: str) -> str:
    """Return the time of the newest entry in the machine's history, or "" if there is none.

    Pass it to `follow` as `after`, so that only later entries are shown.
    """
    report = installation.read({"do": "report", "machine": machine})
    history = report["history"]
    if not history:
        return ""
    return str(history[-1]["at"])


def follow(installation: Installation, machine: str, *, after: str = "") -> dict[str, Any]:
    """Show each new step, and return the machine's report when its case is closed.

    It also returns if nothing is left to do without a case. Entries up to the ISO time `after` are
    skipped. There is no timeout.

    The user may interrupt this. Regrow continues by itself.
    """
    try:
        return _follow(installation, machine, after)
    except KeyboardInterrupt:
        click.echo(f"\nRegrow goes on. To see the rest: regrow history {machine} --wait", err=True)
        raise


def _follow(installation: Installation, machine: str, after: str) -> dict[str, Any]:
    """Read the machine's history again and again, and print each new step and each new wait.

    A failed read is repeated, unless the user must act first.
    """
    shown_wait = ""
    quiet_since = time.monotonic()
    while True:
        try:
            report = installation.read({"do": "report", "machine": machine})
            quiet_s = time.monotonic() - quiet_since
            new_entries = [entry for entry in report["history"] if entry["at"] > after]
            is_quiet = quiet_s > _QUIET_S and not new_entries
            if is_quiet and _is_finished(installation, machine, report):
                return report
        except UserMustActError:
            raise
        except NotReadError as error:
            click.echo(error.then("Trying again."), err=True)
            time.sleep(_READ_EVERY_S)
            continue
        for entry in new_entries:
            quiet_since = time.monotonic()
            after = entry["at"]
            for step in entry["steps"]:
                name = step["step"]
                if name in STEP_WORDS:
                    _show(step["at"], STEP_WORDS[name])
                # An earlier case may have been closed before the present one began.
                if name == "CloseCase" and not report.get("open_cases"):
                    _show(step["at"], f"done: {step['reason']}")
                    return report
            is_new_wait = entry["then"] not in ("", shown_wait)
            if is_new_wait:
                shown_wait = entry["then"]
                _show(entry["at"], f"waits: {shown_wait}")
        time.sleep(_READ_EVERY_S)


def _is_finished(installation: Installation, machine: str, report: Answer) -> bool:
    """Return whether nothing is left to do, although no case was closed.

    A machine has no case if it is healthy again, or if the operator has cleaned up after it. A
    machine that Regrow cannot repair has no case either. If the result is true, this function also
    prints why.
    """
    if report.get("open_cases"):
        return False
    explained = installation.read({"do": "explain", "machine": machine})
    if explained["refused"]:
        return False
    for step in explained["plan"]:
        if step["step"] == "TellDoubt":
            click.echo(f"Regrow cannot repair it: {step['reason']}", err=True)
            return True
    if not is_over(explained):
        return False
    has_steps_to_do = any(step["step"] in _TO_DO for step in explained["plan"])
    if has_steps_to_do:
        return False
    click.echo(f"Nothing is left to do: {explained['reason']}", err=True)
    return True


def _show(at: str, text: str) -> None:
    """Print the text after the time of day, which is cut out of the ISO time `at`."""
    time_of_day = at[11:19]
    click.echo(f"{time_of_day}  {text}", err=True)
