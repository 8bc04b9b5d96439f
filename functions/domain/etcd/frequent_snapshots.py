"""Decide about the snapshots that the control planes take by themselves. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.etcd.members import StoredSnapshot

# After a day, a snapshot expires or another one gets its key. A restore needs some time.
_USED_FOR = timedelta(hours=23)
_LONGEST_INTERVAL = timedelta(minutes=10)


def usable(
    frequent: Iterable[StoredSnapshot], regular: Iterable[StoredSnapshot], now: datetime
) -> list[StoredSnapshot]:
    """Leave out what may have expired. The authorities are saved only with regular snapshots."""
    saved = {one.authorities for one in regular if one.authorities_saved}
    return [
        replace(one, authorities_saved=one.authorities in saved)
        for one in frequent
        if now - one.at < _USED_FOR
    ]


def is_current(newest: StoredSnapshot, now: datetime, wanted: timedelta | None = None) -> bool:
    """One turn may be lost with its machine.

    After one slow snapshot, a released image announces a very long interval. That is no excuse.
    """
    longest = max(wanted or _LONGEST_INTERVAL, _LONGEST_INTERVAL)
    return now - newest.at <= 3 * min(timedelta(seconds=newest.every_s), longest)
