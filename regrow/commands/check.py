"""The command `regrow check`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import printable_lines
from regrow.commands.options import (
    in_an_account,
    with_context,
    with_file,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account
from regrow.operations.cluster_preview import existing_plan, preview_of, show_result

if TYPE_CHECKING:
    from regrow.texts.json_output import CheckedFile


@click.command()
@with_file
@with_output
@in_an_account
@with_context
def check(account: Account, file: Path, output: str, context: str | None) -> None:
    """Check FILE and the account as `create` or `install` does, and change nothing."""
    from regrow.cluster.create.previewing import as_warnings

    with deployment_errors():
        if existing := existing_plan(account, file, context, checks=True):
            name, plan = existing
            text = "\n".join([f"{file} can be applied to {name}.", *plan.notes])
            result: CheckedFile = {"cluster": name, "notes": list(plan.notes)}
            show_result(result, printable_lines(text), output)
            return
        preview = preview_of(account, file)
        warnings = preview.warnings() + preview.refusals()
    checked, name = preview.creation.checked, preview.creation.spec.name
    result = {
        "cluster": name,
        "new": checked.new,
        "zones": list(checked.zones),
        "warnings": warnings,
    }
    text = f"{name} can be {'created' if checked.new else 'updated'}.\n{as_warnings(warnings)}"
    show_result(result, text.rstrip(), output)
