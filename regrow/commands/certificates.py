"""The command `regrow certificates`."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from regrow.asking import Confirmation, ask_first
from regrow.basics.advice import follow_up
from regrow.commands.options import of_a_cluster
from regrow.errors import IN_TROUBLE, NotReadError, deployment_errors
from regrow.installation import Installation, Target

if TYPE_CHECKING:
    from functions.admin.answers.overview import OverviewReport
    from regrow.texts.json_output import RecoveryAnswer


@click.command()
@click.option("--recover", is_flag=True, help="Bring back a cluster after they have expired.")
@click.option(
    "--replace-workers", is_flag=True, help="With --recover: also replace expired workers."
)
@ask_first
@of_a_cluster
def certificates(
    target: Target, confirmation: Confirmation, *, recover: bool, replace_workers: bool
) -> None:
    """Show when the certificates of the control planes expire, and who renews them.

    --recover issues new ones through Systems Manager, and restarts the static pods. It needs no
    kubeconfig and no quorum, also works during a pause, and leaves etcd's data as it is.

    Exit status: 0 done, 1 expired or not recovered, 3 not read.
    """
    from regrow.texts import certificates_text
    from regrow.texts.output import show

    if replace_workers and not recover:
        raise click.UsageError("--replace-workers needs --recover.")
    installation = target.installation()
    if recover:
        _recover(installation, target, confirmation, replace_workers=replace_workers)
        return
    overview: OverviewReport = installation.read({"do": "explain"})
    upkeep = overview["upkeep"]
    if not upkeep or not upkeep["expires"]:
        raise NotReadError(
            "Regrow has read no certificates here. It reads them in clusters from `regrow create`, "
            "and after `regrow protect`. To ask the machines whether any has expired: "
            + follow_up("regrow", "certificates", "--recover", "--dry-run")
        )
    show(upkeep, certificates_text.listing(upkeep, overview), target.output)
    sys.exit(IN_TROUBLE if certificates_text.has_expired(upkeep, overview) else 0)


def _recover(
    installation: Installation, target: Target, confirmation: Confirmation, *, replace_workers: bool
) -> None:
    from regrow.basics.progress import Progress
    from regrow.operations.certificate_recovery import Recovery
    from regrow.texts import certificates_text
    from regrow.texts.output import show

    account, cluster = installation.account, installation.cluster
    recovery = Recovery(cluster, account.client("ec2"), account.client("ssm"), Progress().say)
    with deployment_errors():
        found = recovery.find(datetime.now(UTC))
    answer: RecoveryAnswer = {
        "cluster": cluster,
        "renewed": found.to_renew,
        "expired_workers": list(found.workers),
        "unreached": dict(found.unreached),
        "replaced_workers": [],
    }
    confirmation.about(account).ask(certificates_text.plan(answer, replaces=replace_workers))
    with deployment_errors("Remove the cause, and run the command again."):
        recovery.carry_out(found)
    replaced = _replace(found.workers, installation) if replace_workers else []
    answer["replaced_workers"] = replaced
    show(answer, certificates_text.result(answer), target.output)
    sys.exit(IN_TROUBLE if replace_workers and len(replaced) < len(found.workers) else 0)


def _replace(workers: Iterable[str], installation: Installation) -> list[str]:
    replaced = []
    for worker in workers:
        try:
            installation.act({"do": "replace", "machine": worker})
        except click.ClickException as error:
            click.echo(f"{worker} is not replaced: {error.message}", err=True)
        else:
            replaced.append(worker)
    return replaced
