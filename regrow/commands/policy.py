"""The commands that print the IAM policies for installing Regrow."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from functions.domain.objects.printable import quoted
from regrow.basics.advice import follow_up
from regrow.commands.options import in_an_account, with_output
from regrow.errors import deployment_errors
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.policies.documents import Place, Policy
    from regrow.texts.json_output import Policies

_NO_BOUNDARY = (
    "Warning: without a permissions boundary, these policies amount to administrator access. Their "
    "holder can give one of Regrow's roles any permission, and then use that role. To prevent "
    "that, {remedy}."
)


def _matching(pattern: str, meaning: str) -> Callable[..., str | None]:
    """Return a callback that refuses other values, because a wildcard would widen a policy."""

    def check(_: click.Context, __: click.Parameter, value: str | None) -> str | None:
        if value is not None and not re.fullmatch(pattern, value):
            raise click.BadParameter(f"{quoted(value)} is not {meaning}.")
        return value

    return check


def _shared_options(command: Callable[..., None]) -> Callable[..., None]:
    options = (
        click.option(
            "--account",
            "account_id",
            metavar="ID",
            callback=_matching("[0-9]{12}", "an account id of 12 digits"),
            help="The account in the policies' ARNs. Default: *",
        ),
        click.option(
            "--write",
            "folder",
            metavar="DIR",
            type=click.Path(file_okay=False, path_type=Path),
            help="Write each policy to a file, and print the commands that create them.",
        ),
        with_output,
    )
    command = in_an_account(command)
    for option in reversed(options):
        command = option(command)
    return command


@click.group()
def policy() -> None:
    """Print the IAM policies with which you can install Regrow or create a cluster.

    This needs no credentials. Without a region, the policies apply in all regions.
    """


@policy.command()
@click.option("-c", "--cluster", envvar="REGROW_CLUSTER", required=True, help="The cluster's name.")
@click.option(
    "--permissions-boundary",
    "boundary",
    metavar="ARN",
    help="Allow only roles with this boundary. Give `regrow install` the same option.",
)
@click.option("--role-path", metavar="/PATH/", help="The path of Regrow's roles. Default: /")
@click.option(
    "--eks",
    metavar="NAME",
    callback=_matching("[0-9A-Za-z][0-9A-Za-z_-]{0,99}", "the name of an EKS cluster"),
    help="Also allow access entries in this EKS cluster.",
)
@_shared_options
def install(
    account: Account,
    *,
    cluster: str,
    boundary: str | None,
    role_path: str | None,
    eks: str | None,
    account_id: str | None,
    **shown: Any,
) -> None:
    """Print the policies for `install`, `heal`, `observe` and `uninstall`."""
    from regrow.aws.account_rules import AccountRules
    from regrow.aws.template_files import REMEDIATOR, parameters, wrong_with
    from regrow.policies.documents import for_install

    if wrong := wrong_with(cluster, parameters(REMEDIATOR)["ClusterName"]):
        raise click.UsageError(f"The cluster's name is {quoted(cluster)}; it must be {wrong}.")
    with deployment_errors():
        rules = AccountRules.of_options(boundary, role_path, ())
    policies = for_install(cluster, _place(account, account_id), rules, eks)
    _show(policies, None if rules.boundary else "add --permissions-boundary ARN", **shown)


@policy.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--from-backup", is_flag=True, help="Also allow `create --from-backup`, which reads snapshots."
)
@_shared_options
def create(
    account: Account, *, file: Path, account_id: str | None, from_backup: bool, **shown: Any
) -> None:
    """Print the policies for `create` and `destroy` of the cluster that FILE describes."""
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.policies.documents import for_create

    with deployment_errors():
        spec = read_cluster_file(file, account.regional_session)
    remedy = None if spec.rules.boundary else "set permissions_boundary in the file's [account]"
    _show(for_create(spec, _place(account, account_id), from_backup=from_backup), remedy, **shown)


def _place(account: Account, account_id: str | None) -> Place:
    from regrow.policies.documents import Place

    if account.region and not re.fullmatch("[a-z]+(-[a-z]+)+-[0-9]+", account.region):
        raise click.UsageError(f"{quoted(account.region)} is not a region, such as eu-west-1.")
    return Place(account_id or "*", account.region or "*")


def _show(policies: Sequence[Policy], remedy: str | None, folder: Path | None, output: str) -> None:
    """Print or write the policies. `remedy` says how to name a boundary, if they have none."""
    commands = _write(policies, folder) if folder else []
    if output == "json":
        shown: Policies = {
            "policies": [{"name": one.name, "document": one.document} for one in policies],
            "has_boundary": remedy is None,
        }
        click.echo(json.dumps(shown, indent=2))
    elif folder:
        click.echo("\n".join(commands))
    else:
        for one in policies:
            click.echo(f"{one.name}:", err=True)
            click.echo(json.dumps(one.document, indent=2))
        click.echo(f"You need all {len(policies)} policies. --write DIR makes files.", err=True)
    if remedy:
        click.echo(_NO_BOUNDARY.format(remedy=remedy), err=True)


def _write(policies: Sequence[Policy], folder: Path) -> list[str]:
    """Write one file for each policy, and return the commands that create the policies."""
    commands = []
    for one in policies:
        file = folder / f"{one.name}.json"
        try:
            folder.mkdir(parents=True, exist_ok=True)
            file.write_text(json.dumps(one.document, indent=2) + "\n")
        except OSError as error:
            raise click.BadParameter(str(error), param_hint="--write") from error
        options = ("--policy-name", one.name, "--policy-document", f"file://{file}")
        commands.append(follow_up("aws", "iam", "create-policy", *options))
    return commands
