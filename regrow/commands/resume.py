"""The command `regrow resume`."""

from __future__ import annotations

import click

from functions.domain.objects.printable import excerpt
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import of_a_cluster
from regrow.installation import Target
from regrow.operations.requests import send
from regrow.texts import acting_text


@click.command()
@click.argument("what", required=False)
@ask_first
@of_a_cluster
def resume(target: Target, what: str | None, confirmation: Confirmation) -> None:
    """End a pause.

    WHAT is the group or the machine that you have paused. Without it, end the cluster's pause.
    """
    request = {"do": "resume"}
    if what:
        request["of"] = what
    subject = excerpt(what or "the whole cluster")
    plan = f"The pause of {subject} will end. Regrow then acts there again."
    send(target, request, plan, confirmation, acting_text.resumed)
