"""The command `regrow restore`. It never talks to Kubernetes."""

from __future__ import annotations

import sys
import time
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, cast

import click

from regrow.asking import Confirmation, ask_first
from regrow.basics.advice import follow_up
from regrow.commands.options import of_a_cluster, with_snapshot_time
from regrow.errors import IN_TROUBLE, NotReadError
from regrow.installation import Installation, Target

if TYPE_CHECKING:
    from functions.admin.answers.actions import ActionAnswer
    from functions.admin.answers.etcd import (
        RefusalReport,
        RestoreAnswer,
        RestorePreview,
        RestoreProgress,
        RestoreReport,
    )

_GOING_BACK = "The next steps are in 'Go back after a bad change': regrow runbook etcd"
_READ_EVERY_S = 1.0
_UNANSWERED_AFTER = timedelta(minutes=3)
"""A request is valid for two minutes, and a pass that has accepted it may still be running."""


@click.command()
@with_snapshot_time
@click.option("--stop", is_flag=True, help="End the open restore, and undo it if that is safe.")
@click.option(
    "--rehearse", is_flag=True, help="Prove that a restore would work, while the cluster runs."
)
@ask_first
@of_a_cluster
def restore(
    target: Target, confirmation: Confirmation, at: dict[str, str], *, stop: bool, rehearse: bool
) -> None:
    """Bring etcd back after it has lost its quorum.

    Shows the evidence, the remedy and what will be lost, and asks. Regrow goes ahead only if the
    remedy has not become worse by then. If a restore is under way, the command follows it. You may
    interrupt it at any time after the question, because Regrow goes on by itself.

    It needs no kubeconfig. `regrow etcd` says in advance whether a restore would be possible.

    --at needs a cluster in which no control plane has data. With --dry-run, it verifies that
    snapshot, also while the cluster runs. `regrow runbook etcd` has the steps for going back.

    --rehearse lets one control plane restore the newest snapshot in a scratch folder. It changes
    nothing in the cluster, so it does not ask.

    Exit status: 0 restored, rehearsed, stopped or nothing to restore, 1 refused or failed, 3 not
    read.
    """
    from regrow.texts import restore_text
    from regrow.texts.output import show

    if stop and at:
        raise click.UsageError("--stop and --at do not go together.")
    if rehearse and (stop or at):
        raise click.UsageError("--rehearse goes with neither --stop nor --at.")
    if rehearse:
        from regrow.operations import rehearsal

        rehearsal.rehearse(target.installation(), target.output, dry_run=confirmation.dry_run)
        return
    if stop:
        _stop(target, confirmation)
        return
    installation = target.installation()
    preview = _preview(installation, at)
    if at and _ends_with_choice(preview, target, dry_run=confirmation.dry_run):
        return
    if preview["refused"]:
        _show_refusal(preview["refused"], preview, target.output)
        return
    remedy, opened = preview["remedy"], preview["restore"]
    if confirmation.dry_run:
        text = restore_text.plan(remedy, preview) if remedy else restore_text.readiness(preview)
        show(preview, text, target.output)
        click.echo("This was a dry run. Nothing was changed.", err=True)
        return
    if remedy:
        confirmation.about(target.account).ask(restore_text.plan(remedy, preview))
        # A snapshot that is listed meanwhile must not replace the one that was shown.
        at = at and {"at": preview["chosen"]["at"]}
        request: ActionAnswer = installation.act(
            {"do": "restore", "accept": preview["accept"], **at}
        )
        click.echo("Regrow has your request.", err=True)
        after, since = request["after"], request["at"]
    else:
        click.echo("A restore is under way.", err=True)
        after, since = opened["number"] - 1 if opened else 0, preview["at"]
    try:
        closed = _follow(installation, after, datetime.fromisoformat(since))
    except KeyboardInterrupt:
        click.echo(f"\nRegrow goes on. To see the rest: {follow_up('regrow', 'restore')}", err=True)
        raise
    show(closed, restore_text.report(closed), target.output)
    if closed["stage"] != "done":
        sys.exit(IN_TROUBLE)
    whole = follow_up("regrow", "status", "--wait")
    click.echo(f"To wait until the cluster is complete: {whole}", err=True)


