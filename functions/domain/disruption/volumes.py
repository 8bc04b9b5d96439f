"""Find the PersistentVolumes whose data exists on only one Node. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cache
from itertools import chain

from functions.domain.objects.node_selectors import NAME_FIELD, NodeSelector, Requirement
from functions.domain.objects.resources import Group, Node

# With the value `disposable`, Regrow may terminate the group's machines with their local volumes.
LOCAL_VOLUMES_TAG = "regrow:local-volumes"
DISPOSABLE = "disposable"
# Labels with these names say where or what a Node is, not which one. They are those of Kubernetes
# and of the EBS CSI driver. Drivers of local disks each have a label of their own.
_SHARED_LABELS = frozenset(
    {"zone", "zone-id", "region", "partition", "account-id", "outpost-id", "os", "arch"}
)


@dataclass(frozen=True)
class Volume:
    """A bound PersistentVolume that has a node affinity. `claim` is NAMESPACE/NAME.

    The data of a volume that `is_remote`, such as one of EBS, outlives every Node.
    """

    claim: str
    affinity: NodeSelector
    is_remote: bool = False

    @property
    def namespace(self) -> str:
        return self.claim.partition("/")[0]

    @property
    def is_tied_to_nodes(self) -> bool:
        """Return False if it is remote, or if any Node of a zone or region can use it."""
        return not self.is_remote and all(
            any(map(_picks_nodes, term)) for term in self.affinity.terms
        )

    def admits(self, node: Node) -> bool:
        return self.affinity.admits(node.name, node.labels)


def _picks_nodes(requirement: Requirement) -> bool:
    name = requirement.key.rpartition("/")[2]
    return requirement.operator == "In" and name not in _SHARED_LABELS


def are_disposable(group: Group) -> bool:
    """Return whether the group's tag gives up its local volumes. An unknown value means no."""
    return group.tags.get(LOCAL_VOLUMES_TAG, "").strip().lower() == DISPOSABLE


def holders(volumes: Iterable[Volume], nodes: Collection[Node]) -> dict[Volume, frozenset[str]]:
    """Return each volume that is tied to Nodes, with the names of the Nodes that it admits.

    Volumes with the same affinity share one answer, and only the Nodes with a term's rarest label
    are tried. So this is fast for thousands of Nodes and volumes.
    """
    tied = [volume for volume in volumes if volume.is_tied_to_nodes]
    keys = {one.key for volume in tied for term in volume.affinity.terms for one in term}
    index: defaultdict[tuple[str, str | None], list[Node]] = defaultdict(list)
    for node in nodes:
        for key in keys:
            index[key, node.name if key == NAME_FIELD else node.labels.get(key)].append(node)

    def matching(requirement: Requirement) -> list[list[Node]]:
        return [index[requirement.key, value] for value in requirement.values]

    def candidates(term: Iterable[Requirement]) -> Iterable[Node]:
        found = map(matching, filter(_picks_nodes, term))
        fewest = min(found, key=lambda lists: sum(map(len, lists)))
        return chain.from_iterable(fewest)

    @cache
    def admitted(affinity: NodeSelector) -> frozenset[str]:
        tried = chain.from_iterable(map(candidates, affinity.terms))
        return frozenset(node.name for node in tried if affinity.admits(node.name, node.labels))

    return {volume: admitted(volume.affinity) for volume in tied}
