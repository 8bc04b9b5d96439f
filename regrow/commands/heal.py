"""The command `regrow heal`."""

from __future__ import annotations

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    of_a_cluster,
    with_context,
)
from regrow.installation import Target


@click.command()
@click.argument("groups", nargs=-1, metavar="[GROUP]...")
@click.option("--all", "all_workers", is_flag=True, help="Heal all worker groups.")
@click.option(
    "--repair/--no-repair",
    default=None,
    help="Also reboot and replace unhealthy machines, or only report them. Default: as before, and "
    "at first no.",
)
@click.option(
    "--repair-flapping",
    is_flag=True,
    help="Repair workers that fail briefly but often, even if you have disabled that before.",
)
@click.option(
    "--hold-launches",
    is_flag=True,
    help="Also keep new machines out of service until they are Ready, and replace failed ones.",
)
@click.option(
    "--mark-pods",
    is_flag=True,
    help="Mark the pods of a silent host in all groups, even if you have disabled that before.",
)
@click.option(
    "--zones",
    is_flag=True,
    help="Also shift the group away from an impaired zone, and replace its workers elsewhere.",
)
@ask_first
@of_a_cluster
@with_context
def heal(
    target: Target,
    groups: tuple[str, ...],
    confirmation: Confirmation,
    *,
    all_workers: bool,
    repair: bool | None,
    **parts: bool,
) -> None:
    """Let Regrow act on groups. It shows what it would have done there until now.

    Each option changes only its own part, and all other parts stay as they are.

    A group of control planes, or the word `control-planes`, stands for all control planes. They
    need `regrow protect` first.
    """
    if all_workers == bool(groups):
        raise click.UsageError("Name one or more groups, or give --all, but not both.")
    from regrow.existing import healing

    healing.heal(target, groups, confirmation, healing.Wishes(repair, **parts))
