"""Watch the snapshots of workers' disks, and delete them when their time is over.

Only snapshots whose ids are in the table count, because anyone who may tag a snapshot could give
it Regrow's tags. The operator keeps one by removing the cluster's tag.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial

from functions.domain.disruption.saved_volumes import (
    DiskSnapshot,
    SavedVolumes,
    expiry_alert,
    failure_alert,
)
from functions.domain.machine.facts import read_or_unknown
from functions.domain.objects.resources import CLUSTER_TAG
from functions.domain.policy.policy import Mode
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify, notify_or_raise
from functions.reconcile.observe import read_restrictions
from functions.reconcile.ports import Ports
from functions.settings import Settings

_CHECKED_EVERY_MIN = 15
# The next check takes the others, so that the sweep ends in time.
_MOST_RECORDS = 20


def check_disk_snapshots(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    if now.minute % _CHECKED_EVERY_MIN or settings.policy.mode is Mode.OBSERVE:
        return
    records = ports.store.saved_volumes()
    if not records:
        return
    found = {one.id: one for one in ports.ec2.disk_snapshots({CLUSTER_TAG: settings.cluster})}
    restrictions = read_restrictions(cluster.groups, (), ports, settings, now=now)
    due = []
    for saved in records:
        snapshots = [found[one] for one in saved.snapshots if one in found]
        for failed in (one for one in snapshots if one.has_failed):
            notify(ports, failure_alert(saved, failed.id), now=now)
        is_due = saved.is_expired(now) if saved.warned_at else now >= saved.warning_due_at
        if is_due and not restrictions.pause(saved.group, saved.instance):
            due.append((saved, snapshots))
    # The newest come first, so that a snapshot which EC2 never deletes holds up no other.
    for saved, snapshots in sorted(due, key=lambda one: now - one[0].started_at)[:_MOST_RECORDS]:
        if failure := read_or_unknown(partial(_warn_or_delete, saved, snapshots, ports, now)):
            ports.log.info("disk_snapshots_kept", machine=saved.instance, reason=failure.reason)


def _warn_or_delete(
    saved: SavedVolumes, snapshots: Sequence[DiskSnapshot], ports: Ports, now: datetime
) -> None:
    if snapshots and not saved.warned_at:
        notify_or_raise(ports, expiry_alert(saved, (one.id for one in snapshots)), now=now)
        ports.store.put_saved_volumes(replace(saved, warned_at=now))
        return
    for snapshot in snapshots:
        ports.ec2.delete_snapshot(snapshot.id)
        ports.log.info("disk_snapshot_deleted", machine=saved.instance, snapshot=snapshot.id)
    ports.store.delete_saved_volumes(saved)
