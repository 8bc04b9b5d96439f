"""Takes the frequent snapshots of etcd. Each control plane runs this as `regrow-snapshots`.

The machines share the work through Regrow's table: the first that claims a due snapshot takes it.
So no machine is special, and one that dies, fails or has an older image only leaves the work to the
others. functions/clients/table/snapshot_store.py describes the items.
"""

from __future__ import annotations

import json
import math
import os
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

from .actions import snapshot
from .base.aws import Api
from .base.failures import NodeError
from .base.machine import STATE_FOLDER, Machine, log
from .base.this_machine import on_this_machine
from .etcd_data.etcd_members import Etcd
from .etcd_data.restore_record import RecordFile
from .etcd_data.snapshots import COMPRESSED

TIMER = "snapshot-timer"
KEPT_S = 86_400
IDLE_S = 60.0
LEADER_WAITS_S = 5.0
"""A snapshot loads its member, and each write waits for the leader. So followers come first."""
SHARE_OF_TIME = 0.1
_LOAD_PER_CPU_TIME = 2.0
"""etcd and the kernel work about as long for a snapshot as this program does."""
_LOAD_PER_WAITING = 0.15
"""A busy machine starves a snapshot. That is no load, so it adds little to the interval."""


@dataclass(frozen=True)
class SnapshotTimer:
    """`take` is the action `snapshot`."""

    machine: Machine
    api: Api
    etcd: Etcd
    take: Callable[[str, str], dict[str, Any]]
    restores: RecordFile = field(default_factory=RecordFile)
    clock: Callable[[], float] = time.time
    cpu_clock: Callable[[], float] = lambda: sum(os.times()[:4])

    def run_once(self) -> float:
        """Take a snapshot if it is this machine's turn. Return the seconds until the next look."""
        items = {item["sk"]: item for item in self.api.items(self._table, TIMER)}
        schedule, turn, began_s = items.get("schedule"), items.get("turn", {}), self.clock()
        if schedule is None or schedule["expires_at"] <= began_s:
            return IDLE_S
        every_s = _interval_s(schedule["every_s"], turn.get("took_ms", 0))
        left_s: float = turn.get("began_s", 0) + every_s - began_s
        if left_s > 0:
            return min(left_s, IDLE_S)
        left_s += self._precedence_s()
        if left_s > 0:
            return left_s
        claim = {**turn, "pk": TIMER, "sk": "turn", "began_s": int(began_s)}
        if not self._put(claim, ("began_s", turn.get("began_s", 0))):
            return 0.0
        at = datetime.fromtimestamp(int(began_s), timezone.utc)
        # It replaces yesterday's object, which S3 then deletes a day sooner than an expired one.
        key = f"etcd/frequent/{at:%H%M}.db{COMPRESSED}"
        cpu_before_s = self.cpu_clock()
        try:
            taken = self.take(schedule["bucket"], key)
            error = taken.get("incomplete")
        except (NodeError, OSError) as problem:
            error = str(problem)[-500:]
        cpu_s, waited_s = self.cpu_clock() - cpu_before_s, self.clock() - began_s
        took_ms = int(1000 * max(_LOAD_PER_CPU_TIME * cpu_s, _LOAD_PER_WAITING * waited_s))
        # After a slow snapshot, the next turn may have begun.
        own_turn = ("began_s", claim["began_s"])
        every_s = _interval_s(schedule["every_s"], took_ms)
        if error:
            log(f"the snapshot has failed: {error}")
            # The next turn goes to another machine, even to the leader.
            self._put({**claim, "error": f"{self.machine.node_name}: {error}"}, own_turn)
            return every_s + 2 * LEADER_WAITS_S
        record = {"pk": "frequent-snapshot", "sk": at.isoformat(), "answer": json.dumps(taken)}
        self._put({**record, "every_s": every_s, "expires_at": int(began_s) + KEPT_S})
        self._put({**claim, "took_ms": took_ms, "error": ""}, own_turn)
        return 0.0

    def _precedence_s(self) -> float:
        """Return how long this machine lets others go first. Raise NodeError if its data is unfit.

        A member that a quorum has just confirmed has every earlier write.
        """
        restore = self.restores.read()
        if restore and not restore.is_over:
            raise NodeError("a restore holds this machine")
        membership = self.etcd.confirmed()
        if any(kind == "CORRUPT" for _, kind in membership.alarms):
            raise NodeError("etcd has the alarm CORRUPT")
        leads = len(membership.members) > 1 and self.etcd.own_status().leader == membership.own
        return LEADER_WAITS_S if leads else 0.0

    def _put(self, item: dict[str, Any], expected: tuple[str, int] | None = None) -> bool:
        return self.api.put_item(self._table, item, expected)

    @property
    def _table(self) -> str:
        return f"regrow-{self.machine.cluster}"


def _interval_s(wanted_s: int, took_ms: int) -> int:
    return max(wanted_s, math.ceil(took_ms / 1000 / SHARE_OF_TIME))


def main() -> None:
    machine, api = on_this_machine()
    folder = STATE_FOLDER / "frequent"
    timer = SnapshotTimer(machine, api, Etcd(), lambda bucket, key: snapshot(bucket, key, folder))
    logged = ""
    while True:
        try:
            pause_s, logged = timer.run_once(), ""
        except NodeError as problem:
            if str(problem) != logged:
                log(f"no snapshot is taken: {problem}")
            pause_s, logged = IDLE_S / 2, str(problem)
        time.sleep(pause_s)


if __name__ == "__main__":
    main()
