"""Find a place on other Nodes for the pods of a machine. Pure.

This is no scheduler. It knows selectors, taints, volumes, requests, host ports and required
anti-affinity, on a bounded number of Nodes. For all other rules, a drain watches the real one.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain, islice, tee, zip_longest

from functions.domain.disruption.other_workers import fits
from functions.domain.disruption.volumes import Volume
from functions.domain.machine.unplaced_pods import Lack, Places
from functions.domain.objects.node_selectors import HOSTNAME_LABEL
from functions.domain.objects.pod_needs import (
    PODS,
    UNIT,
    AntiAffinity,
    Resources,
    amount_text,
    request_text,
)
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Node, Pod

_PORT, _ANTI_AFFINITY = "a host port", "anti-affinity"
_Label = tuple[str, str]


@dataclass(frozen=True)
class Room:
    """The Nodes that may take pods, and what runs on those that were read.

    - `targets`: Ready Nodes that are neither cordoned nor about to be disrupted, the newest first.
    - `traps`: Nodes that the scheduler chooses although they start no pods.
    - `nodes`: all Nodes by their names.
    - `pods`: the pods on some of the targets and traps.
    - `repelling`: the pods that an anti-affinity across Nodes selects, wherever they run.
    - `volumes`: the volume of each claim, if it has an affinity. None if they could not be read.
    - `successors`: one of these Nodes comes if the worker in question is replaced.
    - `daemons`: the pods that it has from its start.
    - `unscheduled`: the pods that would take its room first.
    """

    targets: tuple[Node, ...] = ()
    traps: tuple[Node, ...] = ()
    nodes: Mapping[str, Node] = field(default_factory=dict)
    pods: Mapping[str, tuple[Pod, ...]] = field(default_factory=dict)
    repelling: tuple[Pod, ...] = ()
    volumes: Mapping[str, Volume] | None = field(default_factory=dict)
    successors: tuple[Node, ...] = ()
    daemons: tuple[Pod, ...] = ()
    unscheduled: tuple[Pod, ...] = ()

    def worth_reading(self, pods: Iterable[Pod], excluded: Set[str], most: int) -> list[str]:
        """Return unread Nodes that could take these pods. Each kind of pod gets its share."""
        unread = [
            one for one in self.targets if one.name not in self.pods and one.name not in excluded
        ]
        kinds = {(self.reach_of(pod), frozenset(pod.requests.items())): pod for pod in pods}
        scans: dict[object, Iterator[Node]] = {}

        def candidates(pod: Pod) -> Iterator[str]:
            # Pods that differ only in their requests share one scan of the Nodes.
            reach, scan = self.reach_of(pod), (node for node in unread if self.reaches(pod, node))
            scans[reach], reached = tee(scans.get(reach, scan))
            first = list(islice(reached, 1))
            large = (node for node in chain(first, reached) if not _exceeds(pod, node.allocatable))
            # A Node that is too small still shows how much is free.
            return (node.name for node in chain(large, first))

        in_turn = chain.from_iterable(zip_longest(*map(candidates, kinds.values())))
        found = dict.fromkeys(one.name for one in self.traps if one.name not in self.pods)
        for name in filter(None, in_turn):
            found[name] = None
            if len(found) >= most:
                break
        return list(found)

    def places(
        self,
        own: Node,
        pods: Collection[Pod],
        *,
        excluded: Set[str] = frozenset(),
        ahead: Sequence[Pod] = (),
        refusals: Mapping[str, str] | None = None,
        disposed: Set[str] = frozenset(),
    ) -> Places:
        """Pack the pods that a drain of `own` evicts, so that no two get the same room.

        The pods `ahead` get their room first. `refusals` has the scheduler's message for owners
        that it could not place. `disposed` has the claims of disposable local volumes.
        """
        rules = excluded, refusals or {}, disposed
        found = self._places(own, pods, ahead, *rules)
        if not self.successors or any(lack.pod.has_other_rules for lack in found.lacks.values()):
            return found
        for successor in self.successors:
            larger = self._with(successor)._places(own, pods, (*ahead, *self.unscheduled), *rules)
            if not all(lack.is_bound for lack in larger.lacks.values()):
                return found
        return found.with_successor(fits=True)

    def _with(self, successor: Node) -> Room:
        return replace(
            self,
            targets=(successor, *self.targets),
            nodes={**self.nodes, successor.name: successor},
            pods={**self.pods, successor.name: self.daemons},
        )

    def _places(
        self,
        own: Node,
        pods: Collection[Pod],
        ahead: Sequence[Pod],
        excluded: Set[str],
        refusals: Mapping[str, str],
        disposed: Set[str],
    ) -> Places:
        empty = Packing(self, own, excluded)
        # Pods of a negative priority only keep room free for others.
        serving = [pod for pod in pods if pod.serves and pod.priority >= 0]
        lacks, movable = {}, []
        for pod in sorted(serving, key=empty.difficulty):
            if reason := self._why_tied(pod, refusals, disposed):
                lacks[pod.uid] = Lack(pod, reason, _is_bound(pod, disposed))
            elif trap := empty.trap(pod):
                reason = f"could be scheduled on {trap.name}, which starts no pods"
                lacks[pod.uid] = Lack(pod, reason, has_trap=True)
            else:
                movable.append(pod)
        packing = empty.filled((*ahead, *movable))
        if not all(pod in packing.placed for pod in movable if empty.nodes_for(pod)):
            # Not all fit, so let as many as possible move.
            small = empty.filled((*ahead, *sorted(movable, key=size_of)))
            packing = max(small, packing, key=lambda one: len(one.placed))
        for pod in (pod for pod in movable if pod not in packing.placed):
            lacks[pod.uid] = Lack(pod, packing.lack(pod), _is_bound(pod, disposed))
        placed = [pod for pod in packing.placed if pod.serves and pod not in ahead]
        placed.sort(key=lambda pod: pod.is_system_critical)
        filled = len({packing.placed[pod].name for pod in placed})
        others = [pod for pod in pods if not (pod in serving or pod.is_terminating)]
        if empty.are_sure(placed, [*ahead, *others]):
            is_sure = not any(pod.has_other_rules for pod in placed)
            return Places(lacks, is_sure=is_sure, nodes=filled)
        # A pod that cannot start here must not wait for a PDB of the others.
        idle = (pod for pod in others if not pod.lacks_sandbox)
        later = (*placed[empty.next_wave(placed, ahead) :], *idle)
        return Places(lacks, tuple(pod.uid for pod in later), is_sure=False, nodes=filled)

    def has_room(self, pod: Pod, node: Node) -> bool:
        """Return whether the pod could run on this Node if it were not cordoned."""
        packing = Packing(self, None, frozenset())
        return self.reaches(pod, node, after_recovery=True) and not packing.obstacle(pod, node)

    def reaches(self, pod: Pod, node: Node, *, after_recovery: bool = False) -> bool:
        return fits(pod, node, after_recovery=after_recovery) and all(
            volume.admits(node) for volume in self.volumes_of(pod)
        )

    def volumes_of(self, pod: Pod) -> list[Volume]:
        known = self.volumes or {}
        return [known[claim] for claim in pod.claims if claim in known]

    def reached(self, pod: Pod) -> Set[str]:
        """Return the targets that were read, and that the pod `reaches`."""
        reach = self.reach_of(pod)
        if reach not in self._reached:
            self._reached[reach] = {one.name for one in self.read if self.reaches(pod, one)}
        return self._reached[reach]

    def reach_of(self, pod: Pod) -> object:
        """Return a key that is equal for pods which reach the same Nodes."""
        affinities = frozenset(volume.affinity for volume in self.volumes_of(pod))
        return pod.selectors, pod.tolerations, affinities

    def _why_tied(self, pod: Pod, refusals: Mapping[str, str], disposed: Set[str]) -> str | None:
        if pod.owner is None:
            return "has no controller that would create it again"
        if not disposed.isdisjoint(pod.claims):
            return "has a local volume"
        if pod.claims and self.volumes is None:
            return "has a volume, and Regrow cannot read where that may go"
        if pod.owner in refusals:
            return f"found no Node after an eviction. The scheduler said: {refusals[pod.owner]}"
        return None

    @cached_property
    def _reached(self) -> dict[object, Set[str]]:
        return {}

    @cached_property
    def read(self) -> list[Node]:
        return [one for one in self.targets if one.name in self.pods]

    @cached_property
    def free(self) -> Mapping[str, Resources]:
        """Return what each Node that was read has left."""
        # Only a kubelet that has not reported yet names no limit of pods.
        return {
            name: _less({PODS: 2**63, **self.nodes[name].allocatable}, filter(takes_room, pods))
            for name, pods in self.pods.items()
        }

    @cached_property
    def neighbours(self) -> _Neighbours:
        """Return the known pods that take room."""
        read = ((pod, name) for name, pods in self.pods.items() for pod in pods)
        others = ((pod, pod.node_name) for pod in self.repelling if pod.node_name not in self.pods)
        known = ((pod, name) for pod, name in chain(read, others) if name in self.nodes)
        found = _Neighbours()
        for pod, name in known:
            if takes_room(pod):
                found.add(pod, self.nodes[name])
        return found


class _Neighbours:
    """Pods with their Nodes, indexed by their labels and by those that their terms ask for."""

    def __init__(self) -> None:
        self._having: defaultdict[_Label | None, list[tuple[Pod, Node]]] = defaultdict(list)
        self._asking: defaultdict[_Label | None, list[tuple[Pod, Node]]] = defaultdict(list)

    def add(self, pod: Pod, node: Node) -> None:
        for label in (None, *pod.labels.items()):
            self._having[label].append((pod, node))
        for label in chain.from_iterable(map(_asked_for, pod.anti_affinity)):
            self._asking[label].append((pod, node))

    def around(self, pod: Pod) -> Iterator[tuple[Pod, Node]]:
        """Yield at least each pod that repels this one, or that it repels."""
        for label in (None, *pod.labels.items()):
            yield from self._asking.get(label, ())
        for label in chain.from_iterable(map(_asked_for, pod.anti_affinity)):
            yield from self._having.get(label, ())


def _asked_for(term: AntiAffinity) -> Sequence[_Label | None]:
    """Return labels of which each selected pod has one. None stands for any pod."""
    needed = next((one for one in term.selector if one.operator == "In"), None)
    return [(needed.key, value) for value in needed.values] if needed else [None]


class Packing:
    """The room of the Nodes that were read, less that of the pods that are `placed`."""

    def __init__(self, room: Room, own: Node | None, excluded: Set[str]) -> None:
        self._room, self._own, self._excluded = room, own, excluded
        self._own_name = own.name if own else ""
        self.placed: dict[Pod, Node] = {}
        self._left = dict(room.free)
        self._on: defaultdict[str, list[Pod]] = defaultdict(list)
        self._new = _Neighbours()
        self._fitting: dict[str, list[Node]] = {}
        self._closed: dict[str, set[_Label]] = {}

    def filled(self, pods: Iterable[Pod]) -> Packing:
        """Return this empty room after each of the pods has taken the first Node that fits."""
        packing = Packing(self._room, self._own, self._excluded)
        for pod in pods:
            fitting = (one for one in self.nodes_for(pod) if not packing.obstacle(pod, one))
            if node := next(fitting, None):
                packing.place(pod, node)
        return packing

    def place(self, pod: Pod, node: Node) -> None:
        self.placed[pod] = node
        self._left[node.name] = _less(self._left[node.name], [pod])
        self._on[node.name].append(pod)
        self._new.add(pod, node)
        self._closed.clear()

    @cached_property
    def _nodes(self) -> list[Node]:
        own, unusable = self._own, {self._own_name, *self._excluded}
        usable = (one for one in self._room.read if one.name not in unusable)
        # Its own zone comes first, because pods with volumes need no second Node then.
        return sorted(usable, key=lambda node: node.zone != (own and own.zone))

    def _reached(self, pod: Pod) -> list[Node]:
        names = self._room.reached(pod)
        return [node for node in self._nodes if node.name in names]

    def obstacle(self, pod: Pod, node: Node, further: Sequence[Pod] = ()) -> str | None:
        """Return the resource or the rule that keeps the pod off a Node that has `further` pods."""
        left = self._left[node.name]
        if resource := _exceeds(pod, _less(left, further) if further else left):
            return resource
        if pod.host_ports:
            running = filter(takes_room, self._room.pods[node.name])
            there = (*running, *self._on[node.name], *further)
            taken = [port for other in there for port in other.host_ports]
            if any(own.conflicts_with(port) for own in pod.host_ports for port in taken):
                return _PORT
        return _ANTI_AFFINITY if self._repels(pod, node, further) else None

    def _repels(self, pod: Pod, node: Node, further: Sequence[Pod]) -> bool:
        closed = self._closed_to(pod)
        if further:
            closed = closed | _closed_domains(pod, ((one, node) for one in further))
        return bool(closed) and not closed.isdisjoint(node.labels.items())

    def lack(self, pod: Pod) -> str:
        """Return what a pod without a place lacks."""
        reached = self._reached(pod)
        if not reached:
            needs = [*pod.selectors, *(one.affinity for one in self._room.volumes_of(pod))]
            which = f" with {printable(' and '.join(map(str, needs)))}" if needs else ""
            return f"needs another Node{which} that accepts it"
        obstacles = {node.name: self.obstacle(pod, node) or "" for node in reached}
        if _PORT in obstacles.values():
            ports = ", ".join(str(one.port) for one in pod.host_ports)
            return f"needs the host port {ports}, which is in use on each Node with room"
        if _ANTI_AFFINITY in obstacles.values():
            return "needs a Node with room that no anti-affinity rules out"
        resource = Counter(obstacles.values()).most_common(1)[0][0]
        if resource == PODS:
            return "needs a Node that is below its limit of pods"
        most, name = max(
            (self._left[node.name].get(resource, 0), node.name)
            for node in reached
            if obstacles[node.name] == resource
        )
        wanted, free = request_text(resource, pod.requests[resource]), amount_text(resource, most)
        return printable(f"needs {wanted}; the most free is {free} on {name}")

    def trap(self, pod: Pod) -> Node | None:
        for node in self._room.traps:
            is_open = node.name != self._own_name and node.name in self._room.pods
            if is_open and self._room.reaches(pod, node) and not self.obstacle(pod, node):
                return node
        return None

    def difficulty(self, pod: Pod) -> tuple[int, int, int, str]:
        """Return the key by which pods with few places and large requests come first."""
        _, cpu, memory = size_of(pod)
        return len(self.nodes_for(pod)), -cpu, -memory, str(pod)

    def are_sure(self, pods: Sequence[Pod], rivals: Sequence[Pod]) -> bool:
        """Return whether each pod gets a place, wherever the scheduler puts all others.

        Nor may they take the room of an evicted rival, whose successor comes only when it is gone.
        """
        every = [(pod, {node.name for node in self.nodes_for(pod)}) for pod in (*pods, *rivals)]

        def is_sure(pod: Pod) -> bool:
            others = [(one, names) for one, names in every if one is not pod and names]
            return len(self.nodes_for(pod)) > len(others) or any(
                not self.obstacle(pod, node, [one for one, names in others if node.name in names])
                for node in self.nodes_for(pod)
            )

        evicted = (one for one in rivals if pods and one.is_terminating and self.nodes_for(one))
        return all(map(is_sure, (*pods, *evicted)))

    def next_wave(self, pods: Sequence[Pod], ahead: Sequence[Pod]) -> int:
        """Return how many of the first pods may go now.

        A single one waits only for pods that are evicted already, because other drains may stall.
        """
        count = len(pods)
        while count > 1 and not self.are_sure(pods[:count], ahead):
            count //= 2
        evicted = [pod for pod in ahead if pod.is_terminating]
        return count if count > 1 or self.are_sure(pods[:1], evicted) else 0

    def nodes_for(self, pod: Pod) -> list[Node]:
        if pod.uid not in self._fitting:
            self._fitting[pod.uid] = [
                one for one in self._reached(pod) if not self.obstacle(pod, one)
            ]
        return self._fitting[pod.uid]

    def _closed_to(self, pod: Pod) -> set[_Label]:
        if pod.uid not in self._closed:
            known = self._room.neighbours.around(pod)
            staying = ((one, at) for one, at in known if at.name != self._own_name and one != pod)
            self._closed[pod.uid] = _closed_domains(pod, chain(staying, self._new.around(pod)))
        return self._closed[pod.uid]


def _closed_domains(pod: Pod, others: Iterable[tuple[Pod, Node]]) -> set[_Label]:
    """Return the labels of the Nodes that an anti-affinity of the pod or of the others closes."""
    return {
        (term.topology_key, node.labels[term.topology_key])
        for other, node in others
        if pod.anti_affinity or other.anti_affinity
        for holder, selected in ((pod, other), (other, pod))
        for term in holder.anti_affinity
        if term.topology_key in node.labels and term.selects(selected.namespace, selected.labels)
    }


def spans_nodes(pod: Pod) -> bool:
    """Return whether pods on other Nodes can keep it off a Node, as with one replica in a zone."""
    return any(term.topology_key != HOSTNAME_LABEL for term in pod.anti_affinity)


def size_of(pod: Pod) -> tuple[int, int, int]:
    """Return the key by which important and small pods come first."""
    return -pod.priority, pod.requests.get("cpu", 0), pod.requests.get("memory", 0)


def _is_bound(pod: Pod, disposed: Set[str]) -> bool:
    return pod.owner is None or pod.is_pinned or not disposed.isdisjoint(pod.claims)


def takes_room(pod: Pod) -> bool:
    """The scheduler preempts a pod of a negative priority."""
    return not pod.finished and pod.priority >= 0


def _less(free: Resources, pods: Iterable[Pod]) -> Resources:
    left = dict(free)
    for pod in pods:
        left[PODS] -= UNIT
        for name, need in pod.requests.items():
            left[name] = left.get(name, 0) - need
    return left


def _exceeds(pod: Pod, left: Resources) -> str | None:
    """Return the first resource of which the pod needs more than is left."""
    if left.get(PODS, UNIT) < UNIT:
        return PODS
    for name, need in pod.requests.items():
        if 0 < need > left.get(name, 0):
            return name
    return None
