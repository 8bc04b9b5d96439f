"""Decide whether other Nodes can take the pods of a machine. Pure.

This filter knows selectors, taints and volumes. `placement.py` adds what depends on other pods.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice

from functions.domain.disruption.volumes import Volume
from functions.domain.etcd.ending import Needed
from functions.domain.objects.resources import InstanceId, Node, Pod, Taint

# Kubernetes sets these taints for a cordon, a fault or pressure, and removes them afterwards.
_OF_STATE = "node.kubernetes.io/"


@dataclass(frozen=True)
class Workers:
    """`nodes` has the Nodes of all workers that run and that no group terminates.

    Those of other owners count too, and so do workers in standby or in a launch hook. `staying`
    also has the Nodes of control planes, and tainted ones of other owners.
    """

    nodes: Mapping[InstanceId, Node]
    zones: Mapping[InstanceId, str | None]
    staying: tuple[Node, ...] = ()

    @cached_property
    def serving(self) -> tuple[Node, ...]:
        return tuple(node for node in self.staying if node.ready and not node.unschedulable)

    def without(self, machines: Set[InstanceId]) -> Workers:
        names = {self.nodes[one].name for one in machines if one in self.nodes}
        if not names:
            return self
        nodes = {one: node for one, node in self.nodes.items() if one not in machines}
        staying = tuple(node for node in self.staying if node.name not in names)
        return replace(self, nodes=nodes, staying=staying)

    def has_place(
        self,
        pod: Pod,
        volumes: Collection[Volume],
        own: Node,
        rivals: Set[InstanceId],
        at_once: int,
    ) -> bool:
        """Return whether another Node can run the pod, if `at_once` of `own` and `rivals` go."""
        others = (node for node in self.serving if node.name != own.name and fits(pod, node))
        places = (node for node in others if all(volume.admits(node) for volume in volumes))
        found = [node.name for node in islice(places, at_once)]
        if len(found) == at_once:
            return True
        return not {self.nodes[one].name for one in rivals if one in self.nodes}.issuperset(found)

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
                    "Check the controller that should remove it. If the taint is meant to stay, "
                    "give it to the old Nodes too.",
                )
        return None

    def last_of_zones(
        self, candidates: Collection[InstanceId], *, at_once: int
    ) -> dict[InstanceId, Needed]:
        """Return one worker for each zone that must keep one, if any `at_once` candidates go."""
        by_zone: dict[str | None, tuple[InstanceId, Needed]] = {}
        for machine in sorted(candidates):
            zone = self.zones.get(machine)
            if zone not in by_zone and (needed := self.last_of_zone(machine, candidates, at_once)):
                by_zone[zone] = machine, needed
        return dict(by_zone.values())

    def last_of_zone(
        self,
        machine: InstanceId,
        rivals: Collection[InstanceId],
        at_once: int,
        *,
        in_pool: bool = False,
    ) -> Needed | None:
        """Return why its zone needs the worker, if any `at_once` of it and its `rivals` may go.

        An attached volume may be one of EBS, which cannot leave its zone. This rule needs no
        PersistentVolumes. With `in_pool`, only a worker with the same taints can stand for it.
        """
        node, zone = self.nodes.get(machine), self.zones.get(machine)
        if node is None or not node.has_volumes_attached:
            return None
        there = (one for one in self.nodes if one != machine and self.zones.get(one) == zone)
        heirs = (one for one in there if not self.successor_blocker(one, [machine]))
        if in_pool:
            heirs = (one for one in heirs if _pool(self.nodes[one]) == _pool(node))
        enough = list(islice(heirs, at_once))
        if len(enough) == at_once or any(one not in rivals for one in enough):
            return None
        return Needed(f"{machine} is the last worker in {zone}, where pods have volumes")


def fits(pod: Pod, node: Node, *, after_recovery: bool = False) -> bool:
    """Return whether the pod's selectors and tolerations admit the Node.

    With `after_recovery`, the taints of a cordon or a fault do not count.
    """
    taints = (one for one in node.taints if one.effect != "PreferNoSchedule")
    return all(selector.admits(node.name, node.labels) for selector in pod.selectors) and all(
        (after_recovery and taint.key.startswith(_OF_STATE))
        or any(toleration.matches(taint) for toleration in pod.tolerations)
        for taint in taints
    )


def lasting_taints(node: Node) -> list[Taint]:
    """Return the taints that keep pods away, but not those of a cordon or a fault."""
    blocking = (one for one in node.taints if one.effect != "PreferNoSchedule")
    return [one for one in blocking if not one.key.startswith(_OF_STATE)]


def _pool(node: Node) -> set[str]:
    return set(map(_as_text, lasting_taints(node)))


def _blocking_taints(node: Node) -> set[str]:
    return {_as_text(one) for one in node.taints if one.effect != "PreferNoSchedule"}


def _as_text(taint: Taint) -> str:
    value = f"={taint.value}" if taint.value else ""
    return f"{taint.key}{value}:{taint.effect}"
