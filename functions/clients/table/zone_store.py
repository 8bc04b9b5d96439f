"""DynamoDB: the item `brake`, `zones`.

It is among the circuit breakers, because each sweep reads them anyway. It has the form of one that
has closed long ago, so that earlier versions ignore it.
"""

from __future__ import annotations

from datetime import UTC, datetime

from functions.clients.table.dynamodb import Item, Table
from functions.clients.table.records import from_json, to_json
from functions.domain.disruption.zones import ZoneRecord
from functions.errors import ConflictError

ZONES = "zones"


class ZoneStore:
    """A part of `StateStore`."""

    _table: Table

    def zone_record(self) -> ZoneRecord:
        return zone_record_of(self._table.get("brake", ZONES))

    def save_zone_record(self, record: ZoneRecord) -> None:
        item = {
            "pk": "brake",
            "sk": ZONES,
            "reason": "",
            "until": datetime.fromtimestamp(0, UTC).isoformat(),
            "version": record.version,
            "record": to_json(record),
        }
        expected = {"version": record.version - 1} if record.version > 1 else {}
        if not self._table.put(item, expected=expected):
            raise ConflictError("another pass has changed the record of the zones")


def zone_record_of(item: Item | None) -> ZoneRecord:
    return from_json(ZoneRecord, item["record"]) if item else ZoneRecord()
