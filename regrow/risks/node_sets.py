"""Ask thousands of Nodes one question at once. Pure.

A set of Nodes is an integer with one bit for each Node, so that `&` and `|` combine the answers.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, reduce
from operator import and_, or_

from functions.domain.disruption.other_workers import fits
from functions.domain.objects.node_selectors import NAME_FIELD, NodeSelector, Requirement
from functions.domain.objects.resources import Node, Pod, Taint, Toleration

NodeSet = int


def union(sets: Iterable[NodeSet]) -> NodeSet:
    return reduce(or_, sets, 0)


class NodeSets:
    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self.bit = {node.name: 1 << number for number, node in enumerate(nodes)}
        self.all: NodeSet = (1 << len(nodes)) - 1
        self._tainted: defaultdict[tuple[Taint, ...], NodeSet] = defaultdict(int)
        for node in nodes:
            taints = tuple(replace(one, time_added=None) for one in node.taints)
            self._tainted[taints] |= self.bit[node.name]
        self._tolerated: dict[tuple[Toleration, ...], NodeSet] = {}
        self.domains = cache(self._domains)
        self.having = cache(lambda key: union(self.domains(key).values()))
        self._meeting = cache(self._meet)

    def of(self, nodes: Iterable[Node]) -> NodeSet:
        return union(self.bit[node.name] for node in nodes)

    def last(self, nodes: NodeSet) -> Node:
        return self._nodes[nodes.bit_length() - 1]

    def members(self, nodes: NodeSet) -> Iterator[Node]:
        while nodes:
            yield (node := self.last(nodes))
            nodes ^= self.bit[node.name]

    def admitted(self, selectors: Iterable[NodeSelector]) -> NodeSet:
        """Return the Nodes that all these selectors admit."""
        each = (
            union(reduce(and_, map(self._meeting, term)) for term in selector.terms if term)
            for selector in selectors
        )
        return reduce(and_, each, self.all)

    def tolerated(self, pod: Pod) -> NodeSet:
        if pod.tolerations not in self._tolerated:
            anywhere = replace(pod, selectors=())
            alike = self._tainted.values()
            found = union(nodes for nodes in alike if fits(anywhere, self.last(nodes)))
            self._tolerated[pod.tolerations] = found
        return self._tolerated[pod.tolerations]

    def _domains(self, key: str) -> Mapping[str, NodeSet]:
        """Return the Nodes by their value of this label."""
        found: dict[str, NodeSet] = {}
        for node in self._nodes:
            if (value := domain_of(node, key)) is not None:
                found[value] = found.get(value, 0) | self.bit[node.name]
        return found

    def _meet(self, requirement: Requirement) -> NodeSet:
        """Nodes with the same value of its label get the same answer, so ask only one of them."""
        domains = self.domains(requirement.key)
        if requirement.operator in ("In", "NotIn"):
            named = union(domains.get(value, 0) for value in requirement.values)
            return named if requirement.operator == "In" else self.all ^ named
        alike = filter(None, (*domains.values(), self.all ^ self.having(requirement.key)))
        asked = ((nodes, self.last(nodes)) for nodes in alike)
        return union(nodes for nodes, one in asked if requirement.matches(one.name, one.labels))


def domain_of(node: Node, key: str) -> str | None:
    return node.name if key == NAME_FIELD else node.labels.get(key)


@dataclass
class Amounts:
    """A number for each Node, as a bit-sliced index: `digits[n]` has those whose bit n is set."""

    digits: list[NodeSet]

    def change(self, node: NodeSet, old: int, new: int) -> None:
        """A negative number counts as zero."""
        flipped = max(old, 0) ^ max(new, 0)
        self.digits += [0] * (flipped.bit_length() - len(self.digits))
        while flipped:
            digit = flipped.bit_length() - 1
            self.digits[digit] ^= node
            flipped ^= 1 << digit

    def at_least(self, amount: int) -> NodeSet:
        """Return the Nodes that have this positive amount, or more."""
        if amount.bit_length() > len(self.digits):
            return 0
        lowest = (amount & -amount).bit_length()
        found, amount = self.digits[lowest - 1], amount >> lowest
        for nodes in self.digits[lowest:]:
            found = found & nodes if amount & 1 else found | nodes
            amount >>= 1
        return found

    def largest(self, among: NodeSet) -> NodeSet:
        for nodes in reversed(self.digits):
            among = among & nodes or among
        return among
