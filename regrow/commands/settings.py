"""The command `regrow settings`. `regrow.settings` does the work."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import excerpt
from regrow.asking import Confirmation, ask_first, carry_out
from regrow.commands.options import of_a_cluster
from regrow.installation import Target

if TYPE_CHECKING:
    from regrow.texts.json_output import ChangedSetting


def _complete(context: click.Context, _: click.Parameter, typed: str) -> list[str]:
    from regrow.settings.listing import entries

    before = tuple(context.params.get("words") or ())
    if before not in ((), ("set",), ("unset",)):
        return []
    names = [*(() if before else ("set", "unset")), *(entry.name for _, entry in entries())]
    return [name for name in names if name.startswith(typed)]


@click.command()
@click.argument(
    "words", nargs=-1, metavar="[NAME | set NAME VALUE | unset NAME]", shell_complete=_complete
)
@click.option("--group", help="The Auto Scaling group whose tags you mean.")
@ask_first
@of_a_cluster
def settings(
    target: Target, words: tuple[str, ...], group: str | None, confirmation: Confirmation
) -> None:
    """Show settings, alarm thresholds and group tags, or change one of them.

    A change shows the old and the new value, and asks. All other values and the code stay.

    \b
      regrow settings
      regrow settings set REGROW_ALERT_LEVEL all
      regrow settings set DiskUsedPercent above 90 for 10 min
      regrow settings set regrow:repair-silent reboot=420 replace --group web
      regrow settings unset REGROW_ALERT_LEVEL
    """
    match words:
        case ():
            _show(target, None, group)
        case ("unset", name):
            _change(target, name, None, group, confirmation)
        case ("set", name, *rest):
            name, _, first = name.partition("=")
            value = " ".join([first, *rest]).strip()
            if not value:
                raise click.UsageError(f"Give a value, or write `unset {excerpt(name)}`.")
            _change(target, name, value, group, confirmation)
        case (name,) if name not in ("set", "unset"):
            _show(target, name, group)
        case _:
            raise click.UsageError("Write NAME, `set NAME VALUE` or `unset NAME`.")


def _show(target: Target, name: str | None, group: str | None) -> None:
    from regrow.deploy.previous import read_previous
    from regrow.settings import listing_text
    from regrow.settings.listing import read_groups, rows
    from regrow.texts.output import show

    previous = read_previous(target.installation().cluster, target.account.session)
    found = rows(previous, read_groups(previous, group), name)
    text = listing_text.one_setting(found) if name else listing_text.settings(found)
    show(list(map(asdict, found)), text, target.output)


def _change(
    target: Target, name: str, value: str | None, group: str | None, confirmation: Confirmation
) -> None:
    from regrow.deploy.previous import read_previous
    from regrow.settings.changing import plan_change

    previous = read_previous(target.installation().cluster, target.account.session)
    plan = plan_change(previous, target.account, name, value, group)
    confirmation.about(target.account, {"cluster": previous.cluster}).approve(plan)
    carry_out(plan)
    if target.output == "json":
        answer: ChangedSetting = {"changes": plan.to_data()}
        click.echo(json.dumps(answer, indent=2))
    elif not plan.is_empty:
        click.echo("The change is in effect.")
