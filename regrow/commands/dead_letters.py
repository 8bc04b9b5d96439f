"""The command `regrow dead-letters`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import of_a_cluster
from regrow.installation import Target

if TYPE_CHECKING:
    from functions.admin.answers.actions import DeadLetters


@click.command("dead-letters")
@click.argument("action", required=False, type=click.Choice(["put-back"]))
@ask_first
@of_a_cluster
def dead_letters(target: Target, action: str | None, confirmation: Confirmation) -> None:
    """List events that Regrow could not process, or return them to their queue."""
    from regrow.texts import dead_letters_text
    from regrow.texts.output import show

    installation = target.installation()
    if action:
        confirmation.ask_at_terminal(
            f"Cluster {installation.cluster}: Each valid event that `regrow dead-letters` lists "
            "will return to its queue."
        )
    answer: DeadLetters = installation.act({"do": action or "dead-letters"})
    text = dead_letters_text.dead_letters(answer)
    show(answer, text, target.output)
