"""The command `regrow trial`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from functions.domain.objects.printable import quoted
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    account_rules,
    completing,
    in_an_account,
    with_its_folder,
    with_output,
)
from regrow.installation import Account


def _scenes() -> list[str]:
    from regrow.trial.scripts import SCRIPTS

    return [one.name for one in SCRIPTS]


@click.command()
@click.option(
    "--only",
    multiple=True,
    metavar="SCENE",
    shell_complete=completing(_scenes),
    help="Run only this scene. You can repeat the option. --dry-run lists all scenes.",
)
@click.option(
    "--system",
    default="ubuntu-24.04",
    show_default=True,
    help="The machines' system: ubuntu-24.04, ubuntu-22.04, amazon-linux-2023 or an image's id.",
)
@click.option(
    "--instance-type",
    metavar="TYPE",
    help="Of all machines, with 2 vCPUs. Default: t3.medium, or an eligible type on the Free plan.",
)
@click.option(
    "--html",
    type=click.Path(dir_okay=False, writable=True, path_type=Path),
    callback=with_its_folder,
    help="The file of the report. Default: regrow-trial-….html in this folder.",
)
@click.option("--remove", is_flag=True, help="Only remove what earlier trials have left.")
@with_output
@account_rules
@ask_first
@in_an_account
def trial(
    account: Account,
    confirmation: Confirmation,
    *,
    only: tuple[str, ...],
    system: str,
    instance_type: str | None,
    html: Path | None,
    remove: bool,
    output: str,
    boundary: str | None,
    role_path: str | None,
    tags: tuple[str, ...],
) -> None:
    """Make a throw-away cluster, break it, write a report, and remove everything.

    It shows its cost and its deadline, and asks. It touches nothing that it has not made. After the
    deadline, a function in your account removes the trial, also without this computer.

    Exit status: 0 every scene that was tried has passed, 1 one has failed or something is left,
    3 the trial could not be finished.
    """
    from regrow.aws.account_rules import AccountRules
    from regrow.cluster.file.builder import read_builder
    from regrow.trial.running import remove_trials, run_trial

    if remove:
        if only or html:
            raise click.UsageError("--remove goes with neither --only nor --html.")
        sys.exit(remove_trials(account, confirmation, output))
    known = _scenes()
    if unknown := [one for one in only if one not in known]:
        problem = f"{quoted(unknown[0])} is not one of {', '.join(known)}."
        raise click.BadParameter(problem, param_hint="--only")
    read_builder({"system": system}, "--")
    rules = AccountRules.of_options(boundary, role_path, tags)
    sys.exit(
        run_trial(
            account,
            confirmation,
            rules,
            only=only,
            system=system,
            instance_type=instance_type,
            html=html,
            output=output,
        )
    )
