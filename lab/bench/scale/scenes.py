"""The scenes, and the names of the machines in them. The clock stands still at NOW."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from functions.domain.resources import InstanceId
from functions.domain.size_limit import MOST_MACHINES

NOW = datetime(2026, 12, 30, 12, 7, 20, tzinfo=UTC)
BORN = NOW - timedelta(days=3)
SIZES = (100, 1000, MOST_MACHINES)
GROUP_SIZE = 500
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
SUBJECT = 3
"""The number of the machine that a scene is about."""


def machine(number: int) -> InstanceId:
    return InstanceId(f"i-{number:017x}")


def number_of(name: str) -> int:
    return int(name[2:], 16)


def address(number: int) -> str:
    """A probe of a loopback address costs as much processor time as any other."""
    return f"127.{64 + number // 62500}.{number // 250 % 250}.{number % 250 + 4}"


def group_of(number: int) -> str:
    return f"big-workers-{number // GROUP_SIZE}"


def uid(kind: int, number: int) -> str:
    return f"{kind:08x}-0000-4000-8000-{number:012x}"


@dataclass(frozen=True)
class Scene:
    """One call of a handler. It must make the call `proof`, or it has not done the scene's work."""

    what: str
    function: str
    event: dict[str, Any]
    proof: str
    # The Leases of SUBJECT, or of all machines in its zone, have not changed for so long.
    silent_s: int = 0
    is_zone_silent: bool = False
    # Each machine lives one day, and the cluster has run for 30 days.
    has_churn: bool = False

    def silent(self, size: int) -> set[int]:
        if self.is_zone_silent:
            return set(range(0, size, len(ZONES)))
        return {SUBJECT} if self.silent_s else set()


def _queued(*names: str) -> dict[str, Any]:
    bodies = ({"machine": one, "reason": "a scene", "due_s": int(NOW.timestamp())} for one in names)
    return {"Records": [{"receiptHandle": "r", "body": json.dumps(body)} for body in bodies]}


_FIELDS = ("version", "account", "region", "detail", "detail-type", "source", "time", "id")
_SCHEDULE = dict.fromkeys((*_FIELDS, "resources"), "")
_CHECK, _PASS = _queued("leases"), _queued(machine(SUBJECT))
_TEN = _queued(*map(machine, range(0, 30, len(ZONES))))
_SENT, _DELETED, _NODES = "SendMessageBatch", "DELETE pods", "list nodes"
_VOLUMES = "list persistentvolumes"
_HISTORY = {"do": "report", "incidents": True}

SCENES = {
    "sweep": Scene("a quiet sweep", "sweep", _SCHEDULE, "Invoke"),
    "sweep-churn": Scene(
        "the same, if machines live one day", "sweep", _SCHEDULE, "Invoke", has_churn=True
    ),
    "sweep-zone": Scene("the same, in a dark zone", "sweep", _SCHEDULE, "Invoke", 60, True),
    "check": Scene("a quiet check of Leases and hosts", "remediate", _CHECK, "list leases"),
    "check-crash": Scene("a check finds a crashed host", "remediate", _CHECK, _SENT, 5),
    "mark": Scene("a pass marks its pods", "remediate", _PASS, "PATCH status", 5),
    "check-silent": Scene("a check finds a silent Lease", "remediate", _CHECK, _SENT, 30),
    "move": Scene("a pass moves its pods", "remediate", _PASS, _DELETED, 30),
    "repair": Scene("a pass decides a repair", "remediate", _PASS, _NODES, 900, has_churn=True),
    "gate": Scene(
        "the gate permits its replacement", "remediate", _PASS, _VOLUMES, 900, has_churn=True
    ),
    "dead": Scene("a pass cleans up a terminated worker", "remediate", _PASS, _DELETED),
    "waiting": Scene("a pass waits for its replacement", "remediate", _PASS, _NODES),
    "check-zone": Scene("a check finds a dark zone", "remediate", _CHECK, _SENT, 20, True),
    "check-zone-silent": Scene(
        "the same, after the Leases are silent", "remediate", _CHECK, _SENT, 30, True
    ),
    "zone": Scene(
        "the zone pass confirms it", "remediate", _queued("zones"), _SENT, 30, True, has_churn=True
    ),
    "zone-moves": Scene("ten passes move its pods", "remediate", _TEN, _DELETED, 30, True),
    "approve": Scene(
        "`approve`, if a tenth is new", "approve", {}, "list certificatesigningrequests"
    ),
    "status": Scene("`regrow status`", "read", {"do": "explain"}, _NODES, has_churn=True),
    "history": Scene("`regrow history`", "read", _HISTORY, "Query", has_churn=True),
}
