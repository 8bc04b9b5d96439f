"""Decide whether the newest snapshot of etcd is good enough for a restore. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.etcd.members import API_SERVER, ETCD, Snapshot, StaticPod, StoredSnapshot
from functions.domain.machine.facts import Unknown
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import excerpt

# SSM delivers the command within 30 s. Its document stops the command after two minutes.
SNAPSHOT_ENDS_WITHIN = timedelta(minutes=3)
# kubeadm's configuration may name another version than the one that runs, and no snapshot fits.
_UNFIT_AGAIN_AFTER = timedelta(minutes=2)
_EXTRA = "-extra.db"
# These are the words of infra/node in all released images, of etcdutl, and of S3. A long error has
# lost its middle.
_DAMAGE = re.compile(
    r"is damaged|expected sha256|\], got \[|missing hash|snapshot status ended|NoSuchKey|CORRUPT"
    r"|describes another|description is not valid|of another cluster|no namespace"
)
TOO_LARGE = "its data needs more than etcd's quota, so a new machine could write nothing"
_NO_ROOM = re.compile("No space left|out of memory|cannot allocate memory", re.IGNORECASE)
# A machine reports an OSError in the words of Linux. zstd's "Read error (39)" is no disk error, but
# a file that ends too early.
_DISK_ERROR = re.compile(
    r"input/output error|read-only file system|structure needs cleaning|\d : Read error",
    re.IGNORECASE,
)
# This is more than a restore looks at, so that none is offered twice.
_MOST_FAILURES = 60


@dataclass(frozen=True)
class PassedOver:
    """Snapshots that Regrow does not offer: one that has failed, or those after a bad change."""

    first: datetime
    last: datetime
    reason: str
    has_failed: bool

    @classmethod
    def failed(cls, snapshot: StoredSnapshot, error: str) -> PassedOver:
        reason = f"the snapshot {snapshot.key} has failed ({excerpt(error, 160)})"
        return cls(snapshot.at, snapshot.at, reason, has_failed=True)

    @classmethod
    def rejected(cls, chosen: StoredSnapshot, until: datetime) -> PassedOver:
        reason = f"you have rejected the snapshots after {chosen.at:%F %T} UTC"
        return cls(chosen.at + timedelta(seconds=1), until, reason, has_failed=False)

    def covers(self, snapshot: StoredSnapshot) -> bool:
        return self.first <= snapshot.at <= self.last


def with_passed_over(earlier: Iterable[PassedOver], new: PassedOver) -> tuple[PassedOver, ...]:
    """The snapshot right before a rejection is the operator's choice, whatever came earlier."""
    spans = list(earlier)
    if not new.has_failed:
        before_chosen = new.first - timedelta(seconds=2)
        spans = [replace(one, last=min(one.last, before_chosen)) for one in spans]
    spans = [one for one in (*spans, new) if one.first <= one.last]
    failures = [one for one in spans if one.has_failed][-_MOST_FAILURES:]
    return (*(one for one in spans if not one.has_failed), *failures)


def blames_snapshot(error: str) -> bool:
    """Return whether another machine would fail on the snapshot too."""
    is_unfit = TOO_LARGE in error or bool(_DAMAGE.search(error))
    return is_unfit and not (_NO_ROOM.search(error) or blames_disk(error))


def blames_disk(error: str) -> bool:
    """Return whether the machine could not read or write its own disk."""
    return bool(_DISK_ERROR.search(error))


@dataclass(frozen=True)
class Offer:
    """The snapshots that a restore may take, the best first.

    With a `caveat`, only the operator may choose one. `newer` is the newest that is passed over.
    """

    snapshots: tuple[StoredSnapshot, ...] = ()
    caveat: str = ""
    newer: StoredSnapshot | None = None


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


def beginning_of(key: str, stored_at: datetime) -> datetime:
    """Return a time before which the snapshot has not begun. A frequent key has only its minute."""
    if found := re.match(r"etcd/(\d{4}/\d\d/\d\d/\d{6})-", key):
        return datetime.strptime(f"{found[1]}Z", "%Y/%m/%d/%H%M%S%z")
    if found := re.match(r"etcd/frequent/([01]\d|2[0-3])([0-5]\d)\.", key):
        at = stored_at.replace(hour=int(found[1]), minute=int(found[2]), second=0, microsecond=0)
        return at if at <= stored_at else at - timedelta(days=1)
    return stored_at - SNAPSHOT_ENDS_WITHIN


def is_worth_recording(snapshot: Snapshot, last: StoredSnapshot | None) -> bool:
    """While control planes fail, the API may not give kubeadm's configuration.

    Such an extra snapshot must not take the place of one that a new machine can restore.
    """
    is_worse = last is not None and last.authorities_saved and not snapshot.authorities_saved
    return not (is_worse and snapshot.key.endswith(_EXTRA))


def awaits_authorities(newest: StoredSnapshot | Unknown | None) -> bool:
    """Return whether the authorities are not saved. They never are without a description."""
    return isinstance(newest, StoredSnapshot) and not newest.authorities_saved


def with_saved_authorities(snapshot: Snapshot, last: StoredSnapshot | None) -> Snapshot:
    """Saved key pairs are never overwritten, so they serve each later snapshot that needs them."""
    is_saved = bool(last and last.authorities_saved and last.authorities == snapshot.authorities)
    return replace(snapshot, authorities_saved=is_saved)
