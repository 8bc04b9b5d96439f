"""Turn the scheduling rules of all pods into sets of Nodes. Pure.

Host ports, affinity, anti-affinity and topology spread all ask how many pods of some kind a domain
has. A domain is the Nodes with one value of a label. So one `Tally` serves them all.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cache, reduce
from itertools import islice
from operator import and_

from functions.domain.disruption.placement import Room, takes_room
from functions.domain.objects.node_selectors import NAME_FIELD
from functions.domain.objects.pod_needs import AntiAffinity, HostPort
from functions.domain.objects.resources import Node, Pod
from regrow.risks.facts import Facts, Spread
from regrow.risks.label_index import LabelIndex
from regrow.risks.node_sets import NodeSet, NodeSets, domain_of, union


@dataclass(eq=False, slots=True)
class Tally:
    """How many pods of one kind each domain of the label `key` has. Only pods on `nodes` count.

    `levels` has the Nodes by the count of their domain, for each count but zero.
    """

    key: str
    nodes: NodeSet
    counts: dict[str, int] = field(default_factory=dict)
    levels: dict[int, NodeSet] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Rules:
    """The rules of one pod.

    - `admitted`: the Nodes that its selectors and tolerations admit.
    - `reached`: those of them that can also use its volumes.
    - `ports` and `repelled_by`: it needs a domain that has no pod of these tallies.
    - `attracted_by`: it needs a domain that has a pod of this tally.
    - `counts_in`: the tallies that count this pod.
    """

    admitted: NodeSet
    reached: NodeSet
    ports: tuple[Tally, ...]
    repelled_by: tuple[Tally, ...]
    attracted_by: Tally | None
    spreads: tuple[tuple[Spread, Tally], ...]
    counts_in: tuple[Tally, ...]

    @property
    def concern_other_pods(self) -> bool:
        return bool(self.repelled_by or self.attracted_by or self.spreads or self.counts_in)


class Counts:
    """The tallies after some pods have left or come. The tallies themselves stay as they are."""

    def __init__(self, sets: NodeSets, start: Counts | None = None) -> None:
        self._sets = sets
        self._counts: dict[tuple[Tally, str], int] = dict(start._counts) if start else {}
        self._levels: dict[Tally, dict[int, NodeSet]] = dict(start._levels) if start else {}

    def add(self, rules: Rules, node: Node, step: int) -> None:
        for tally in rules.counts_in:
            if tally.nodes & self._sets.bit[node.name]:
                domain = domain_of(node, tally.key) or ""
                old = self._counts.get((tally, domain), tally.counts.get(domain, 0))
                self._counts[tally, domain] = old + step
                levels = self._levels[tally] = dict(self._levels.get(tally, tally.levels))
                _move(levels, self._sets.domains(tally.key)[domain], old, old + step)

    def without(self, tallies: tuple[Tally, ...], nodes: NodeSet) -> NodeSet:
        """Return those Nodes whose domains have no pod of these tallies."""
        for tally in tallies:
            for occupied in self._levels.get(tally, tally.levels).values():
                nodes ^= nodes & occupied
        return nodes

    def near_enough(self, rules: Rules, nodes: NodeSet) -> NodeSet:
        """Return those Nodes that the pod's affinity allows (Kubernetes, interpodaffinity).

        A pod that selects itself may go anywhere while no such pod runs.
        """
        if (tally := rules.attracted_by) is None:
            return nodes
        occupied = union(self._levels.get(tally, tally.levels).values())
        return nodes & (tally.nodes if not occupied and tally in rules.counts_in else occupied)

    def within_skew(self, rules: Rules, nodes: NodeSet, lost: NodeSet, deleted: NodeSet) -> NodeSet:
        """Return those Nodes that the pod's spreads allow (Kubernetes, podtopologyspread).

        A lost Node that is not deleted still counts as a domain, unless the spread honors taints.
        """
        for spread, tally in rules.spreads:
            counted = tally.nodes ^ (tally.nodes & (lost if spread.honors_taints else deleted))
            levels = self._levels.get(tally, tally.levels)
            has_empty = counted & union(levels.values()) != counted
            least = 0
            if not has_empty and self._has_domains(tally.key, counted, spread.min_domains):
                least = min(count for count, there in levels.items() if there & counted)
            most = least + spread.max_skew - (tally in rules.counts_in)
            nodes &= tally.nodes & ~union(there for count, there in levels.items() if count > most)
        return nodes

    def _has_domains(self, key: str, nodes: NodeSet, wanted: int) -> bool:
        if wanted == 1:
            return bool(nodes)
        found = (one for one in self._sets.domains(key).values() if one & nodes)
        return len(list(islice(found, wanted))) == wanted


def _move(levels: dict[int, NodeSet], domain: NodeSet, old: int, new: int) -> None:
    for count in (old, new):
        if count and (nodes := levels.pop(count, 0) ^ domain):
            levels[count] = nodes


def rules_of(room: Room, sets: NodeSets, facts: Facts) -> dict[str, Rules]:
    """Return the rules of each pod by its uid, with tallies of where the pods run."""
    book = _Book(room, sets, facts)
    found = {pod.uid: book.rules(pod) for pod in facts.pods}
    for pod in filter(takes_room, facts.pods):
        node = room.nodes[pod.node_name]
        for tally in found[pod.uid].counts_in:
            if tally.nodes & sets.bit[node.name]:
                domain = domain_of(node, tally.key) or ""
                old = tally.counts.get(domain, 0)
                tally.counts[domain] = old + 1
                _move(tally.levels, sets.domains(tally.key)[domain], old, old + 1)
    return found


class _Book:
    """Has the empty tallies of all rules. Pods with equal rules share one `Rules`."""

    def __init__(self, room: Room, sets: NodeSets, facts: Facts) -> None:
        self._room, self._sets, pods = room, sets, facts.pods
        self._spreads, self._affinities = facts.spreads, facts.affinities
        self._reaches: dict[object, tuple[NodeSet, NodeSet]] = {}
        self._known: dict[object, Rules] = {}
        terms = dict.fromkeys(term for pod in pods for term in pod.anti_affinity)
        every = (*terms, *facts.affinities.values())
        self._selected = {term: self._tally(term.topology_key) for term in every}
        self._holding = {term: self._tally(term.topology_key) for term in terms}
        self._ports = {port: self._tally(NAME_FIELD) for pod in pods for port in pod.host_ports}
        self._conflicting = cache(self._conflicts)
        self._spreading: defaultdict[AntiAffinity, dict[NodeSet, Tally]] = defaultdict(dict)
        # A spread also counts pods that do not have it, so all tallies must exist first.
        spread = (one for one in pods if one.uid in facts.spreads)
        kinds = {(facts.spreads[one.uid], one.selectors, one.tolerations): one for one in spread}
        for pod in kinds.values():
            self._spreads_of(pod)
        self._index = LabelIndex((*self._selected, *self._spreading))

    def rules(self, pod: Pod) -> Rules:
        selecting = tuple(self._index.selecting(pod.namespace, pod.labels))
        reach = self._room.reach_of(pod)
        others = self._spreads.get(pod.uid), self._affinities.get(pod.uid)
        key = reach, selecting, pod.anti_affinity, pod.host_ports, others
        known = self._known.get(key)
        if known is None:
            known = self._known[key] = self._new_rules(pod, reach, selecting)
        return known

    def _new_rules(self, pod: Pod, reach: object, selecting: tuple[AntiAffinity, ...]) -> Rules:
        if reach not in self._reaches:
            admitted = self._sets.admitted(pod.selectors) & self._sets.tolerated(pod)
            usable = self._sets.admitted(one.affinity for one in self._room.volumes_of(pod))
            self._reaches[reach] = admitted, admitted & usable
        repelling = [term for term in selecting if term in self._holding]
        affinity = self._affinities.get(pod.uid)
        return Rules(
            *self._reaches[reach],
            ports=tuple(tally for port in pod.host_ports for tally in self._conflicting(port)),
            repelled_by=(
                *(self._selected[term] for term in pod.anti_affinity),
                *(self._holding[term] for term in repelling),
            ),
            attracted_by=self._selected[affinity] if affinity else None,
            spreads=self._spreads_of(pod),
            counts_in=(
                *(self._ports[port] for port in pod.host_ports),
                *(self._holding[term] for term in pod.anti_affinity),
                *(self._selected[term] for term in selecting if term in self._selected),
                *(one for term in selecting for one in self._spreading.get(term, {}).values()),
            ),
        )

    def _tally(self, key: str) -> Tally:
        return Tally(key, self._sets.having(key))

    def _conflicts(self, port: HostPort) -> list[Tally]:
        return [tally for other, tally in self._ports.items() if port.conflicts_with(other)]

    def _spreads_of(self, pod: Pod) -> tuple[tuple[Spread, Tally], ...]:
        """Only the Nodes that have the keys of all its spreads count for any of them."""
        own, sets = self._spreads.get(pod.uid, ()), self._sets
        labelled = reduce(and_, (sets.having(one.term.topology_key) for one in own), sets.all)
        found = []
        for spread in own:
            nodes = labelled & sets.admitted(pod.selectors if spread.honors_selectors else ())
            nodes &= sets.tolerated(pod) if spread.honors_taints else sets.all
            empty = Tally(spread.term.topology_key, nodes)
            found.append((spread, self._spreading[spread.term].setdefault(nodes, empty)))
        return tuple(found)
