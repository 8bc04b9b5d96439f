"""The command `regrow renew`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from regrow.asking import Confirmation, ask_first
from regrow.basics.advice import follow_up
from regrow.commands.options import of_a_cluster
from regrow.installation import Target

if TYPE_CHECKING:
    from functions.admin.answers.renewals import RenewAnswer


@click.command()
@click.argument("group", required=False)
@click.option("--stop", is_flag=True, help="End the renewal. Drains that have begun finish.")
@click.option("--wait", is_flag=True, help="Show the progress until the end.")
@ask_first
@of_a_cluster
def renew(
    target: Target, group: str | None, confirmation: Confirmation, *, stop: bool, wait: bool
) -> None:
    """Replace the outdated machines of a group, or of all groups.

    A machine is outdated if its group would now launch another launch template version or image,
    or if it is older than the group's tag regrow:max-age.

    Shows the machines, asks, and begins at once, also outside a window. Regrow goes on without
    this terminal, and stops at the first failure. `regrow status` shows what it waits for.

    Exit status: 0 begun or nothing outdated, 1 refused, 3 not read. With --wait: 0 finished,
    1 failed, stopped, or outdated machines must stay.
    """
    from regrow.operations.renewal import follow_renewals, follow_stop, renewal_request
    from regrow.texts import renewal_text
    from regrow.texts.output import show

    installation = target.installation()
    if not stop:
        installation.refuse_unfinished_upgrade()
    request = renewal_request([group] if group else [], stop=stop)
    preview: RenewAnswer = installation.read(request | {"dry_run": True})
    if not preview["groups"]:
        show(preview, renewal_text.result(preview), target.output)
        return
    if stop:
        plan = renewal_text.stop_plan(preview)
        confirmation.ask_at_terminal(f"Cluster {installation.cluster}: {plan}")
    elif confirmation.dry_run:
        confirmation.show(renewal_text.plan(preview), **preview)
    else:
        confirmation.ask(f"Cluster {installation.cluster}\n\n{renewal_text.plan(preview)}")
    # Only the groups that the user has seen.
    groups = [one["group"] for one in preview["groups"]]
    answer: RenewAnswer = installation.act(renewal_request(groups, stop=stop))
    if "skipped" in preview:
        answer["skipped"] = preview["skipped"]
    see_more = f"To see what Regrow waits for: {follow_up('regrow', 'status')}"
    if wait:
        try:
            answer["renewals"] = (follow_stop if stop else follow_renewals)(installation, answer)
        except KeyboardInterrupt:
            click.echo(f"\nRegrow goes on. {see_more}", err=True)
            raise
    show(answer, renewal_text.result(answer), target.output)
    if not wait and not stop:
        click.echo(see_more, err=True)
