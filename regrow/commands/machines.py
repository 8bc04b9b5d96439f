"""The command `regrow machines`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import quoted
from regrow.commands.options import of_a_cluster, with_context
from regrow.installation import Target
from regrow.operations.explaining import begin_explaining

if TYPE_CHECKING:
    from functions.admin.answers.overview import OverviewReport


@click.command()
@click.argument("group", required=False)
@of_a_cluster
@with_context
def machines(target: Target, group: str | None) -> None:
    """List the machines of all managed groups, each with its state and next step."""
    answer, _, installation = begin_explaining(target)
    from rich.console import Group

    from regrow.texts import status_text
    from regrow.texts.output import NOT_INSTALLED, show

    overview: OverviewReport = answer()
    installed = installation is not None
    members = overview["machines"]
    if group is not None:
        members = [machine for machine in members if machine["group"] == group]
    if group and not members:
        raise click.ClickException(f"No machine is in a group {quoted(group)}.")
    rows = status_text.machines(members, overview["open_cases"], installed=installed)
    show(members, Group(rows, *status_text.pauses(overview)), target.output)
    if not installed:
        click.echo(NOT_INSTALLED, err=True)
