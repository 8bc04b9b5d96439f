"""DynamoDB: the items about snapshots of etcd.

    control-plane      snapshot-begun  a snapshot whose result is not known yet
    control-plane      snapshot        the last regular snapshot that was verified and stored
    control-plane      lasting         the last good snapshot that never expires
    control-plane      snapshot#TIME   each regular snapshot, for as long as the bucket keeps it
    frequent-snapshot  TIME            each frequent one, with the answer of the action `snapshot`
    snapshot-timer     schedule        how often the control planes take frequent snapshots
    snapshot-timer     turn            when the last one began, how long it took, and its error

The control planes write `frequent-snapshot` and `turn` (infra/node/snapshot_timer.py).
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from functions.clients.command_answers import read_snapshot
from functions.clients.table.dynamodb import Condition, Item, Table
from functions.clients.table.items import (
    epoch_seconds,
    snapshot_attributes,
    stored_snapshot_of,
    without_none,
)
from functions.domain.etcd.lasting_snapshots import REGULAR_USED_FOR
from functions.domain.etcd.members import RunningSnapshot, Snapshot, StoredSnapshot
from functions.domain.machine.facts import Absent
from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError

_CONTROL_PLANE = "control-plane"
_TIMER = "snapshot-timer"


class SnapshotStore:
    """A part of `StateStore`."""

    _table: Table

    def stored_snapshot(self) -> StoredSnapshot | None:
        item = self._table.get(_CONTROL_PLANE, "snapshot")
        return stored_snapshot_of(item) if item else None

    def save_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        attributes = without_none(snapshot_attributes(snapshot, at))
        self._table.put({"pk": _CONTROL_PLANE, "sk": "snapshot", **attributes})
        expires_at = epoch_seconds(at + REGULAR_USED_FOR)
        self._table.put(
            {
                "pk": _CONTROL_PLANE,
                "sk": f"snapshot#{_key(at)}",
                "expires_at": expires_at,
                **attributes,
            }
        )

    def lasting_snapshot(self) -> StoredSnapshot | None:
        item = self._table.get(_CONTROL_PLANE, "lasting")
        return stored_snapshot_of(item) if item else None

    def save_lasting_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        item = {"pk": _CONTROL_PLANE, "sk": "lasting", **snapshot_attributes(snapshot, at)}
        self._table.put(without_none(item))

    def snapshot_begun(self) -> RunningSnapshot | Absent:
        """Return the snapshot that has begun and has no result yet.

        The caller must check its age, because the record may have expired. Its `command` is empty
        until the second call of `begin_snapshot`.
        """
        item = self._table.get(_CONTROL_PLANE, "snapshot-begun")
        if item is None:
            return Absent()
        return RunningSnapshot(
            instance=InstanceId(item["machine"]),
            key=item["stored_as"],
            at=datetime.fromisoformat(item["at"]),
            command=item.get("command", ""),
        )

    def begin_snapshot(self, snapshot: RunningSnapshot, *, now: datetime, until: datetime) -> bool:
        """Record that a snapshot begins. Return False if another one may still be running.

        The second call for the same snapshot adds the id of its command.
        """
        item: Item = {
            "pk": _CONTROL_PLANE,
            "sk": "snapshot-begun",
            "machine": snapshot.instance,
            "stored_as": snapshot.key,
            "at": snapshot.at.isoformat(),
            "until_s": epoch_seconds(until),
            "expires_at": epoch_seconds(until),
        }
        condition: Condition = ("until_s <= :now", {":now": epoch_seconds(now)})
        if snapshot.command:
            item["command"] = snapshot.command
            condition = ("stored_as = :key", {":key": snapshot.key})
        return self._table.put(item, condition=condition)

    def end_snapshot(self, snapshot: RunningSnapshot) -> None:
        """Delete the record that this snapshot has begun. Keep the record of another snapshot."""
        same = ("stored_as = :key", {":key": snapshot.key})
        self._table.delete(_CONTROL_PLANE, "snapshot-begun", condition=same)

    def regular_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        items = self._table.last(_CONTROL_PLANE, _key(until), count, prefix="snapshot#")
        return tuple(map(stored_snapshot_of, items))

    def frequent_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        return tuple(map(_frequent_of, self._table.last("frequent-snapshot", _key(until), count)))

    def schedule_snapshots(self, every: timedelta, bucket: str, *, until: datetime) -> None:
        schedule = {"every_s": int(every.total_seconds()), "expires_at": epoch_seconds(until)}
        self._table.put({"pk": _TIMER, "sk": "schedule", "bucket": bucket, **schedule})

    def frequent_snapshot_error(self) -> str:
        return printable(without_secrets((self._table.get(_TIMER, "turn") or {}).get("error", "")))


def _key(at: datetime) -> str:
    return at.astimezone(UTC).isoformat(timespec="seconds")


def _frequent_of(item: Item) -> StoredSnapshot:
    try:
        snapshot, at = read_snapshot(json.loads(item["answer"])), datetime.fromisoformat(item["sk"])
        stored = stored_snapshot_of(without_none(snapshot_attributes(snapshot, at)))
        return replace(stored, every_s=int(item["every_s"]))
    except (ValueError, KeyError, AttributeError) as error:
        raise ConfigurationError(
            f"the item frequent-snapshot, {item['sk']!r} is not valid ({error!r}); delete it"
        ) from error
