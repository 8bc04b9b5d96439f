"""Checks that a command shows before it changes anything."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import click

from functions.domain.objects.printable import printable_lines
from regrow.errors import UserMustActError


@dataclass(frozen=True)
class Check:
    """A result that a command shows before it changes anything. A `fail` ends the command.

    `result` is ok, note or fail. `text` says what was found. `fix` says what the user can do, and
    may have several lines.
    """

    result: str
    text: str
    fix: str = ""


def require_checks(subject: str, results: Iterable[Check]) -> None:
    """Show the result of each check, and raise an error if one failed."""
    click.echo(f"Checking {subject}\n", err=True)
    results = list(results)
    for check in results:
        fix = "".join(f"\n        {line}" for line in check.fix.splitlines())
        click.echo(printable_lines(f"  {check.result:<4}  {check.text}{fix}"), err=True)
    if any(check.result == "fail" for check in results):
        raise UserMustActError("Nothing was changed. Run the command again after the fix.")