def _stop(target: Target, confirmation: Confirmation) -> None:
    from regrow.texts import restore_text
    from regrow.texts.output import show

    installation = target.installation()
    answer: RestoreAnswer = installation.read({"do": "restore", "stop": True, "dry_run": True})
    if answer["restore"] and not confirmation.dry_run:
        confirmation.about(target.account).ask(restore_text.stop_plan(answer["restore"]))
        answer = installation.act({"do": "restore", "stop": True})
    if not (opened := answer["restore"]):
        show(answer, "No restore is open.", target.output)
    elif confirmation.dry_run:
        show(answer, restore_text.stop_plan(opened), target.output)
        click.echo("This was a dry run. Nothing was changed.", err=True)
    else:
        closed = _follow(installation, opened["number"] - 1, datetime.fromisoformat(answer["at"]))
        show({**answer, "restore": closed}, restore_text.report(closed), target.output)


def _ends_with_choice(preview: RestorePreview, target: Target, *, dry_run: bool) -> bool:
    """Verify the chosen snapshot in a dry run. Return True if there is nothing more to show."""
    from regrow.cluster.backup.snapshot_check import why_unusable
    from regrow.texts import restore_text
    from regrow.texts.output import show
    from regrow.texts.readiness_text import remedies

    refused = preview["refused"]
    if not refused and not preview["remedy"]:
        follow = follow_up("regrow", "restore")
        raise click.ClickException(
            f"A restore is under way, so --at is too late. To follow it: {follow}"
        )
    runs = refused is not None and refused["obstacle"] == "has-quorum"
    if runs and not dry_run:
        raise click.ClickException(f"The control planes still have etcd's data. {_GOING_BACK}")
    if not dry_run or not preview["readiness"]:
        return False
    chosen = preview["chosen"]
    click.echo(f"Verifying {chosen['key']} …", err=True)
    obstacles = "; ".join(preview["readiness"]["against_snapshot"])
    if reason := obstacles or why_unusable(chosen, preview["cluster"], target.account):
        lines = [f"Regrow could not restore {chosen['key']}: {reason}."]
        raise click.ClickException(
            "\n".join([*lines, *remedies(preview["readiness"]["obstacles"])])
        )
    for unread in preview["readiness"]["unread"]:
        click.echo(f"Warning: not checked: {unread}", err=True)
    if runs:
        show(preview, f"{restore_text.verified(preview)}\n{_GOING_BACK}", target.output)
    else:
        click.echo(restore_text.verified(preview), err=True)
    return runs


def _preview(installation: Installation, at: dict[str, str]) -> RestorePreview:
    click.echo(f"Asking the control planes of {installation.cluster} …", err=True)
    return cast("RestorePreview", installation.read({"do": "restore", "dry_run": True, **at}))


def _show_refusal(refused: RefusalReport, preview: RestorePreview, output: str) -> None:
    """Return only if etcd has a quorum, which is no failure."""
    from regrow.texts import restore_text
    from regrow.texts.output import show

    if refused["obstacle"] == "has-quorum":
        show(preview, restore_text.nothing_to_restore(preview), output)
        return
    found = preview["evidence"] if refused["obstacle"] != "not-created-by-regrow" else None
    if found or output == "json":
        show(preview, restore_text.evidence(found, preview) if found else "", output)
    kind = NotReadError if refused["obstacle"] == "unknown" else click.ClickException
    raise kind("\n".join([restore_text.refusal(refused), *restore_text.risks(preview)]))


def _follow(installation: Installation, after: int, since: datetime) -> RestoreReport:
    """Show the steps of the first restore with a number above `after`, and return its end."""
    from regrow.operations.following import read_patiently
    from regrow.texts import restore_text

    shown: set[str] = set()
    while True:
        answer: RestoreProgress = read_patiently(installation, {"do": "restore-progress"})
        latest = answer["restore"]
        if latest and latest["number"] > after:
            steps = latest["steps"] if latest["open"] else latest["steps"][:-1]
            lines = [restore_text.step(step) for step in steps]
            if latest["open"] and latest["waits_for"]:
                lines.append(f"          waiting: {latest['waits_for']}")
            for line in lines:
                if line not in shown:
                    click.echo(line, err=True)
            shown.update(lines)
            if not latest["open"]:
                return latest
        elif datetime.fromisoformat(answer["at"]) - since > _UNANSWERED_AFTER:
            raise click.ClickException(
                "Regrow has not begun the restore, and your request has expired. The quorum may be "
                f"back, or a call fails. To see the evidence: {follow_up('regrow', 'restore')}"
            )
        time.sleep(_READ_EVERY_S)
