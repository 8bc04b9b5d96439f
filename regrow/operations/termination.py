"""Terminate a machine for `regrow drill` and `regrow replace`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from functions.domain.objects.printable import excerpt
from regrow.asking import Confirmation
from regrow.basics.advice import follow_up
from regrow.installation import Target
from regrow.texts import acting_text

if TYPE_CHECKING:
    from functions.admin.answers.actions import ActionAnswer


def terminate(
    target: Target,
    request: dict[str, Any],
    manner: str,
    confirmation: Confirmation,
    *,
    wait: bool,
    html: Path | None,
) -> None:
    """Show which machine would be terminated, ask, and terminate it.

    The first request is a dry run, in which the function chooses the machine. The second request
    names that machine, so that only the confirmed machine is terminated.

    `manner` ends the sentence of the plan, for example "after a drain". With `wait` or `html`, the
    command follows the machine's case to its end.
    """
    from regrow.operations.following import follow, last_entry
    from regrow.texts.case_page import write_page
    from regrow.texts.output import show

    installation = target.installation()
    installation.refuse_unfinished_upgrade()
    preview: ActionAnswer = installation.read(request | {"dry_run": True})
    machine = preview["machine"]
    if confirmation.dry_run:
        show(preview, acting_text.terminated(preview), target.output)
        return
    group = preview["group"]
    typed = request.get("machine", machine)
    named = machine if machine in typed else f"{machine} ({excerpt(typed)})"
    if warning := preview.get("warning"):
        manner = f"without a drain, because {warning}"
    plan = f"This terminates {named} of {group} {manner}."
    confirmation.ask(acting_text.with_risk(plan, preview))
    follows_case = wait or html is not None
    after = ""
    if follows_case:
        after = last_entry(installation, machine)
    answer: ActionAnswer = installation.act(request | {"machine": machine})
    show(answer, acting_text.terminated(answer), target.output)
    if follows_case:
        report = follow(installation, machine, after=after)
        write_page(report, html)
    else:
        follow_it = follow_up("regrow", "history", machine, "--wait")
        click.echo(f"To see each step: {follow_it}", err=True)
