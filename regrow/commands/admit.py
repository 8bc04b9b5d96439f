"""The command `regrow admit`."""

from __future__ import annotations

import click

from functions.domain.objects.printable import excerpt
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import of_a_cluster
from regrow.installation import Target
from regrow.operations.requests import send
from regrow.texts import acting_text


@click.command()
@click.argument("machine")
@ask_first
@of_a_cluster
def admit(target: Target, machine: str, confirmation: Confirmation) -> None:
    """Let an instance that is in no group join once."""
    plan = f"Regrow will check {excerpt(machine)}, and give it a token to join as a worker."
    request = {"do": "admit", "machine": machine}
    send(target, request, plan, confirmation, lambda answer, _: acting_text.admitted(answer))
