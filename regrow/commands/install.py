"""The command `regrow install`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    account_rules,
    allow_downgrade,
    backup_options,
    of_a_cluster,
    with_context,
)
from regrow.installation import Target

_FIELD_OF_OPTION = {
    "address": "api",
    "subnet_ids": "network.subnets",
    "security_group_ids": "network.security_groups",
    "alarm_email": "tell.email",
    **{name: f"tell.{name}" for name in ("slack", "webhook", "pager")},
    "boundary": "account.permissions_boundary",
    **{name: f"account.{name}" for name in ("role_path", "tags")},
}


@click.command()
@click.argument(
    "file", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path)
)
@click.option("--api", "address", help="HOST:PORT at which functions reach the Kubernetes API.")
@click.option(
    "--subnet-ids",
    help="Where the functions run. Default: where the machines are. `none`: outside of a VPC.",
)
@click.option("--security-group-ids", help="Belongs to --subnet-ids.")
@click.option("--alarm-email", help="The email address that gets alerts. Default: none.")
@click.option(
    "--slack",
    metavar="URL|WORKSPACE/CHANNEL",
    help="The Slack channel for alerts: the URL of its incoming webhook, or its ids.",
)
@click.option("--webhook", metavar="URL", help="The https URL that gets alerts as JSON.")
@click.option(
    "--pager",
    metavar="URL|none",
    help="The URL of a pager's CloudWatch integration, such as PagerDuty's. It gets urgent alerts.",
)
@click.option(
    "--kms-key",
    metavar="create|none|ARN",
    help="The KMS key for Regrow's secrets: a new one, AWS's default key, or one of yours. "
    "Default: the present key, or else a new one.",
)
@click.option(
    "--write",
    "folder",
    metavar="DIR",
    type=click.Path(file_okay=False, path_type=Path),
    help="Write templates and manifests for your own tools, and install nothing.",
)
@click.option("--renew", is_flag=True, help="Only give the functions new tokens.")
@backup_options
@account_rules
@allow_downgrade
@ask_first
@of_a_cluster
@with_context
def install(
    target: Target,
    confirmation: Confirmation,
    *,
    file: Path | None,
    folder: Path | None,
    renew: bool,
    **chosen: Any,
) -> None:
    """Install Regrow on the cluster of your kubeconfig, or update it.

    With FILE, one plan brings the installation to all that the file says: each group's stage, the
    settings and the receivers. `regrow init --from-cluster` writes such a file.

    Without FILE, Regrow at first only reads and reports. It cannot change your cluster or your
    machines. `regrow heal` lets it act on groups. `regrow uninstall` removes Regrow again.

    Such an update keeps the mode, the settings, the thresholds, the network, the alert receivers,
    the KMS key, the boundary and the tags.
    """
    if file:
        if renew:
            raise click.UsageError("--renew needs no FILE.")
        _from_file(target, file, folder, confirmation, **chosen)
        return
    from regrow.existing import installing

    options = installing.Options(**chosen)
    if renew:
        installing.renew(target, options, confirmation)
    elif folder:
        installing.write(target, options, folder, confirmation)
    else:
        installing.install(target, options, confirmation)


def _from_file(
    target: Target,
    file: Path,
    folder: Path | None,
    confirmation: Confirmation,
    *,
    allow_downgrade: bool,
    **options: object,
) -> None:
    from regrow.cluster.file.existing_spec import read_existing
    from regrow.existing import from_file

    for name, value in options.items():
        if value not in (None, ()):
            field = _FIELD_OF_OPTION.get(name, name)
            raise click.UsageError(f"With FILE, write {field} there instead of the option.")
    spec = read_existing(file)
    if folder:
        from_file.write(target, spec, folder, confirmation, allow_downgrade=allow_downgrade)
    else:
        from_file.install(target, spec, confirmation, allow_downgrade=allow_downgrade)
