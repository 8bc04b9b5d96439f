"""The command `regrow diff`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from regrow.commands.options import (
    in_an_account,
    with_file,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account
from regrow.operations.cluster_preview import preview_of, show_entries


@click.command()
@with_file
@with_output
@in_an_account
def diff(account: Account, file: Path, output: str) -> None:
    """Show what `create` would change, and change nothing.

    Exit status: 0 nothing, 1 something.
    """
    from regrow.cluster.create.previewing import as_warnings

    with deployment_errors():
        preview = preview_of(account, file)
        has_differences = show_entries(preview, output)
        if warnings := preview.warnings() + preview.refusals():
            click.echo(as_warnings(warnings), err=True)
    sys.exit(1 if has_differences else 0)
