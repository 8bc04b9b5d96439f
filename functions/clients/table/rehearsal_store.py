"""DynamoDB: the items of rehearsals.

control-plane     rehearsals   the open rehearsal and the last ones, as JSON
restore-request   rehearse     when the operator has last asked for one; only `drill` writes it
"""

from __future__ import annotations

from datetime import datetime

from functions.clients.table.dynamodb import Table
from functions.clients.table.records import from_json, to_json
from functions.domain.etcd.rehearsal import Rehearsals
from functions.errors import ConflictError


class RehearsalStore:
    """A part of `StateStore`."""

    _table: Table

    def rehearsals(self) -> Rehearsals:
        item = self._table.get("control-plane", "rehearsals")
        return from_json(Rehearsals, item["record"]) if item else Rehearsals()

    def save_rehearsals(self, rehearsals: Rehearsals) -> None:
        version = rehearsals.version
        item = {"pk": "control-plane", "sk": "rehearsals", "version": version}
        expected = {"version": version - 1} if version > 1 else {}
        if not self._table.put({**item, "record": to_json(rehearsals)}, expected=expected):
            raise ConflictError("another pass has changed the rehearsal since it was read")

    def rehearsal_requested_at(self) -> datetime | None:
        item = self._table.get("restore-request", "rehearse")
        return datetime.fromisoformat(item["at"]) if item else None

    def save_rehearsal_request(self, at: datetime) -> None:
        self._table.put({"pk": "restore-request", "sk": "rehearse", "at": at.isoformat()})
