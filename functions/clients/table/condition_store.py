"""DynamoDB: the item `brake`, `conditions`. Only the sweep writes it.

It is among the circuit breakers for the same reason as the item of zone_store.py.
"""

from __future__ import annotations

from datetime import UTC, datetime

from functions.clients.table.dynamodb import Item, Table
from functions.clients.table.records import from_json, to_json
from functions.domain.machine.confirmed_conditions import ConditionRecord

CONDITIONS = "conditions"


class ConditionStore:
    """A part of `StateStore`."""

    _table: Table

    def condition_record(self) -> ConditionRecord:
        return condition_record_of(self._table.get("brake", CONDITIONS))

    def save_condition_record(self, record: ConditionRecord) -> None:
        closed = {"reason": "", "until": datetime.fromtimestamp(0, UTC).isoformat()}
        self._table.put({"pk": "brake", "sk": CONDITIONS, **closed, "record": to_json(record)})


def condition_record_of(item: Item | None) -> ConditionRecord:
    return from_json(ConditionRecord, item["record"]) if item else ConditionRecord()
