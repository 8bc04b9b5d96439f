"""The command `regrow drill`."""

from __future__ import annotations

from pathlib import Path

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import of_a_cluster, with_html
from regrow.installation import Target
from regrow.operations.termination import terminate


@click.command()
@click.argument("machine", required=False)
@ask_first
@click.option("--wait", is_flag=True, help="Show each step until the cluster is whole again.")
@with_html
@of_a_cluster
def drill(
    target: Target,
    machine: str | None,
    confirmation: Confirmation,
    *,
    wait: bool,
    html: Path | None,
) -> None:
    """Terminate a worker without a shutdown, to see the cluster heal.

    Regrow takes no snapshots of its disks. Without MACHINE, it chooses a worker without local
    volumes.
    """
    request = {"do": "drill"}
    if machine:
        request["machine"] = machine
    terminate(target, request, "without a shutdown", confirmation, wait=wait, html=html)
