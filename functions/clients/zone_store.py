"""DynamoDB: the item `brake`, `zones`.

It is among the circuit breakers, because each sweep reads them anyway. It has the form of one that
has closed long ago, so that earlier versions ignore it.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from functions.clients.table import Item, Table
from functions.domain.zones import Impairment, ShiftKind, Swap, ZonalShift, ZoneRecord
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
            "record": json.dumps(asdict(record), default=_as_text),
        }
        expected = {"version": record.version - 1} if record.version > 1 else {}
        if not self._table.put(item, expected=expected):
            raise ConflictError("another pass has changed the record of the zones")


def _as_text(value: datetime | ShiftKind) -> str:
    return value.isoformat() if isinstance(value, datetime) else value.value


def zone_record_of(item: Item | None) -> ZoneRecord:
    if item is None:
        return ZoneRecord()
    record = json.loads(item["record"])
    impairment = record["impairment"]
    return ZoneRecord(
        impairment=impairment and Impairment(**_with_times(impairment, "since", "recovers_since")),
        shifts=tuple(
            ZonalShift(**_with_times(one, "until") | {"kind": ShiftKind(one["kind"])})
            for one in record["shifts"]
        ),
        standby={one: datetime.fromisoformat(at) for one, at in record["standby"].items()},
        swaps=tuple(Swap(**_with_times(one, "at")) for one in record["swaps"]),
        suspended=tuple(record["suspended"]),
        terminated_at=tuple(map(datetime.fromisoformat, record["terminated_at"])),
        ended_at=_with_times(record, "ended_at")["ended_at"],
        version=record["version"],
        swapped_at=tuple(map(datetime.fromisoformat, record.get("swapped_at", ()))),
        outrun=tuple(record.get("outrun", ())),
    )


def _with_times(fields: dict[str, Any], *names: str) -> dict[str, Any]:
    return fields | {name: fields[name] and datetime.fromisoformat(fields[name]) for name in names}
