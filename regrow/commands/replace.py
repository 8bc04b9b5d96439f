"""The command `regrow replace`."""

from __future__ import annotations

from pathlib import Path

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import of_a_cluster, with_html
from regrow.installation import Target
from regrow.operations.termination import terminate


@click.command()
@click.argument("machine")
@ask_first
@click.option("--wait/--no-wait", default=True, help="Whether to show each step until the end.")
@with_html
@of_a_cluster
def replace(
    target: Target, machine: str, confirmation: Confirmation, *, wait: bool, html: Path | None
) -> None:
    """Drain a machine, terminate it, and wait for its replacement."""
    request = {"do": "replace", "machine": machine}
    terminate(target, request, "after a drain", confirmation, wait=wait, html=html)
