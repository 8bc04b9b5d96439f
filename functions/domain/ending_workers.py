"""Decide whether a healthy worker may end. Pure.

There is one question: can something else take its pods? A terminating instance cannot return to
service, so it must be asked before the termination. `ending.py` does the same for control planes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice

from functions.domain.ending import Needed
from functions.domain.resources import InstanceId, Node, Taint

_GROUP_FOR_ZONE = "Give that zone a group of its own, with at least one worker."


@dataclass(frozen=True)
class Workers:
    """`nodes` has the Nodes of all workers that run and that no group terminates.

    Those of other owners count too, and so do workers in standby or in a launch hook.
    """

    nodes: Mapping[InstanceId, Node]
    zones: Mapping[InstanceId, str | None]

    def ending_blocker(self, machine: InstanceId, successor: InstanceId | None) -> Needed | None:
        """Return why the worker must not end, None if it may.

        Without a `successor`, any other worker may stand for it.
        """
        if successor and (unfit := self.successor_blocker(successor, [machine])):
            return unfit
        if machine not in self.nodes:
            return None
        others = self.nodes.keys() - {machine}
        if not successor and all(self.successor_blocker(one, [machine]) for one in others):
            return Needed(f"no other worker can take the pods of {machine}")
        return self.last_of_zones([machine], at_once=1).get(machine)

    def successor_blocker(self, successor: InstanceId, old: Iterable[InstanceId]) -> Needed | None:
        """Return why the successor cannot take the pods of each old worker, None if it can."""
        node = self.nodes.get(successor)
        if node is None or not node.ready:
            return Needed(f"{successor} has no Ready Node")
        if node.unschedulable:
            return Needed(f"{successor} is cordoned")
        for machine in old:
            known = _blocking_taints(self.nodes[machine]) if machine in self.nodes else None
            if known is not None and (further := _blocking_taints(node) - known):
                return Needed(
                    f"{successor} has the taint {min(further)}, which {machine} lacks",
                    "Check the program that should remove it. If the taint is meant to stay, give "
                    "it to the old Nodes too.",
                )
        return None

    def last_of_zones(
        self, candidates: Collection[InstanceId], *, at_once: int
    ) -> dict[InstanceId, Needed]:
        """Return the workers that must stay, if any `at_once` of the candidates may end.

        A volume of EBS cannot leave its zone, so that zone keeps a worker which can take the pod.
        Shared file systems are not attached to a Node.
        """
        needed: dict[InstanceId, Needed] = {}
        kept_zones = set()
        for machine in sorted(self.nodes.keys() & set(candidates)):
            zone = self.zones.get(machine)
            if zone in kept_zones or not self.nodes[machine].has_volumes_attached:
                continue
            there = (one for one in self.nodes if one != machine and self.zones.get(one) == zone)
            heirs = (one for one in there if not self.successor_blocker(one, [machine]))
            enough = list(islice(heirs, at_once))
            if len(enough) < at_once and all(one in candidates for one in enough):
                reason = f"{machine} is the last worker in {zone}, where pods have volumes"
                needed[machine] = Needed(reason, _GROUP_FOR_ZONE)
                kept_zones.add(zone)
        return needed


def _blocking_taints(node: Node) -> set[str]:
    return {_as_text(one) for one in node.taints if one.effect != "PreferNoSchedule"}


def _as_text(taint: Taint) -> str:
    value = f"={taint.value}" if taint.value else ""
    return f"{taint.key}{value}:{taint.effect}"
