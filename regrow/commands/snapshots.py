"""The command `regrow snapshots`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from regrow.commands.options import of_a_cluster, with_snapshot_time
from regrow.installation import Target

if TYPE_CHECKING:
    from functions.admin.answers.etcd import SnapshotList


@click.command()
@with_snapshot_time
@of_a_cluster
def snapshots(target: Target, at: dict[str, str]) -> None:
    """List the last 20 snapshots of etcd. This also works without a quorum."""
    from regrow.texts import restore_text
    from regrow.texts.output import show

    answer: SnapshotList = target.installation().read({"do": "snapshots", **at})
    show(answer, restore_text.snapshots(answer), target.output)
