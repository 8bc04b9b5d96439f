"""Find where the pods of lost Nodes would go. Pure.

This is the `Packing` of the drains, with three differences. It finds Nodes in indexes, because it
packs each pod of the cluster. It knows topology spread and affinity to pods. And it tries several
orders, because the scheduler gets all pods at once, while a drain can choose the best order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from random import Random

from functions.domain.disruption.placement import Packing, Room, size_of, takes_room
from functions.domain.objects.pod_needs import PODS, UNIT
from functions.domain.objects.resources import Node, Pod
from regrow.risks.answer import Cause
from regrow.risks.facts import Facts
from regrow.risks.node_sets import Amounts, NodeSet, NodeSets
from regrow.risks.pod_rules import Counts, rules_of

# Small clusters get further, random orders. Each costs as much as packing all pods twice.
_MOST_RANDOM_ORDERS, _PODS_IN_RANDOM_ORDERS = 20, 2500


@dataclass(frozen=True)
class Loss:
    """One Node, or all Nodes of a `zone`.

    A lost Node is deleted. Those of a zone stay as NotReady, because in an outage nobody knows
    whether their machines still run.
    """

    nodes: tuple[Node, ...]
    zone: str | None = None


class Cluster:
    """The room of all Nodes, with its indexes."""

    def __init__(self, facts: Facts) -> None:
        on: dict[str, list[Pod]] = {node.name: [] for node in facts.nodes}
        for pod in facts.pods:
            on[pod.node_name].append(pod)
        self.room = Room(
            targets=tuple(node for node in facts.nodes if node.ready and not node.unschedulable),
            nodes={node.name: node for node in facts.nodes},
            pods={name: tuple(pods) for name, pods in on.items()},
            volumes=None if facts.volumes is None else {one.claim: one for one in facts.volumes},
        )
        self.sets = NodeSets(facts.nodes)
        self.targets = self.sets.of(self.room.targets)
        self.rules = rules_of(self.room, self.sets, facts)
        self.free = {name: Amounts([]) for pod in facts.pods for name in pod.requests}
        self.free |= {PODS: Amounts([]), "cpu": Amounts([])}
        for node, free in self.room.free.items():
            for name, amounts in self.free.items():
                amounts.change(self.sets.bit[node], 0, free.get(name, 0))
        self.with_free = lru_cache(4096)(lambda name, need: self.free[name].at_least(need))
        affordable = _PODS_IN_RANDOM_ORDERS // max(1, len(facts.pods))
        self._random_orders = min(_MOST_RANDOM_ORDERS, affordable)

    def attempts(self, loss: Loss, pods: Sequence[Pod]) -> Iterator[Rescheduling]:
        """Yield what becomes of these pods in several orders. Higher priorities always go first."""
        lost, counts = self.sets.of(loss.nodes), Counts(self.sets)
        for node in loss.nodes:
            for pod in filter(takes_room, self.room.pods[node.name]):
                counts.add(self.rules[pod.uid], node, -1)

        def start() -> Rescheduling:
            return Rescheduling(self, lost, 0 if loss.zone else lost, counts)

        first = start()
        choices = {pod.uid: first.open_to(pod).bit_count() for pod in pods}
        hopeless = [pod for pod in pods if not choices[pod.uid]]
        # This is the worst order, because pods with many choices take the room of those with few.
        order = [pod for pod in pods if choices[pod.uid]]
        if not self._random_orders and all(choices[pod.uid] > len(pods) for pod in order):
            # Each has more Nodes than all others can fill, so only rules between pods may stop one.
            order = [pod for pod in order if self.rules[pod.uid].concern_other_pods]
        order.sort(key=lambda pod: (-choices[pod.uid], size_of(pod)))
        yield first.run(order, hopeless)
        if len(order) < 2 or (len(first.placed) == len(order) and not self._random_orders):
            return
        yield start().run(order[::-1], hopeless)
        random = Random(0)  # noqa: S311
        for number in range(self._random_orders):
            # The scheduler's scores also prefer other Nodes than the emptiest.
            choose = random.choice if number % 2 else None
            yield start().run(random.sample(order, len(order)), hopeless, choose)


class Rescheduling(Packing):
    """One attempt to place pods on the Nodes that are not `lost`. `stuck` has those without one."""

    def __init__(self, cluster: Cluster, lost: NodeSet, deleted: NodeSet, counts: Counts) -> None:
        super().__init__(cluster.room, None, frozenset())
        self._sets, self._rules = cluster.sets, cluster.rules
        self._lost, self._deleted, self._targets = lost, deleted, cluster.targets & ~lost
        self._counts = Counts(cluster.sets, counts)
        self._free = {name: Amounts(list(one.digits)) for name, one in cluster.free.items()}
        self._with_free_at_first = cluster.with_free
        self._filled: NodeSet = 0
        self.stuck: list[Pod] = []

    def run(
        self,
        order: Sequence[Pod],
        hopeless: Sequence[Pod],
        choose: Callable[[list[Node]], Node] | None = None,
    ) -> Rescheduling:
        """Give each pod the Node with the most free CPU, or the one that `choose` returns."""
        waiting = sorted(order, key=lambda pod: -pod.priority)
        while waiting:
            later: list[Pod] = []
            placed = len(self.placed)
            for pod in waiting:
                rules, open_to = self._rules[pod.uid], self.open_to(pod)
                nodes = self._counts.near_enough(rules, open_to)
                nodes = self._counts.within_skew(rules, nodes, self._lost, self._deleted)
                if nodes and choose:
                    self.place(pod, choose(list(self._sets.members(nodes))))
                elif nodes:
                    self.place(pod, self._sets.last(self._free["cpu"].largest(nodes)))
                else:
                    (later if open_to else self.stuck).append(pod)
            # A spread or an affinity may allow a pod after others have been placed.
            waiting = later if len(self.placed) > placed else []
            self.stuck += () if waiting else later
        self.stuck += hopeless
        return self

    def place(self, pod: Pod, node: Node) -> None:
        before = self._left[node.name]
        super().place(pod, node)
        after, bit = self._left[node.name], self._sets.bit[node.name]
        self._filled |= bit
        for name in (PODS, *pod.requests):
            self._free[name].change(bit, before.get(name, 0), after[name])
        self._counts.add(self._rules[pod.uid], node, 1)

    def open_to(self, pod: Pod) -> NodeSet:
        """Return the Nodes that the pod reaches, and where it meets no `obstacle`."""
        rules = self._rules[pod.uid]
        return self._counts.without(rules.ports + rules.repelled_by, self._with_room(pod))

    def cause(self, pod: Pod) -> Cause:
        """Return the first rule that leaves a stuck pod no Node."""
        rules = self._rules[pod.uid]
        if not rules.admitted & self._targets:
            return "pinned" if pod.is_pinned else "no-node"
        if not rules.reached & self._targets:
            return "volume"
        if not (nodes := self._with_room(pod)):
            return "room"
        if not (nodes := self._counts.without(rules.ports, nodes)):
            return "host-port"
        if not (nodes := self._counts.without(rules.repelled_by, nodes)):
            return "anti-affinity"
        return "spread" if self._counts.near_enough(rules, nodes) else "affinity"

    def _with_room(self, pod: Pod) -> NodeSet:
        nodes = self._rules[pod.uid].reached & self._targets
        for name, need in (*pod.requests.items(), (PODS, UNIT)):
            if nodes and need > 0:
                nodes &= self._with_free_at_first(name, need)
                # Only the Nodes that have taken a pod have less than at first.
                if nodes & self._filled:
                    nodes &= self._free[name].at_least(need)
        return nodes

    def _reached(self, pod: Pod) -> list[Node]:
        """Return only the Node that shows best what the pod lacks, because `lack` tries each."""
        rules = self._rules[pod.uid]
        if nodes := self._with_room(pod):
            return [self._sets.last(self._counts.without(rules.ports, nodes) or nodes)]
        nodes, short = rules.reached & self._targets, {}
        for name, need in ((PODS, UNIT), *pod.requests.items()):
            if need > 0:
                short[name] = nodes & ~self._free[name].at_least(need)
                nodes ^= short[name]
        name = max(short, key=lambda one: short[one].bit_count())
        return [self._sets.last(self._free[name].largest(short[name]))] if short[name] else []

    def _repels(self, pod: Pod, node: Node, further: Sequence[Pod]) -> bool:  # noqa: ARG002
        tallies = self._rules[pod.uid].repelled_by
        return not self._counts.without(tallies, self._sets.bit[node.name])
