"""The command `regrow protect`."""

from __future__ import annotations

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    backup_options,
    of_a_cluster,
    with_context,
)
from regrow.installation import Target


@click.command()
@backup_options
@click.option(
    "--rehearse/--no-rehearse",
    default=None,
    help="Also restore a snapshot each day, in a scratch folder of one control plane. Default: as "
    "before. Without a choice, healed control planes do so if the CAs are saved.",
)
@click.option("--undo", is_flag=True, help="Stop, and remove all of it but the backups.")
@ask_first
@of_a_cluster
@with_context
def protect(
    target: Target,
    confirmation: Confirmation,
    *,
    back_up_authorities: bool | None,
    snapshot_readers: str | None,
    rehearse: bool | None,
    undo: bool,
) -> None:
    """Let Regrow save etcd each hour, and show its members. For kubeadm with stacked etcd.

    Regrow may then run its fixed SSM documents as root on the control planes. It installs no
    package and restarts nothing. `regrow heal control-planes` is the next stage.

    Run it again after an update of Regrow, and for a new control plane outside any group.
    """
    if undo and (back_up_authorities, snapshot_readers, rehearse) != (None, None, None):
        raise click.UsageError("--undo goes with no other choice. The backups stay.")
    from regrow.deploy.backups import BackupChoices
    from regrow.existing import protecting

    if undo:
        protecting.undo(target, confirmation)
    else:
        backups = BackupChoices.of_options(back_up_authorities, snapshot_readers)
        protecting.protect(target, confirmation, backups, rehearse=rehearse)
