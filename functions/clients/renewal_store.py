"""DynamoDB: the items of renewals.

    renewal           GROUP           the group's latest renewal, as JSON
    renewal-request   GROUP           the operator's last request; only `drill` writes it
    evicted           INSTANCE        the workloads whose pods a renewal has evicted from a machine
    brake             renewals        whether any renewal needs a pass

The last item is among the circuit breakers, because each sweep reads them anyway. It has the form
of a circuit breaker that has closed long ago, so that earlier versions ignore it.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import Any

from functions.clients.table import Item, Table
from functions.clients.table_items import epoch_seconds
from functions.domain.renewal import Attempt, Evicted, Renewal, RenewalRequest, Stage
from functions.domain.resources import InstanceId

# No lifecycle hook holds a machine for longer.
_KEPT = timedelta(days=2)
_RENEWING = "renewing"


class RenewalStore:
    """A part of `StateStore`."""

    _table: Table

    def renewals(self) -> tuple[Renewal, ...]:
        return tuple(map(_renewal_of, self._table.query("renewal")))

    def renewal(self, group: str) -> Renewal | None:
        item = self._table.get("renewal", group)
        return _renewal_of(item) if item else None

    def save_renewal(self, renewal: Renewal) -> None:
        record = json.dumps(
            {**asdict(renewal), "stage": renewal.stage.value}, default=datetime.isoformat
        )
        self._table.put({"pk": "renewal", "sk": renewal.group, "record": record})

    def set_renewing(self, is_renewing: bool) -> None:
        closed = {"reason": "", "until": datetime.fromtimestamp(0, UTC).isoformat()}
        self._table.put({"pk": "brake", "sk": "renewals", **closed, _RENEWING: int(is_renewing)})

    def renewal_requests(self) -> tuple[RenewalRequest, ...]:
        return tuple(
            RenewalRequest(item["sk"], datetime.fromisoformat(item["at"]), bool(item["stop"]))
            for item in self._table.query("renewal-request")
        )

    def save_renewal_request(self, request: RenewalRequest) -> None:
        key = {"pk": "renewal-request", "sk": request.group}
        self._table.put({**key, **_times(request.at), "stop": int(request.stop)})

    def evicted(self) -> tuple[Evicted, ...]:
        return tuple(
            Evicted(
                item["group"],
                InstanceId(item["sk"]),
                datetime.fromisoformat(item["at"]),
                tuple(json.loads(item["counts"]).items()),
            )
            for item in self._table.query("evicted")
        )

    def save_evicted(self, evicted: Evicted) -> None:
        item = {"pk": "evicted", "sk": evicted.instance, "group": evicted.group}
        counts = json.dumps(dict(evicted.counts))
        self._table.put({**item, **_times(evicted.at), "counts": counts}, expected={})

    def delete_evicted(self, instance: InstanceId) -> None:
        self._table.delete("evicted", instance)


def says_renewing(breaker: Item) -> bool:
    return bool(breaker.get(_RENEWING))


def _times(at: datetime) -> Item:
    return {"at": at.isoformat(), "expires_at": epoch_seconds(at + _KEPT)}


def _renewal_of(item: Item) -> Renewal:
    record = json.loads(item["record"])
    return Renewal(
        group=record["group"],
        stage=Stage(record["stage"]),
        reason=record["reason"],
        since=datetime.fromisoformat(record["since"]),
        changed_at=datetime.fromisoformat(record["changed_at"]),
        by_command=record["by_command"],
        target=record["target"],
        total=record["total"],
        remaining=record["remaining"],
        attempt=record["attempt"] and _attempt_of(record["attempt"]),
        answered=record["answered"] and datetime.fromisoformat(record["answered"]),
        replaced_at=record["replaced_at"] and datetime.fromisoformat(record["replaced_at"]),
        details=record["details"],
        is_unreported=record["is_unreported"],
        progress_at=record.get("progress_at") and datetime.fromisoformat(record["progress_at"]),
    )


def _attempt_of(record: dict[str, Any]) -> Attempt:
    return Attempt(
        started_at=datetime.fromisoformat(record["started_at"]),
        outdated_count=record["outdated_count"],
        control_plane=record["control_plane"],
        previous_refresh=record["previous_refresh"],
        refresh=record["refresh"],
        skips_matching=record["skips_matching"],
        protected=tuple(record["protected"]),
        launching=tuple(record["launching"]),
        released=tuple(record["released"]),
        draining_count=record["draining_count"],
        held_since=record["held_since"] and datetime.fromisoformat(record["held_since"]),
        drained_at=record["drained_at"] and datetime.fromisoformat(record["drained_at"]),
    )
