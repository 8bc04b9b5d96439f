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
from datetime import UTC, datetime, timedelta

from functions.clients.table.dynamodb import Item, Table
from functions.clients.table.items import epoch_seconds
from functions.clients.table.records import from_json, to_json
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.renewal import Evicted, Renewal, RenewalRequest

# No lifecycle hook holds a machine for longer.
_KEPT = timedelta(days=2)
_RENEWING = "renewing"


class RenewalStore:
    """A part of `StateStore`."""

    _table: Table

    def renewals(self) -> tuple[Renewal, ...]:
        return tuple(from_json(Renewal, item["record"]) for item in self._table.query("renewal"))

    def renewal(self, group: str) -> Renewal | None:
        item = self._table.get("renewal", group)
        return from_json(Renewal, item["record"]) if item else None

    def save_renewal(self, renewal: Renewal) -> None:
        self._table.put({"pk": "renewal", "sk": renewal.group, "record": to_json(renewal)})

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
