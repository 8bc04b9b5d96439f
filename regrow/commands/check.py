"""The command `regrow check`."""

from __future__ import annotations

from pathlib import Path

import click

from regrow.commands.options import (
    in_an_account,
    with_file,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account
from regrow.operations.cluster_preview import preview_of, show_result


@click.command()
@with_file
@with_output
@in_an_account
def check(account: Account, file: Path, output: str) -> None:
    """Check FILE and the account as `create` does, and change nothing."""
    from regrow.cluster.create.previewing import as_warnings

    with deployment_errors():
        preview = preview_of(account, file)
        warnings = preview.warnings() + preview.refusals()
    checked, name = preview.creation.checked, preview.creation.spec.name
    result = {"cluster": name, "new": checked.new, "zones": list(checked.zones)}
    text = f"{name} can be {'created' if checked.new else 'updated'}.\n{as_warnings(warnings)}"
    show_result(result | {"warnings": warnings}, text.rstrip(), output)
