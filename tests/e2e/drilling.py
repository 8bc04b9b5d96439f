"""Run a drill, and check the order of its milestones."""

from __future__ import annotations

import json
from itertools import pairwise
from typing import Any

from lab.drills.kinds import KINDS
from lab.drills.run import run
from regrow.checks.observer import WATCHED_LATE_S
from tests.e2e.scene import Scene

COMES = [
    "launched",
    "hook",
    "minted",
    "requested",
    "approved_client",
    "ready",
    "requested_serving",
    "approved_serving",
    "in_service",
]
DIES = ["event", "held", "terminated", "tainted", "node_gone", "pods_ready"]


def drill(scene: Scene, name: str) -> dict[str, Any]:
    record = run(scene.cluster, KINDS[name], print)
    print(record["explained"])
    assert [finding for finding in record["findings"] if not finding["kept"]] == []
    assert record["healed"]
    assert json.loads(json.dumps(record)) == record
    assert (record["drill"], record["delays"]) == (name, "instant")
    assert all(seconds >= 0 for seconds in record["milestones"].values()), record["milestones"]
    return record


def assert_in_order(record: dict[str, Any], *milestones: str) -> None:
    at = [record["milestones"][milestone] for milestone in milestones]
    assert all(one <= next_one + WATCHED_LATE_S for one, next_one in pairwise(at)), record[
        "milestones"
    ]
