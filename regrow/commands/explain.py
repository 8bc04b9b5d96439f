"""The command `regrow explain`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from regrow.commands.options import of_a_cluster, with_context
from regrow.installation import Target, refuse_unknown_machine
from regrow.operations.explaining import begin_explaining

if TYPE_CHECKING:
    from functions.admin.answers.machine import ExplainedMachine


@click.command()
@click.argument("machine")
@of_a_cluster
@with_context
def explain(target: Target, machine: str) -> None:
    """Show the facts about a machine, the plan, and what blocks it."""
    answer, _, installation = begin_explaining(target, machine)
    from regrow.texts import machine_text
    from regrow.texts.output import show

    report: ExplainedMachine = answer()
    refuse_unknown_machine(report)
    text = machine_text.explanation(report, installed=installation is not None)
    show(report, text, target.output)
