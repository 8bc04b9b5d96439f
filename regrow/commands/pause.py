"""The command `regrow pause`."""

from __future__ import annotations

import click

from functions.domain.objects.printable import excerpt
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import minutes_of, of_a_cluster
from regrow.installation import Target
from regrow.operations.requests import send
from regrow.texts import acting_text


@click.command()
@click.argument("what", required=False)
@click.option(
    "--for", "duration", default="60m", help="How long, such as 30m, 2h or 1d. At most 7d."
)
@click.option(
    "--reason", required=True, help="Why, in at most 500 characters. The operator on call reads it."
)
@ask_first
@of_a_cluster
def pause(
    target: Target, what: str | None, duration: str, reason: str, confirmation: Confirmation
) -> None:
    """Leave the cluster, a group or a machine alone for some time.

    WHAT is a group or a machine. Without it, the pause is for the whole cluster.
    """
    minutes = minutes_of(duration)
    request = {"do": "pause", "minutes": minutes, "reason": reason}
    if what:
        request["of"] = what
    subject = excerpt(what or "the whole cluster")
    plan = f"Regrow will leave {subject} alone for {minutes} min."
    send(target, request, plan, confirmation, acting_text.paused)
