"""Read which snapshots a restore could use. The reads do not grow with their number."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from functions.domain.etcd.frequent_snapshots import usable
from functions.domain.etcd.lasting_snapshots import may_have_expired
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.snapshots import Offer, PassedOver
from functions.reconcile.ports import Table

# So many of each kind are looked at if the newest snapshot will not do.
_FALLBACKS = 24


def newest_snapshots(
    store: Table, now: datetime
) -> tuple[StoredSnapshot | None, StoredSnapshot | None]:
    """Return the freshest snapshot. If that is a frequent one, the regular one comes second."""
    regular = _regular(store, now)
    found = store.frequent_snapshots(until=now, count=1)
    for frequent in _usable(store, found, [regular] if regular else [], now):
        if regular is None or frequent.at > regular.at:
            return frequent, regular
    return regular, None


def offered_snapshots(store: Table, passed_over: Sequence[PassedOver], now: datetime) -> Offer:
    """Older snapshots are read only if a new machine could not restore the newest."""

    def why_not(snapshot: StoredSnapshot) -> str:
        return next((one.reason for one in passed_over if one.covers(snapshot)), "")

    found = [one for one in newest_snapshots(store, now) if one]
    if not found:
        return Offer()
    newest = found[0]
    if not newest.authorities_saved or any(map(why_not, found)):
        before = {one.first for one in passed_over if not one.has_failed}
        older = [one for until in {now, *before} for one in _listed(store, until, _FALLBACKS, now)]
        older += filter(None, [store.lasting_snapshot()])
        found = [newest, *sorted(set(older) - {newest}, key=lambda one: one.at, reverse=True)]
    offered = tuple(one for one in found if not why_not(one))
    return Offer(offered, why_not(newest), newest if why_not(newest) else None)


def snapshots_until(
    store: Table, until: datetime, *, count: int, now: datetime
) -> list[StoredSnapshot]:
    """Return the last snapshots that began no later than this second, the newest first."""
    return sorted(_listed(store, until, count, now), key=lambda one: one.at, reverse=True)[:count]


def _listed(store: Table, until: datetime, count: int, now: datetime) -> list[StoredSnapshot]:
    listed = store.regular_snapshots(until=until, count=count)
    regular = {one.key: one for one in listed if not may_have_expired(one, now)}
    if newest := _regular(store, now):
        regular[newest.key] = newest
    found = _usable(
        store, store.frequent_snapshots(until=until, count=count), [*regular.values()], now
    )
    return found + [one for one in regular.values() if one.at.replace(microsecond=0) <= until]


def _usable(
    store: Table, frequent: Sequence[StoredSnapshot], regular: list[StoredSnapshot], now: datetime
) -> list[StoredSnapshot]:
    """The lasting snapshot knows of the saved authorities if the last backup has failed."""
    found = usable(frequent, regular, now)
    if not all(one.authorities_saved for one in found) and (lasting := store.lasting_snapshot()):
        return usable(frequent, [*regular, lasting], now)
    return found


def _regular(store: Table, now: datetime) -> StoredSnapshot | None:
    """Return the newest regular snapshot, or the lasting one when S3 may have deleted that."""
    newest = store.stored_snapshot()
    if newest and may_have_expired(newest, now):
        return store.lasting_snapshot() or newest
    return newest
