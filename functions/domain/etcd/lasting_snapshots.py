"""Decide about the snapshot of etcd that never expires. Pure.

A lifecycle rule of S3 cannot spare the newest object, and nobody who could copy it may read it. So
a lasting snapshot follows each regular one, under a prefix where only replaced versions expire.

Two keys take turns, and the table names the good one. Regrow writes only the other. So a bad or
unfinished snapshot replaces nothing, and the object that a restore reads does not change.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.etcd.members import Etcd, Snapshot, StoredSnapshot
from functions.domain.etcd.snapshots import SNAPSHOT_ENDS_WITHIN, SnapshotDue
from functions.domain.objects.durations import duration_text

LASTING_PREFIX = "etcd/lasting/"
# infra/snapshots/template.yaml keeps a regular snapshot for 30 days. A restore needs some time.
REGULAR_USED_FOR = timedelta(days=30, hours=-6)
# A regular snapshot may come right before a change of etcd's members, which must not wait.
_FOLLOWS_AFTER = timedelta(minutes=2)
# Regrow's restores and those of the runbook raise the revision by at least this much.
_RESTORED_REVISION = 1_000_000_000


def is_taken_by(key: str, began_at: datetime, until: datetime) -> bool:
    """Return whether a snapshot was taken by this time, or has exactly this time.

    The time of a lasting snapshot is only a lower bound, because its key has none.
    """
    doubt = SNAPSHOT_ENDS_WITHIN if key.startswith(LASTING_PREFIX) else timedelta(0)
    shown_at = began_at.replace(microsecond=0)
    return shown_at == until or shown_at + doubt <= until


def lasting_due(
    newest: StoredSnapshot | None, lasting: StoredSnapshot | None, now: datetime
) -> SnapshotDue | None:
    if newest is None or now - newest.at < _FOLLOWS_AFTER:
        return None
    if lasting is None:
        return SnapshotDue("etcd has no lasting snapshot", None)
    if lasting.at >= newest.at:
        return None
    age = now - lasting.at
    return SnapshotDue(f"the lasting snapshot is {duration_text(age)} old", age)


def has_good_data(etcd: Etcd) -> bool:
    """A member also serves a snapshot if it is cut off, or if its data is corrupt."""
    return etcd.linearizable and not any("CORRUPT" in member.alarms for member in etcd.members)


def lasting_key(cluster_id: str, first_seen: datetime, lasting: StoredSnapshot | None) -> str:
    """Return the key that does not hold the good snapshot.

    The id alone would not protect the snapshot of a destroyed cluster. etcd derives it from the
    first member's URL and a token that kubeadm never sets, so a new cluster may get it again.
    """
    folder = f"{LASTING_PREFIX}{first_seen:%Y%m%dT%H%M%S}-{cluster_id}"
    return f"{folder}/b.db" if lasting and lasting.key == f"{folder}/a.db" else f"{folder}/a.db"


def why_worse(
    new: Snapshot | StoredSnapshot,
    key: str,
    lasting: StoredSnapshot | None,
    *,
    saves_authorities: bool,
) -> str | None:
    """Return why `new`, stored under `key`, must not take the place of the lasting snapshot.

    etcd gets another cluster id from a restore, but also if it starts empty. Only a restore raises
    the revision. A new folder for the same id means that the operator has accepted older data.
    """
    if lasting is None:
        return None
    folder, old_folder = key.rpartition("/")[0], lasting.key.rpartition("/")[0]
    if folder.rpartition("-")[2] != old_folder.rpartition("-")[2]:
        lacks_configuration = lasting.versions is not None and new.versions is None
        has_less = new.revision < lasting.revision or lacks_configuration
        if has_less and new.revision < _RESTORED_REVISION:
            return (
                f"etcd has another cluster id, and may have started empty: {new.key} has a lower "
                f"revision than {lasting.key}, or lacks kubeadm's configuration"
            )
    elif folder != old_folder:
        return None
    elif new.revision < lasting.revision:
        return f"{new.key} has revision {new.revision}, but {lasting.key} has {lasting.revision}"
    if saves_authorities and lasting.authorities_saved and not new.authorities_saved:
        return f"a new machine could restore {lasting.key}, but not {new.key}"
    return None


def may_have_expired(regular: StoredSnapshot, now: datetime) -> bool:
    return now - regular.at >= REGULAR_USED_FOR
