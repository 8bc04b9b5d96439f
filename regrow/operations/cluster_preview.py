"""Compare a cluster file with the account, for `create`, `check` and `diff`."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from regrow.installation import Account, Target

if TYPE_CHECKING:
    from regrow.basics.changes import Plan
    from regrow.cluster.create.previewing import Entry, Preview


def existing_plan(
    account: Account, file: Path, context: str | None, *, checks: bool
) -> tuple[str, Plan] | None:
    """Return the name and the plan of an existing cluster, or None for a file of `create`."""
    from regrow.cluster.file.existing_spec import is_existing, read_existing

    if not is_existing(file):
        if context:
            raise click.UsageError("--context is only for the file of an existing cluster.")
        return None
    from regrow.existing.from_file import preview

    spec = read_existing(file)
    return spec.name, preview(Target(account, None, "table", context), spec, checks=checks)


def preview_of(account: Account, file: Path, *, new_image: bool = False) -> Preview:
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.cluster.create.previewing import Preview
    from regrow.cluster.images.for_cluster import with_new_image

    spec = read_cluster_file(file, account.regional_session)
    return Preview(with_new_image(spec) if new_image else spec, account.regional_session())


def show_entries(entries: list[Entry], output: str) -> bool:
    """Show what a file would change. Return whether it would change anything."""
    from regrow.cluster.create.previewing import as_text

    show_result(list(map(asdict, entries)), as_text(entries), output)
    return any(entry.action != "keep" for entry in entries)


def show_result(data: object, text: str, output: str) -> None:
    """Print `data` as JSON if the user asked for that, and otherwise `text`."""
    if output == "json":
        text = json.dumps(data, indent=2)
    click.echo(text)
