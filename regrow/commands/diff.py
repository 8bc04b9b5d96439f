"""The command `regrow diff`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from regrow.basics.changes import NOTHING_TO_CHANGE
from regrow.commands.options import (
    in_an_account,
    with_context,
    with_file,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account
from regrow.operations.cluster_preview import existing_plan, preview_of, show_entries


@click.command()
@with_file
@with_output
@in_an_account
@with_context
def diff(account: Account, file: Path, output: str, context: str | None) -> None:
    """Show what `create FILE` or `install FILE` would change, and change nothing.

    Exit status: 0 nothing, 1 something.
    """
    from regrow.cluster.create.previewing import as_warnings, entries_of

    with deployment_errors():
        if existing := existing_plan(account, file, context, checks=False):
            _, plan = existing
            differing = [change for change in plan.changes if change.changes_something]
            if differing or output == "json":
                show_entries(entries_of(differing), output)
            else:
                click.echo(NOTHING_TO_CHANGE)
            has_differences = bool(differing)
        else:
            preview = preview_of(account, file)
            has_differences = show_entries(preview.entries(), output)
            if warnings := preview.warnings() + preview.refusals():
                click.echo(as_warnings(warnings), err=True)
    sys.exit(1 if has_differences else 0)
