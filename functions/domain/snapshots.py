"""Decide whether the newest snapshot of etcd is good enough for a restore. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.durations import duration_text
from functions.domain.etcd import API_SERVER, ETCD, Snapshot, StaticPod, StoredSnapshot
from functions.domain.facts import Unknown

# SSM delivers the command within 30 s. Its document stops the command after two minutes.
SNAPSHOT_ENDS_WITHIN = timedelta(minutes=3)
# kubeadm's configuration may name another version than the one that runs, and no snapshot fits.
_UNFIT_AGAIN_AFTER = timedelta(minutes=2)
_EXTRA = "-extra.db"


@dataclass(frozen=True)
class SnapshotDue:
    """`age` is that of the newest snapshot, None if there is none."""

    reason: str
    age: timedelta | None


def snapshot_due(
    newest: StoredSnapshot | None,
    pods: Iterable[StaticPod] | Unknown,
    every: timedelta,
    now: datetime,
) -> SnapshotDue | None:
    """Return None if a verified snapshot is young, and fits the versions of these static pods."""
    if newest is None:
        return SnapshotDue("etcd has no snapshot", None)
    age = now - newest.at
    if age >= every:
        return SnapshotDue(f"the newest snapshot is {duration_text(age)} old", age)
    if newest.versions is None or isinstance(pods, Unknown) or age < _UNFIT_AGAIN_AFTER:
        return None
    saved = {API_SERVER: newest.versions.kubernetes, ETCD: newest.versions.etcd}
    running = [pod for pod in pods if pod.minor and pod.component in saved]
    fitting = {pod.component for pod in running if saved[pod.component].startswith(f"{pod.minor}.")}
    if all(pod.component in fitting for pod in running):
        return None
    return SnapshotDue(f"the newest snapshot needs {newest.versions}, which no longer run", age)


def snapshot_key(machine: str, at: datetime, *, is_extra: bool = False) -> str:
    return f"etcd/{at:%Y/%m/%d/%H%M%S}-{machine}{_EXTRA if is_extra else '.db'}"


def is_worth_recording(snapshot: Snapshot, last: StoredSnapshot | None) -> bool:
    """While control planes fail, the API may not give kubeadm's configuration.

    Such an extra snapshot must not take the place of one that a new machine can restore.
    """
    is_worse = last is not None and last.authorities_saved and not snapshot.authorities_saved
    return not (is_worse and snapshot.key.endswith(_EXTRA))


def awaits_authorities(newest: StoredSnapshot | Unknown | None) -> bool:
    """Return whether a new machine could restore the snapshot, once the authorities are saved."""
    if not isinstance(newest, StoredSnapshot):
        return False
    return newest.versions is not None and not newest.authorities_saved


def with_saved_authorities(snapshot: Snapshot, last: StoredSnapshot | None) -> Snapshot:
    """Saved key pairs are never overwritten, so they serve each later snapshot that needs them."""
    is_saved = bool(last and last.authorities_saved and last.authorities == snapshot.authorities)
    return replace(snapshot, authorities_saved=is_saved)
