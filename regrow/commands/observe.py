"""The command `regrow observe`."""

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
@click.argument("group")
@without_waiting
@ask_first
@of_a_cluster
@with_context
def observe(target: Target, group: str, confirmation: Confirmation, *, now: bool) -> None:
    """Let Regrow only report about a group from now on.

    A group of control planes, or the word `control-planes`, stands for all control planes. Regrow
    goes on saving their etcd.
    """
    from regrow.existing import healing

    healing.observe(target, group, confirmation, now=now)
