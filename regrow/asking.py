"""Show the plan of a command that changes something, and ask before it acts."""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import click

from functions.domain.objects.printable import printable_lines
from regrow.basics.changes import Change, Plan
from regrow.basics.progress import Progress, Say
from regrow.errors import deployment_errors
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.texts.json_output import DryRun


@dataclass(frozen=True)
class Confirmation:
    """The options `--yes` and `--dry-run`. Each method returns only if the command may act.

    With `--dry-run`, each method prints the plan to stdout and ends the command with exit code 0.
    Otherwise the plan and the question go to stderr.
    """

    yes: bool
    dry_run: bool
    account: Account | None = None
    place: Mapping[str, str] = field(default_factory=dict)

    def about(self, account: Account, place: Mapping[str, str] | None = None) -> Confirmation:
        """Begin each plan with the rows of `place`, the account and the region."""
        return replace(self, account=account, place=place or {})

    @property
    def asks_at_terminal(self) -> bool:
        """Whether the input is a terminal and the user has not given `--yes`."""
        return not self.yes and sys.stdin.isatty()

    def ask(self, plan: str, question: str = "Go on?") -> None:
        """Show the plan and ask. A script needs `--yes`.

        Raises ClickException if the user declines, or if the input ends without an answer.
        """
        self.show(plan)
        self._confirm(question)

    def approve(self, plan: Plan, question: str = "Go on?", *, scripts_go_on: bool = False) -> None:
        """Show a computed plan, and ask unless there is nothing to change.

        With `scripts_go_on`, only a user at a terminal is asked.
        """
        self.show(plan.text(), changes=plan.to_data())
        if not plan.is_empty and (self.asks_at_terminal or not scripts_go_on):
            self._confirm(question)

    def _confirm(self, question: str) -> None:
        if self.yes:
            return
        try:
            click.confirm(question, abort=True, err=True)
        except click.Abort as error:
            message = "Nothing was changed. To skip the question: --yes"
            raise click.ClickException(message) from error

    def ask_at_terminal(self, plan: str) -> None:
        """Like `ask`, but let a script continue without `--yes`.

        A script that failed to pause Regrow might still reboot its machines.
        """
        if self.dry_run or self.asks_at_terminal:
            self.ask(plan)

    def ask_for_name(self, name: str, what: str, notes: Sequence[str] = ()) -> None:
        """Ask the user to confirm a removal by typing `name`.

        `what` completes the sentence "This removes …". Raises ClickException if the user types
        anything else.
        """
        self.show("\n".join([f"This removes {what}.", *notes]))
        if self.yes:
            return
        try:
            typed = click.prompt("Type its name to go on", err=True)
        except click.Abort as error:
            message = "Nothing was removed. To skip the question: --yes"
            raise click.ClickException(message) from error
        if typed != name:
            raise click.ClickException("This is not its name. Nothing was removed.")

    def show(self, plan: str, **fields: object) -> None:
        """Show the plan. A dry run ends here. Its result is the plan, in JSON with `fields`."""
        if self.account:
            aws = {"account": self.account.identify(), "region": self.account.region_name}
            rows = "".join(f"{name:<8} {value}\n" for name, value in {**self.place, **aws}.items())
            plan = "\n" + rows + "\n" + plan.removeprefix("\n")
        plan = printable_lines(plan)
        if not self.dry_run:
            click.echo(plan, err=True)
            return
        context = click.get_current_context()
        as_json = context.params.get("output") == "json"
        answer: DryRun = {"plan": plan.strip()}
        text = json.dumps({**answer, **fields}) if as_json else plan
        click.echo(text)
        click.echo("This was a dry run. Nothing was changed.", err=True)
        context.exit()


def carry_out(plan: Plan, progress: Progress | None = None) -> None:
    """Make the changes of an approved plan."""
    with deployment_errors("Run the command again. It continues where it stopped."):
        plan.carry_out((progress or Progress()).say)


def if_it_fails(changes: Iterable[Change], advice: str) -> list[Change]:
    """Return the same changes. If one fails, `advice` takes the place of the usual one."""

    def make(change: Change, say: Say) -> None:
        with deployment_errors(advice):
            change.make(say)

    return [replace(change, make=functools.partial(make, change)) for change in changes]


def ask_first(command: Callable[..., None]) -> Callable[..., None]:
    """Add `--yes` and `--dry-run`, and hand them to the command as its `confirmation`."""

    @click.option("--dry-run", is_flag=True, help="Only show the plan.")
    @click.option("--yes", is_flag=True, help="Do not ask.")
    @functools.wraps(command)
    def with_confirmation(*, yes: bool, dry_run: bool, **others: Any) -> None:
        command(confirmation=Confirmation(yes, dry_run), **others)

    return with_confirmation
