"""DynamoDB: the evidence of failed machines. It is not in their history, which passes read.

history#INSTANCE#evidence  TIME  what was read before a repair or after a death; it expires
"""

from __future__ import annotations

from datetime import datetime

from functions.clients.table.dynamodb import Table
from functions.clients.table.items import epoch_seconds, has_expired
from functions.clients.table.records import from_json, to_json
from functions.domain.machine.machine_evidence import KEPT, MachineEvidence
from functions.domain.objects.resources import InstanceId

_LATEST = 10


class EvidenceStore:
    """A part of `StateStore`."""

    _table: Table

    def save_evidence(self, machine: InstanceId, evidence: MachineEvidence) -> None:
        self._table.put(
            {
                "pk": f"history#{machine}#evidence",
                "sk": evidence.at.isoformat(),
                "evidence": to_json(evidence),
                "expires_at": epoch_seconds(evidence.at + KEPT),
            }
        )

    def evidence(self, machine: InstanceId, *, now: datetime) -> tuple[MachineEvidence, ...]:
        items = self._table.last(f"history#{machine}#evidence", now.isoformat(), _LATEST)
        found = (one["evidence"] for one in items if not has_expired(one, now))
        return tuple(sorted((from_json(MachineEvidence, one) for one in found), key=lambda e: e.at))
