"""DynamoDB: the item about the drains of one machine.

said   drain#INSTANCE   what they have evicted, and why one was stopped, as JSON
"""

from __future__ import annotations

from datetime import datetime

from functions.clients.table.dynamodb import Table
from functions.clients.table.items import flag, has_expired
from functions.clients.table.records import from_json, to_json
from functions.domain.machine.unplaced_pods import REMEMBERED_FOR, DrainRecord
from functions.domain.objects.resources import InstanceId


class DrainStore:
    """A part of `StateStore`."""

    _table: Table

    def drain(self, instance: InstanceId, *, now: datetime) -> DrainRecord | None:
        item = self._table.get("said", f"drain#{instance}")
        return (
            from_json(DrainRecord, item["record"]) if item and not has_expired(item, now) else None
        )

    def save_drain(self, record: DrainRecord, *, now: datetime) -> None:
        item = flag(f"drain#{record.instance}", now, REMEMBERED_FOR)
        self._table.put({**item, "record": to_json(record)})
