"""What Regrow says about workloads agrees with their pods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.faults.state_machine.rules import require
from tests.model.world import Call

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster


class ImpactRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        # The Ready pods of each workload at each second in which Regrow has listed them.
        self._ready_at: dict[int, list[list[str | None]]] = {}
        self._seen_told = 0

    def down(self) -> set[str | None]:
        return {pod.workload for pod in self.world.pods} - set(self._ready())

    def before_call(self, call: Call) -> None:
        if call.method == "pods_with":
            self._ready_at.setdefault(int(self.world.now.timestamp()), []).append(self._ready())

    def check(self) -> None:
        told, self._seen_told = self.world.told[self._seen_told :], len(self.world.told)
        crashes = [fields for what, fields in told if what == "incident_check_crashed"]
        require(not crashes, "the sweep cannot measure workloads", *crashes)
        for record in self.world.open_records.values():
            for measure in (one for one in record.measures if one.is_short):
                name, readings = str(measure.workload), self._ready_at.get(measure.until, ())
                counts = [ready.count(name) for ready in readings]
                is_right = not counts or measure.ready in counts
                require(is_right, "a workload's Ready pods are miscounted", measure, counts)
                require(measure.ready < measure.wanted, "a whole workload is short", measure)

    def _ready(self) -> list[str | None]:
        marked = self.world.marked
        ready = (pod for pod in self.world.pods if pod.ready and pod.uid not in marked)
        return [pod.workload for pod in ready if not pod.is_terminating]
