"""DynamoDB: the items of rehearsals.

control-plane     rehearsals   the open rehearsal and the last ones, as JSON
restore-request   rehearse     when the operator has last asked for one; only `drill` writes it
"""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any

from functions.clients.restore_store import passed_over_of, snapshot_of, time_or_none, to_json
from functions.clients.table import Table
from functions.domain.rehearsal import Rehearsal, RehearsalReport, Rehearsals, Result
from functions.errors import ConflictError


class RehearsalStore:
    """A part of `StateStore`."""

    _table: Table

    def rehearsals(self) -> Rehearsals:
        item = self._table.get("control-plane", "rehearsals")
        if item is None:
            return Rehearsals()
        record = json.loads(item["record"])
        return Rehearsals(
            version=record["version"],
            open=_rehearsal_of(record["open"]),
            last=_rehearsal_of(record["last"]),
            verdict=_rehearsal_of(record["verdict"]),
            checked_at=time_or_none(record["checked_at"]),
            waits_for=record["waits_for"],
            passed_over=passed_over_of(record),
            failures=record["failures"],
            proven_at=time_or_none(record["proven_at"]),
        )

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


def _rehearsal_of(record: dict[str, Any] | None) -> Rehearsal | None:
    if record is None or (snapshot := snapshot_of(record["snapshot"])) is None:
        return None
    report = record["report"]
    return Rehearsal(
        machine=record["machine"],
        snapshot=snapshot,
        opens_authorities=record["opens_authorities"],
        subject=record["subject"],
        began_at=datetime.fromisoformat(record["began_at"]),
        at=datetime.fromisoformat(record["at"]),
        report=RehearsalReport(Result(report["result"]), report["error"], report["counts"]),
    )
