"""The command `regrow deploy`."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from functions.domain.objects.printable import command_line
from regrow import PROJECT
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    account_rules,
    allow_downgrade,
    backup_options,
    in_an_account,
    with_build_dir,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account


@click.command()
@click.argument("name", required=False)
@click.option("-c", "--cluster", help="The cluster's name, in place of NAME.")
@click.option("--subnet-ids", help="Where the functions run, with access to the Kubernetes API.")
@click.option("--security-group-ids", help="Belongs to --subnet-ids. Commas separate ids.")
@click.option("--alarm-email", help="The email address that gets alerts.")
@click.option(
    "--slack",
    metavar="URL|WORKSPACE/CHANNEL",
    help="The Slack channel for alerts: the URL of its incoming webhook, or its ids.",
)
@click.option("--webhook", help="The https URL that gets alerts as JSON.")
@click.option(
    "--kms-key",
    metavar="create|none|ARN",
    help="The KMS key for Regrow's secrets. Default: the present key, or else a new one.",
)
@click.option(
    "--setting",
    multiple=True,
    metavar="NAME=VALUE",
    help="A setting. All others return to their defaults. `regrow settings` changes only one.",
)
@click.option(
    "--limits",
    type=click.Path(path_type=Path),
    help="A JSON file with all alarm thresholds that differ from their defaults.",
)
@click.option(
    "--project-dir",
    type=click.Path(path_type=Path),
    help="Where app.py and functions/ are. Default: this version of Regrow.",
)
@with_build_dir
@with_output
@click.option("--remove", is_flag=True, help="Delete the functions, queues, table and roles.")
@click.option(
    "--stage-only",
    is_flag=True,
    help="Change nothing in AWS. Only prepare this checkout for `chalice deploy` and `invoke`.",
)
@backup_options
@account_rules
@allow_downgrade
@ask_first
@in_an_account
def deploy(
    account: Account,
    confirmation: Confirmation,
    *,
    name: str | None,
    cluster: str | None,
    project_dir: Path | None,
    build_dir: Path | None,
    output: str,
    remove: bool,
    stage_only: bool,
    allow_downgrade: bool,
    boundary: str | None,
    role_path: str | None,
    tags: tuple[str, ...],
    kms_key: str | None,
    back_up_authorities: bool | None,
    snapshot_readers: str | None,
    **options: Any,
) -> None:
    """Install this version of the functions for the cluster NAME, or remove them.

    Without options, the network, the alert receivers, the settings and the alarm thresholds stay
    as they are. An option replaces all deployed values of its kind. The plan names each of them.
    """
    from regrow.aws.account_rules import AccountRules
    from regrow.deploy import deploying as functions
    from regrow.deploy.backups import BackupChoices
    from regrow.deploy.packaging.build_folder import project_of
    from regrow.deploy.previous import read_previous

    if bool(name) == bool(cluster):
        raise click.UsageError("Name the cluster once, as NAME or with --cluster.")
    cluster = str(name or cluster)
    confirmation = confirmation.about(account)
    source = (project_dir or PROJECT).resolve()
    with deployment_errors():
        project_of(cluster, build_dir, source)
        if stage_only:
            _refuse_other_options()
            _prepare_stage(account, confirmation, cluster, source)
            return
        arguments = functions.arguments_of(**options)
        arguments["rules"] = AccountRules.of_options(boundary, role_path, tags)
        arguments["backups"] = BackupChoices.of_options(back_up_authorities, snapshot_readers)
        arguments["kms_key"] = kms_key
        session = account.regional_session()
        arguments |= {"session": session, "source": source, "build": build_dir}
        if remove:
            previous = read_previous(cluster, session)
            previous.refuse_installed()
            what = f"Regrow's functions, queues and table for {cluster} in {account.region_name}"
            missing = "No such functions exist here. Check the account and the region."
            confirmation.ask_for_name(cluster, what, [] if previous.functions else [missing])
            functions.remove(cluster, session=session, source=source, build=build_dir)
            return
        approve = partial(confirmation.approve, scripts_go_on=True)
        deployment = functions.deploy(
            cluster, approve=approve, allow_downgrade=allow_downgrade, **arguments
        )
    click.echo(deployment.to_json() if output == "json" else functions.table(deployment))


def _refuse_other_options() -> None:
    running = click.get_current_context()
    allowed = (
        "name",
        "cluster",
        "project_dir",
        "stage_only",
        "region",
        "profile",
        "yes",
        "dry_run",
    )
    for option in running.command.params:
        is_typed = running.get_parameter_source(str(option.name)) is ParameterSource.COMMANDLINE
        if is_typed and option.name not in allowed:
            raise click.UsageError(f"--stage-only does not go with {option.opts[-1]}.")


def _prepare_stage(
    account: Account, confirmation: Confirmation, cluster: str, checkout: Path
) -> None:
    from regrow.deploy.chalice_stage import prepare_stage

    session = account.regional_session()
    if confirmation.dry_run:
        confirmation.show(f"This writes the stage {cluster} into {checkout / '.chalice'}.")
    prepare_stage(cluster, session, checkout)
    # chalice has no option for the region.
    place = [f"AWS_PROFILE={account.profile}"] if account.profile else []
    place += [f"AWS_DEFAULT_REGION={account.region}"] if account.region else []
    chalice = (*(["env", *place] if place else []), "chalice")
    click.echo(
        f"The stage {cluster} is ready. Nothing in AWS has changed. In {checkout}, you can run:\n"
        f"  {command_line(*chalice, 'deploy', '--stage', cluster)}\n"
        f"  {command_line(*chalice, 'invoke', '--stage', cluster, '-n', 'read')}"
        " < events/report.json"
    )
