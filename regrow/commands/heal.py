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
@click.argument("group")
@click.option("--repair", is_flag=True, help="Also reboot and replace unhealthy machines.")
@click.option(
    "--repair-flapping",
    is_flag=True,
    help="Also repair workers that fail briefly, but again and again. It needs --repair.",
)
@click.option(
    "--hold-launches",
    is_flag=True,
    help="Also keep new machines out of service until they are Ready, and replace failed ones.",
)
@click.option(
    "--mark-pods",
    is_flag=True,
    help="Also take the pods of a silent host out of their Services within seconds, in all groups.",
)
@click.option(
    "--zones",
    is_flag=True,
    help="Also shift the group away from an impaired zone, and replace its workers elsewhere.",
)
@ask_first
@of_a_cluster
@with_context
def heal(target: Target, group: str, confirmation: Confirmation, **parts: bool) -> None:
    """Let Regrow act on one group. It shows what it would have done there until now.

    Each option changes only its own part. Without an option, the command disables repair.

    A group of control planes, or the word `control-planes`, stands for all control planes. They
    need `regrow protect` first.
    """
    from regrow.existing import healing

    healing.heal(target, group, confirmation, **parts)
