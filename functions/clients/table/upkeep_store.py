"""DynamoDB: the item `control-plane`, `upkeep`. Its reports have the form of a machine's answer."""

from __future__ import annotations

import json
from dataclasses import asdict
from datetime import datetime
from typing import Any

from functions.clients.command_answers import read_report
from functions.clients.table.dynamodb import Table
from functions.domain.etcd.upkeep import Report, Upkeep


class UpkeepStore:
    """A part of `StateStore`."""

    _table: Table

    def upkeep(self) -> Upkeep | None:
        item = self._table.get("control-plane", "upkeep")
        if item is None:
            return None
        record = json.loads(item["record"])
        since = record["problem_since"]
        return Upkeep(
            read_at=datetime.fromisoformat(record["read_at"]),
            due_at=datetime.fromisoformat(record["due_at"]),
            quiet_until=datetime.fromisoformat(record["quiet_until"]),
            reports={one: read_report(report) for one, report in record["reports"].items()},
            waits_for=record["waits_for"],
            problem=record["problem"],
            problem_since=datetime.fromisoformat(since) if since else None,
            working=record.get("working", ""),
        )

    def save_upkeep(self, upkeep: Upkeep) -> None:
        reports = {one: _as_answer(report) for one, report in upkeep.reports.items()}
        record = json.dumps(vars(upkeep) | {"reports": reports}, default=datetime.isoformat)
        self._table.put({"pk": "control-plane", "sk": "upkeep", "record": record})


def _as_answer(report: Report) -> dict[str, Any]:
    ended = [
        {"task": task.value, "ended_at": outcome.at, "error": outcome.error}
        for task, outcome in report.ended.items()
    ]
    return asdict(report) | {"ended": ended}
