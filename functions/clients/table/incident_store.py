"""DynamoDB: the items about incidents and their workloads.

open-incident   since            when the sweep began to keep these records
open-incident   news#INSTANCE    a pass has ended an incident of this machine
open-incident   TIME#INSTANCE    an incident that lasts, or whose workloads are measured, as JSON
incident        TIME#INSTANCE    a finished incident as JSON, with a list for each workload

Only the sweep writes records. TIME is the start of the incident.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime

from functions.clients.table.dynamodb import Item, Table
from functions.clients.table.items import epoch_seconds
from functions.clients.table.records import from_json, to_json
from functions.domain.incidents.records import (
    LONGEST_OPEN,
    RECORDS_KEPT,
    Impact,
    IncidentRecord,
    News,
    OpenRecords,
)
from functions.domain.objects.resources import InstanceId

_OPEN, _FINISHED = "open-incident", "incident"
_SINCE, _NEWS = "since", "news#"


class IncidentStore:
    """A part of `StateStore`."""

    _table: Table

    def open_incidents(self) -> OpenRecords:
        since, records, news = None, [], {}
        for item in self._table.query(_OPEN):
            if item["sk"] == _SINCE:
                since = datetime.fromisoformat(item["at"])
            elif item["sk"].startswith(_NEWS):
                machine = InstanceId(item["sk"].removeprefix(_NEWS))
                at = datetime.fromisoformat(item["written_at"])
                news[machine] = News(machine, item["group"], at)
            else:
                records.append(from_json(IncidentRecord, item["record"]))
        return OpenRecords(since, tuple(records), news)

    def begin_incident_records(self, at: datetime) -> None:
        self._table.put({"pk": _OPEN, "sk": _SINCE, "at": at.isoformat()}, expected={})

    def save_incident_news(self, news: News) -> None:
        key = {"pk": _OPEN, "sk": f"{_NEWS}{news.instance}"}
        about = {"group": news.group, "written_at": news.at.isoformat()}
        expires_at = epoch_seconds(news.at + LONGEST_OPEN)
        self._table.put({**key, **about, "expires_at": expires_at})

    def delete_incident_news(self, news: News) -> None:
        same = ("written_at = :at", {":at": news.at.isoformat()})
        self._table.delete(_OPEN, f"{_NEWS}{news.instance}", condition=same)

    def save_open_incident(self, record: IncidentRecord) -> None:
        self._table.put({"pk": _OPEN, **_attributes(record)})

    def save_finished_incident(self, record: IncidentRecord) -> None:
        # Names for each field of each workload would make a month of records slow to read.
        rows = json.dumps(record.impacts, separators=(",", ":"))
        attributes = _attributes(replace(record, impacts=()))
        self._table.put({"pk": _FINISHED, **attributes, "impacts": rows})

    def delete_open_incident(self, record: IncidentRecord) -> None:
        self._table.delete(_OPEN, record.key)

    def finished_incident(self, key: str) -> IncidentRecord | None:
        item = self._table.get(_FINISHED, key)
        return _finished(item) if item else None

    def finished_incidents(self) -> Iterator[IncidentRecord]:
        return map(_finished, self._table.query(_FINISHED, descending=True))


def _attributes(record: IncidentRecord) -> Item:
    expires_at = epoch_seconds(record.began_at + RECORDS_KEPT)
    return {"sk": record.key, "record": to_json(record), "expires_at": expires_at}


def _finished(item: Item) -> IncidentRecord:
    impacts = tuple(map(Impact._make, json.loads(item["impacts"])))
    return replace(from_json(IncidentRecord, item["record"]), impacts=impacts)
