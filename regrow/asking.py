"""Show the plan of a command that changes something, and ask before it acts."""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import click


@dataclass(frozen=True)
class Confirmation:
    """The options `--yes` and `--dry-run`. Each method returns only if the command may act."""

    yes: bool
    dry_run: bool

    @property
    def asks_at_terminal(self) -> bool:
        return not self.yes and sys.stdin.isatty()

    def ask(self, plan: str, question: str = "Go on?") -> None:
        """Show the plan and ask. A script needs `--yes`."""
        self._show(plan)
        if self.yes:
            return
        try:
            click.confirm(question, abort=True, err=True)
        except click.Abort as error:
            raise click.ClickException("Nothing was changed. To go on unasked: --yes") from error

    def ask_at_terminal(self, plan: str) -> None:
        """Like `ask`, but let a script go on.

        A script that failed to pause Regrow might reboot its machines all the same.
        """
        if self.dry_run or self.asks_at_terminal:
            self.ask(plan)

    def ask_for_name(self, name: str, what: str) -> None:
        """Let the user type the name of what is to be removed."""
        self._show(f"This removes {what}.")
        if self.yes:
            return
        try:
            typed = click.prompt("Type its name to go on", err=True)
        except click.Abort as error:
            message = "Nothing was removed. To remove it unasked: --yes"
            raise click.ClickException(message) from error
        if typed != name:
            raise click.ClickException("This is not its name. Nothing was removed.")

    def _show(self, plan: str) -> None:
        """Show the plan. A dry run ends here, and the plan is its result."""
        if not self.dry_run:
            click.echo(plan, err=True)
            return
        context = click.get_current_context()
        as_json = context.params.get("output") == "json"
        click.echo(json.dumps({"plan": plan.strip()}) if as_json else plan)
        click.echo("This was a dry run. Nothing was changed.", err=True)
        context.exit()


def ask_first(command: Callable[..., None]) -> Callable[..., None]:
    """Add `--yes` and `--dry-run`, and hand them to the command as its `confirmation`."""

    @click.option("--dry-run", is_flag=True, help="Only show the plan.")
    @click.option("--yes", is_flag=True, help="Do not ask.")
    @functools.wraps(command)
    def with_confirmation(*, yes: bool, dry_run: bool, **others: Any) -> None:
        command(confirmation=Confirmation(yes, dry_run), **others)

    return with_confirmation
