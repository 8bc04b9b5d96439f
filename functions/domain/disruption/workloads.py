"""The pods, volumes and PDBs that the gate knows about some machines. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field
from functools import cache, cached_property

from functions.domain.disruption.other_workers import Workers
from functions.domain.disruption.placement import Room
from functions.domain.disruption.volumes import Volume, holders
from functions.domain.machine.unplaced_pods import DrainRecord
from functions.domain.objects.node_selectors import HOSTNAME_LABEL
from functions.domain.objects.resources import InstanceId, Node, Pod


@dataclass(frozen=True)
class Workloads:
    """What runs on the machines that Regrow may disrupt. `observe_workloads.py` reads it.

    - `pods`: the pods of each of these machines. They are empty if no question needs them.
    - `budgets`: the Nodes of each PDB that allows no eviction.
    - `neighbours`: all pods in the namespaces of disposable local volumes.
    - `launch_obstacle`: why their group is known to be unable to launch a machine.
    - `unscheduled`: the pods without a Node, if one of these machines is being drained.
    - `room` and `drains`: where their pods can go, and what their earlier drains have shown.
    """

    workers: Workers
    pods: Mapping[InstanceId, tuple[Pod, ...]] = field(default_factory=dict)
    volumes: tuple[Volume, ...] = ()
    budgets: Mapping[str, frozenset[str]] = field(default_factory=dict)
    neighbours: tuple[Pod, ...] = ()
    launch_obstacle: str | None = None
    unscheduled: tuple[Pod, ...] = ()
    room: Room = field(default_factory=Room)
    drains: Mapping[InstanceId, DrainRecord] = field(default_factory=dict)

    @cached_property
    def _by_claim(self) -> Mapping[str, Volume]:
        return {volume.claim: volume for volume in self.volumes}

    @cached_property
    def _holders(self) -> Mapping[Volume, frozenset[str]]:
        return holders(self.volumes, self.workers.staying)

    @cached_property
    def _only_on(self) -> Mapping[str, list[Volume]]:
        """Return, by the name of each Node, the volumes that no other Ready Node can use.

        Nodes with the same host name label count as one, because a kubelet may set any such label.
        """
        ready = {node.name for node in self.workers.staying if node.ready}
        host = {one.name: one.labels.get(HOSTNAME_LABEL, one.name) for one in self.workers.staying}

        # Thousands of volumes may admit the same thousands of Nodes.
        @cache
        def last_of(names: frozenset[str]) -> list[str]:
            copies = {host[name] for name in names & ready}
            return [name for name in names if len(copies) < 2 and copies <= {host[name]}]

        found: dict[str, list[Volume]] = {}
        for volume, names in self._holders.items():
            for name in last_of(names):
                found.setdefault(name, []).append(volume)
        return found

    def has_local_volumes(self, node: Node) -> bool:
        """Return whether `local_volumes` may find any. This needs no pods."""
        return node.name in self._only_on

    def local_volumes(self, machine: InstanceId, node: Node) -> list[Volume]:
        """Return the volumes whose data would be lost with the machine.

        Ephemeral volumes and those that only DaemonSets use belong to the Node, and do not count.
        """
        pods = self.pods[machine]
        ignored = _claims(pod for pod in pods if pod.is_daemonset)
        ignored -= _claims(pod for pod in pods if not pod.is_daemonset)
        ignored.update(claim for pod in pods for claim in pod.ephemeral_claims)
        return [one for one in self._only_on.get(node.name, ()) if one.claim not in ignored]

    def left_by(self, names: Set[str]) -> list[Volume]:
        """Return the volumes that ask for a deleted Node by one of these names."""
        lost = (volume for volume, admitted in self._holders.items() if not admitted)
        return [volume for volume in lost if not names.isdisjoint(volume.affinity.values)]

    def could_lose_all_copies(self, node: Node, at_once: int) -> bool:
        """Return whether the Node shares a volume with so few others that all might go at once."""
        admitted = self._holders.values() if at_once > 1 else ()
        return any(node.name in names and 1 < len(names) <= at_once for names in admitted)

    def volumes_of(self, pod: Pod) -> list[Volume]:
        """Return the pod's volumes that only some Nodes can use."""
        return [self._by_claim[claim] for claim in pod.claims if claim in self._by_claim]

    def has_unknown_volumes(self, machine: InstanceId, node: Node) -> bool:
        """Return whether volumes are attached to the Node, but no affinity says where they go."""
        return node.has_volumes_attached and not any(map(self.volumes_of, self.pods[machine]))

    def lost_claims(self, namespace: str) -> list[str]:
        """Return the claims of local volumes whose Node is gone or leaves."""
        lost = (volume for volume, names in self._holders.items() if not names)
        return sorted(volume.claim for volume in lost if volume.namespace == namespace)


def _claims(pods: Iterable[Pod]) -> set[str]:
    return {claim for pod in pods for claim in pod.claims}
