"""DynamoDB: the items about the snapshots of workers' disks.

saved-volumes   INSTANCE#TIME   the snapshots that Regrow has started, as JSON
"""

from __future__ import annotations

from functions.clients.table.dynamodb import Table
from functions.clients.table.records import from_json, to_json
from functions.domain.disruption.saved_volumes import SavedVolumes

_PARTITION = "saved-volumes"


class VolumeStore:
    """A part of `StateStore`."""

    _table: Table

    def saved_volumes(self, instance: str = "") -> tuple[SavedVolumes, ...]:
        items = self._table.query(_PARTITION, instance and f"{instance}#")
        return tuple(from_json(SavedVolumes, item["record"]) for item in items)

    def put_saved_volumes(self, saved: SavedVolumes) -> None:
        self._table.put({"pk": _PARTITION, "sk": _key(saved), "record": to_json(saved)})

    def delete_saved_volumes(self, saved: SavedVolumes) -> None:
        self._table.delete(_PARTITION, _key(saved))


def _key(saved: SavedVolumes) -> str:
    return f"{saved.instance}#{saved.started_at.isoformat()}"
