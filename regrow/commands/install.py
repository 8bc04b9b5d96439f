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


@click.command()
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
    target: Target, confirmation: Confirmation, *, folder: Path | None, renew: bool, **chosen: Any
) -> None:
    """Install Regrow on the cluster of your kubeconfig, or update it.

    At first, Regrow only reads and reports. It cannot change your cluster or your machines.
    `regrow heal` lets it act on one group. `regrow uninstall` removes Regrow again.

    An update keeps the mode, the settings, the thresholds, the network, the alert receivers, the
    KMS key, the boundary and the tags.
    """
    from regrow.existing import installing

    options = installing.Options(**chosen)
    if renew:
        installing.renew(target, options, confirmation)
    elif folder:
        installing.write(target, options, folder, confirmation)
    else:
        installing.install(target, options, confirmation)
