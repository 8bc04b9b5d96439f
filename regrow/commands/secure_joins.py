"""The command `regrow secure-joins`."""

from __future__ import annotations

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    of_a_cluster,
    with_context,
)
from regrow.installation import Target


@click.command("secure-joins")
@click.argument("group", required=False)
@click.option(
    "--finish",
    is_flag=True,
    help="Disable kubeadm's automatic approval of joins, after the last group.",
)
@click.option("--undo", is_flag=True, help="Let the group's machines join by themselves again.")
@click.option(
    "--image",
    "images",
    metavar="AMI",
    multiple=True,
    help="An image with Regrow's scripts for new machines. Repeat it for each architecture.",
)
@click.option("--labels", metavar="KEY=VALUE,...", help="Labels of new Nodes.")
@click.option("--taints", metavar="KEY=VALUE:EFFECT,...", help="Taints of new Nodes.")
@ask_first
@of_a_cluster
@with_context
def secure_joins(
    target: Target,
    group: str | None,
    confirmation: Confirmation,
    *,
    finish: bool,
    undo: bool,
    images: tuple[str, ...],
    labels: str | None,
    taints: str | None,
) -> None:
    """Let Regrow decide which machines of a group may join. `--finish` comes last of all.

    Run it again after each change that it asks for.
    """
    if finish == bool(group):
        raise click.UsageError("Name a group, or use --finish after the last one.")
    if finish and undo:
        raise click.UsageError(
            "To undo --finish, run for each group: regrow secure-joins GROUP --undo"
        )
    if (finish or undo) and (images or labels or taints):
        raise click.UsageError("--image, --labels and --taints do not go with --finish or --undo.")
    from regrow.existing import secure_joins as joins

    if not group:
        joins.finish(target, confirmation)
    elif undo:
        joins.undo(target, group, confirmation)
    else:
        joins.secure(
            target, group, confirmation, images=images, labels=labels or "", taints=taints or ""
        )
