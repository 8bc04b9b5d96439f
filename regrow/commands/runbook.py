"""`regrow runbook`: what to do about an alert or a CloudWatch alarm."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import quoted
from regrow.commands.options import completing

if TYPE_CHECKING:
    from regrow.deploy.monitoring.limits import Limit


def _alarms() -> dict[str, Limit]:
    from regrow.deploy.monitoring.limits import read_limits

    return {limit.name: limit for limit in read_limits()}


def _names() -> dict[str, list[str]]:
    from regrow.texts.runbook_text import alerts, runbooks

    return {"Runbooks": [*runbooks()], "Alerts": [*alerts()], "CloudWatch alarms": [*_alarms()]}


def _all_names() -> list[str]:
    return [name for names in _names().values() for name in names]


@click.command()
@click.argument("name", required=False, shell_complete=completing(_all_names))
def runbook(name: str | None) -> None:
    """Show what to do about an alert or an alarm, or a runbook. Without a name, list them.

    NAME may also be a page of the manual, such as docs/images.md.
    """
    from regrow.texts.runbook_text import about_alert, alerts, listing, page_at, runbooks

    if name is None:
        # Programs read one name from each line.
        click.echo(listing(_names()) if sys.stdout.isatty() else "\n".join(_all_names()))
    elif name in runbooks():
        click.echo_via_pager(runbooks()[name].read_text())
    elif name in alerts():
        click.echo_via_pager(about_alert(name))
    elif limit := _alarm_named(name):
        click.echo_via_pager(_about_alarm(limit))
    elif page := page_at(name.partition("#")[0]):
        click.echo_via_pager(page.read_text())
    else:
        raise click.ClickException(
            f"No runbook, alert or alarm {quoted(name)}.{_suggestion(name)} "
            "To list them: regrow runbook"
        )


def _alarm_named(name: str) -> Limit | None:
    """Accept `NodesNotReady`, `nodes-not-ready` and `regrow-CLUSTER-nodes-not-ready`."""
    for limit in _alarms().values():
        words = re.findall(r"[A-Z][^A-Z]*", limit.name)
        if re.fullmatch(f"(regrow-.+-)?{'-?'.join(words)}", name, re.IGNORECASE):
            return limit
    return None


def _about_alarm(limit: Limit) -> str:
    from regrow.texts.runbook_text import entry

    when = f"By default, this CloudWatch alarm fires when {limit.name} is {limit.text}."
    return entry(limit.name, f"{when}\n{limit.because}", limit.do, "alarms.md")


def _suggestion(name: str) -> str:
    from difflib import get_close_matches

    known = {one.lower(): one for one in _all_names()}
    # With a lower cutoff, it would suggest the entry of another problem.
    similar = get_close_matches(name.lower(), known, 1, cutoff=0.8)
    return f" Did you mean {known[similar[0]]}?" if similar else ""
