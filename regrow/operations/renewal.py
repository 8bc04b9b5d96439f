"""Start renewals and follow them to their end. Progress goes to stderr."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any

import click

from functions.admin.answers.history import Report
from functions.admin.answers.renewals import RenewalReport, RenewAnswer
from regrow.basics.advice import follow_up
from regrow.installation import Installation
from regrow.operations.following import read_patiently
from regrow.texts import renewal_text

_READ_EVERY_S = 3.0


class RenewalRefusedError(click.ClickException):
    """All renewals have ended, but some have kept outdated machines that must stay."""


def renewal_request(groups: Sequence[str] = (), *, stop: bool = False) -> dict[str, Any]:
    """Without `groups`, the request is about all groups."""
    return {"do": "renew", "stop": stop, **({"groups": list(groups)} if groups else {})}


def follow_renewals(installation: Installation, started: RenewAnswer) -> list[RenewalReport]:
    """Show each change of the renewals in the answer `started`, and return their ends.

    There is no timeout. Raises ClickException as soon as one fails or is stopped. If one keeps
    outdated machines, the others go on, and RenewalRefusedError follows at their end.
    """
    began = {one["group"]: one["since"] for one in started["renewals"]}
    for renewals in _readings(installation, list(began)):
        by_group = {one["group"]: one for one in renewals}
        # A request joins a renewal that a window has begun just before.
        began |= {one["group"]: one["since"] for one in renewals if one["open"]}
        for group, since in began.items():
            again = f"To go on: {follow_up('regrow', 'renew', group)}"
            renewal = by_group.get(group)
            if renewal is None or renewal["since"] < since:
                raise click.ClickException(
                    f"The request to renew {group} was stopped, or has expired, before Regrow "
                    f"began. {again}"
                )
            if not renewal["open"] and renewal["stage"] != "finished" and not renewal["refused"]:
                raise click.ClickException(f"{renewal_text.progress(renewal)}\n{again}")
        if not any(one["open"] or one["cleaning_up"] for one in renewals):
            break
    if refused := [one for one in renewals if one["refused"]]:
        raise RenewalRefusedError("\n\n".join(map(renewal_text.refusal, refused)))
    return renewals


def follow_stop(installation: Installation, stopped: RenewAnswer) -> list[RenewalReport]:
    """Wait until the running drains have ended, and Regrow has removed its taints."""
    readings = _readings(installation, [one["group"] for one in stopped["groups"]])
    return next(found for found in readings if not any(one["cleaning_up"] for one in found))


def _readings(installation: Installation, groups: Sequence[str]) -> Iterator[list[RenewalReport]]:
    """Yield the renewals of these groups again and again, and show those that have changed."""
    shown: dict[str, str] = {}
    while True:
        report: Report = read_patiently(installation, {"do": "report"})
        if report["renewals"] is None:
            click.echo("Regrow could not read its renewals. Trying again.", err=True)
        else:
            renewals = [one for one in report["renewals"] if one["group"] in groups]
            for renewal in renewals:
                line = renewal_text.progress(renewal)
                if shown.get(renewal["group"]) != line:
                    changed_at = datetime.fromisoformat(renewal["changed_at"])
                    click.echo(f"{changed_at:%H:%M:%S}  {line}", err=True)
                shown[renewal["group"]] = line
            yield renewals
        time.sleep(_READ_EVERY_S)
