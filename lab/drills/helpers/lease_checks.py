"""Follow Regrow's checks of the Leases, so that a drill knows that Regrow had its chance to act."""

from __future__ import annotations

import json
import time
from typing import Any

from lab.cluster import Cluster


class LeaseChecks:
    """The checks since this object was made."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._since_s = time.time()
        self._log = cluster.world.place.log / "functions" / f"{cluster.function('remediate')}.log"
        self._skipped_bytes = self._log.stat().st_size if self._log.exists() else 0

    def count(self) -> int:
        """Return how often Regrow has read the Leases. It remembers the last five minutes."""
        key = {"pk": {"S": "said"}, "sk": {"S": "lease-readings"}}
        answer = self._cluster.client("dynamodb").get_item(
            TableName=f"regrow-{self._cluster.name}", Key=key, ConsistentRead=True
        )
        readings = json.loads(answer["Item"]["readings"]["S"]) if "Item" in answer else []
        # Regrow rounds the times up.
        return sum(at_s > self._since_s + 1 for at_s, _ in readings)

    def reasons_to_keep(self, machine: str) -> list[str]:
        """Return why each check that found the machine's Lease silent has left its pods alone."""
        return [check["kept"][machine] for check in self._logged() if machine in check["kept"]]

    def _logged(self) -> list[dict[str, Any]]:
        with self._log.open("rb") as file:
            file.seek(self._skipped_bytes)
            *whole_lines, _ = file.read().split(b"\n")
        entries = [json.loads(line) for line in whole_lines if line.startswith(b'{"level"')]
        return [entry for entry in entries if entry["message"] == "leases"]


def close_breakers(cluster: Cluster) -> None:
    """Close the circuit breakers that a fault has opened, which else stay open for minutes."""
    for item in cluster.query("brake"):
        key = {"pk": item["pk"], "sk": item["sk"]}
        cluster.client("dynamodb").delete_item(TableName=f"regrow-{cluster.name}", Key=key)
