"""Compare a cluster file with the account, for `create`, `check` and `diff`."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.cluster.create.previewing import Preview


def preview_of(account: Account, file: Path, *, new_image: bool = False) -> Preview:
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.cluster.create.previewing import Preview
    from regrow.cluster.images.for_cluster import with_new_image

    spec = read_cluster_file(file, account.regional_session)
    return Preview(with_new_image(spec) if new_image else spec, account.regional_session())


def show_entries(preview: Preview, output: str) -> bool:
    """Show what `create` would change. Return whether it would change anything."""
    from regrow.cluster.create.previewing import as_text

    entries = preview.entries()
    show_result(list(map(asdict, entries)), as_text(entries), output)
    return any(entry.action != "keep" for entry in entries)


def show_result(data: object, text: str, output: str) -> None:
    """Print `data` as JSON if the user asked for that, and otherwise `text`."""
    if output == "json":
        text = json.dumps(data, indent=2)
    click.echo(text)
