"""DynamoDB: what the checks of the Leases and of the hosts keep. All these items expire.

said  lease-readings        the highest version of all Leases, at each recent check
said  hosts                 the hosts that the last sweep has seen
said  silent-hosts          the hosts that the last check has found silent or blocked
said  undone#INSTANCE#TIME  a host that came back after its pods were marked
"""

from __future__ import annotations

import base64
import json
import math
import zlib
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta

from functions.clients.table.dynamodb import Table
from functions.clients.table.items import flag, has_expired
from functions.clients.table.records import from_json, to_json
from functions.domain.machine.pod_marks import UNDONE_KEPT, SilentHosts, Undone
from functions.domain.machine.silent_hosts import Host
from functions.domain.objects.leases import LeaseReading
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.circuit_breaker import InstanceHealth


class HostStore:
    """A part of `StateStore`."""

    _table: Table

    def lease_readings(self) -> tuple[LeaseReading, ...]:
        item = self._table.get("said", "lease-readings")
        pairs = json.loads(item["readings"]) if item else []
        return tuple(LeaseReading(datetime.fromtimestamp(at, UTC), high) for at, high in pairs)

    def save_lease_readings(self, readings: Sequence[LeaseReading]) -> None:
        # Each further kilobyte of the item would cost as much as the first, every ten seconds.
        pairs = [(math.ceil(one.at.timestamp()), one.version) for one in readings]
        text = json.dumps(pairs, separators=(",", ":"))
        item = flag("lease-readings", readings[-1].at, timedelta(hours=1))
        self._table.put({**item, "readings": text})

    def hosts(self, *, now: datetime) -> tuple[Host, ...]:
        rows = json.loads(self._unpacked("hosts", now) or "[]")
        return tuple(
            Host(one, zone, health and InstanceHealth(one, health[0], zone, *health[1:]), *rest)
            for one, zone, health, *rest in rows
        )

    def save_hosts(self, hosts: Iterable[Host], *, now: datetime, within: timedelta) -> None:
        rows = []
        for host in hosts:
            its = host.health
            health = its and (its.group, its.is_unhealthy, its.is_unavailable)
            rows.append(
                (host.instance, host.zone, health, host.node_name, host.address, host.is_watched)
            )
        self._pack("hosts", json.dumps(rows), now, within)

    def silent_hosts(self, *, now: datetime) -> SilentHosts | None:
        text = self._unpacked("silent-hosts", now)
        return from_json(SilentHosts, text) if text else None

    def save_silent_hosts(self, found: SilentHosts) -> None:
        self._pack("silent-hosts", to_json(found), found.at, found.kept_for)

    def undone_marks(self, *, now: datetime) -> tuple[Undone, ...]:
        return tuple(
            (InstanceId(item["sk"].split("#")[1]), datetime.fromisoformat(item["at"]))
            for item in self._table.query("said", "undone#")
            if not has_expired(item, now)
        )

    def save_undone_mark(self, machine: InstanceId, marked_at: datetime) -> None:
        self._table.put(flag(f"undone#{machine}#{marked_at.isoformat()}", marked_at, UNDONE_KEPT))

    def _pack(self, key: str, text: str, now: datetime, within: timedelta) -> None:
        """An item may have 400 KB, and 5,000 hosts have 600 KB as JSON."""
        packed = base64.b64encode(zlib.compress(text.encode())).decode()
        self._table.put({**flag(key, now, within), "packed": packed})

    def _unpacked(self, key: str, now: datetime) -> str | None:
        item = self._table.get("said", key)
        if item is None or has_expired(item, now):
            return None
        return zlib.decompress(base64.b64decode(item["packed"])).decode()
