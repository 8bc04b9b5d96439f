"""The command `regrow uninstall`."""

from __future__ import annotations

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    of_a_cluster,
    with_context,
    without_waiting,
)
from regrow.installation import Target


@click.command()
@without_waiting
@ask_first
@of_a_cluster
@with_context
@click.option(
    "--aws-only",
    is_flag=True,
    help="Remove only what is in AWS, without Kubernetes. Use this if the cluster is gone.",
)
def uninstall(target: Target, *, now: bool, aws_only: bool, confirmation: Confirmation) -> None:
    """Remove Regrow from your cluster. The functions' logs and all snapshots are kept."""
    from regrow.existing import uninstalling

    if aws_only:
        uninstalling.uninstall_from_aws(target, confirmation)
    else:
        uninstalling.uninstall(target, confirmation, now=now)
