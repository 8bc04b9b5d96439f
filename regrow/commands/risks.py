"""The command `regrow risks`. Libraries that take long to import are imported in it."""

from __future__ import annotations

import gc
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import printable, quoted
from regrow.basics.progress import Progress, Say
from regrow.commands.options import in_an_account, with_context, with_its_folder, with_output
from regrow.errors import IN_TROUBLE, NOT_READ
from regrow.installation import Account
from regrow.risks.answer import EFFECTS, RisksReport

if TYPE_CHECKING:
    from regrow.risks.facts import Facts

_BLOCKED = "blocked-drain"
_SAY_EVERY_S = 3.0


@click.command()
@click.option(
    "-n",
    "--namespace",
    "namespaces",
    multiple=True,
    help="Show only the workloads of this namespace. Repeat it for several.",
)
@click.option(
    "--lose",
    type=click.Choice(["nodes", "zones"]),
    help="Judge only the loss of Nodes, or only that of zones.",
)
@click.option(
    "--fail-on",
    type=click.Choice([*EFFECTS, _BLOCKED]),
    metavar="EFFECT",
    multiple=True,
    help=f"Exit with status 1 at this effect or a worse one. Worst first: {', '.join(EFFECTS)}. "
    f"Repeat it with {_BLOCKED} to fail also if a drain would be blocked.",
)
@click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=with_its_folder,
    help="Also write a page with all rows to this file.",
)
@with_output
@with_context
@in_an_account
def risks(
    account: Account,
    namespaces: Sequence[str],
    lose: str | None,
    fail_on: Sequence[str],
    html: Path | None,
    output: str,
    context: str | None,
) -> None:
    """Show what the loss of each Node and of each zone would do to your workloads.

    It also shows what would block a drain, and whether etcd would keep its quorum. It reads the
    cluster of your kubeconfig, and needs no installation of Regrow. Nothing is changed.

    Exit status: 0 read, 1 --fail-on has found its effect, 3 not read. With --fail-on, the status is
    also 3 if only some facts could be read.
    """
    from regrow.kubeconfig.kubeconfig import find_context
    from regrow.kubeconfig.long_lists import connect_for_lists
    from regrow.risks.reading import read
    from regrow.risks.report import Question, report
    from regrow.risks.text import text
    from regrow.texts.output import show

    # What it reads stays until the end. Searching that for garbage would take a tenth of the time.
    gc.disable()
    click.get_current_context().call_on_close(gc.enable)
    found, say, now = find_context(context), _now_and_then(), datetime.now(UTC)
    facts = read(connect_for_lists(found), None if lose == "nodes" else account, found.cluster, say)
    _refuse_unknown(namespaces, facts)
    losses = frozenset([lose]) if lose else Question.lose
    answer = report(
        facts, Question(found.cluster, found.name, now, frozenset(namespaces), losses), say
    )
    show(answer, "" if output == "json" else text(answer), output)
    if html:
        from regrow.risks.page import page

        try:
            html.write_text(page(answer), encoding="utf-8")
        except OSError as error:
            raise click.BadParameter(printable(str(error)), param_hint="--html") from error
        click.echo(f"The page is in {printable(str(html))}", err=True)
    sys.exit(_exit_status(answer, fail_on))


def _now_and_then() -> Say:
    """Return a function that shows progress, but only every few seconds."""
    progress, said_s = Progress(), 0.0

    def say(text: str) -> None:
        nonlocal said_s
        if progress.elapsed_s() - said_s >= _SAY_EVERY_S:
            said_s = progress.elapsed_s()
            progress.say(printable(text))

    return say


def _refuse_unknown(namespaces: Sequence[str], facts: Facts) -> None:
    """A mistyped namespace must not look like one without risks."""
    known = {pod.namespace for pod in facts.pods} | {one.namespace for one in facts.volumes or ()}
    for name in namespaces:
        if name not in known:
            raise click.BadParameter(f"No pod runs in {quoted(name)}.", param_hint="--namespace")


def _exit_status(answer: RisksReport, fail_on: Sequence[str]) -> int:
    mildest = max((rank for rank, one in enumerate(EFFECTS) if one in fail_on), default=-1)
    if any(EFFECTS.index(risk["effect"]) <= mildest for risk in answer["risks"]):
        return IN_TROUBLE
    if _BLOCKED in fail_on and answer["drain_blockers"]:
        return IN_TROUBLE
    return NOT_READ if fail_on and not answer["complete"] else 0
