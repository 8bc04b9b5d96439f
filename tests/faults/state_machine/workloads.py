"""What Kubernetes does with pods: a Deployment with a budget, and pods with a volume in one zone.

Sources in the Kubernetes documentation: "Taint based Evictions", "Disruptions", "Force Delete
StatefulSet Pods" and "Non-graceful node shutdown handling".
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import count

from functions.domain.leases import DEFAULT_TOLERATION
from functions.domain.resources import InstanceId, InstanceState, Node, Pod, Taint
from tests.model.builders import NOW
from tests.model.world import NO_NODE, World

ROOM = 4
"""How many pods fit on a worker."""
_WEB = "default/web"


def blocking_taints(node: Node) -> set[Taint]:
    return {taint for taint in node.taints if taint.effect != "PreferNoSchedule"}


def _changed_at(node: Node) -> datetime:
    return (node.readiness and node.readiness.since) or NOW


def is_alive(world: World, one: InstanceId) -> bool:
    return world.instances[one].state is InstanceState.RUNNING and world.heard_at(one) == world.now


@dataclass
class Workloads:
    """`volumes` has the zone of each pod of a StatefulSet. The budget lets one replica go."""

    world: World
    replicas: int
    volumes: dict[str, str]
    has_budget: bool
    attached_at: dict[str, datetime] = field(default_factory=dict)
    _numbers: count[int] = field(default_factory=count)

    def settle(self) -> None:
        if self.world.disks.api_answers:
            self._end_pods()
            self._create_pods()
            self._schedule()
            self._move_volumes()
            self._report_readiness()
            self.update_budget()

    def running(self) -> list[Pod]:
        world = self.world
        return [
            pod
            for pod, where in world.pods.items()
            if pod.ready and where in world.nodes and is_alive(world, world.kubelet_of(where))
        ]

    def pending(self) -> list[Pod]:
        return [pod for pod, where in self.world.pods.items() if where == NO_NODE]

    def update_budget(self) -> None:
        if self.has_budget:
            ready = {pod.name for pod in self.world.pods if pod.is_replica and pod.ready}
            self.world.budgeted = ready if len(ready) < self.replicas else set()

    def _end_pods(self) -> None:
        world = self.world
        for pod, where in list(world.pods.items()):
            node = world.nodes.get(where)
            if node is None:
                if where != NO_NODE:
                    del world.pods[pod]
            elif pod.is_terminating:
                if is_alive(world, world.kubelet_of(where)):
                    del world.pods[pod]
            elif not node.ready and world.now - _changed_at(node) >= DEFAULT_TOLERATION:
                world.pods[replace(pod, is_terminating=True)] = world.pods.pop(pod)

    def _create_pods(self) -> None:
        """A StatefulSet waits until its old pod is gone. A ReplicaSet does not."""
        pods = self.world.pods
        replicas = [pod for pod in pods if pod.is_replica and not pod.is_terminating]
        for pod in sorted(replicas, key=lambda pod: not pod.ready)[self.replicas :]:
            del pods[pod]
        for _ in range(self.replicas - len(replicas)):
            pods[replace(self._pod(_WEB), is_replica=True)] = NO_NODE
        for name in sorted(self.volumes.keys() - {pod.name for pod in pods}):
            pods[replace(self._pod("default/db"), name=name, claims=(f"default/{name}",))] = NO_NODE

    def _pod(self, workload: str) -> Pod:
        name, now = f"pod-{next(self._numbers)}", self.world.now
        uid = f"uid-of-{name}"
        return Pod("default", name, uid, False, owner=workload, created_at=now, workload=workload)

    def _schedule(self) -> None:
        """Pods with a volume have the higher priority, so they preempt replicas."""
        world = self.world
        if pending := self.pending():
            load = Counter(world.pods.values())
            open_nodes = [
                node
                for node in world.nodes.values()
                if node.ready and not (node.control_plane or node.unschedulable)
                if not blocking_taints(node)
            ]
            for pod in sorted(pending, key=lambda pod: pod.is_replica):
                fitting = [node for node in open_nodes if self._fits(pod, node, load[node.name])]
                if fitting:
                    best = min(fitting, key=lambda one: (len(one.taints), load[one.name], one.name))
                    if load[best.name] >= ROOM:
                        del world.pods[self._replicas_on(best)[0]]
                    world.pods[pod] = best.name
                    load = Counter(world.pods.values())

    def _fits(self, pod: Pod, node: Node, load: int) -> bool:
        if pod.is_replica:
            return load < ROOM
        zone = self.world.instances[self.world.kubelet_of(node.name)].zone
        return zone == self.volumes[pod.name] and (load < ROOM or bool(self._replicas_on(node)))

    def _replicas_on(self, node: Node) -> list[Pod]:
        return [pod for pod, on in self.world.pods.items() if on == node.name and pod.is_replica]

    def _move_volumes(self) -> None:
        """Only a live kubelet unmounts a volume. `settle_workers` frees those of fenced Nodes."""
        world = self.world
        for pod, where in world.pods.items():
            if pod.claims and (holder := world.attachments.get(pod.name)) != where:
                if holder and is_alive(world, world.kubelet_of(holder)):
                    del world.attachments[pod.name]
                if where != NO_NODE and pod.name not in world.attachments:
                    world.attachments[pod.name], self.attached_at[pod.name] = where, world.now
        holders = set(world.attachments.values())
        for name, node in world.nodes.items():
            if node.has_volumes_attached != (name in holders):
                world.nodes[name] = replace(node, has_volumes_attached=name in holders)

    def _report_readiness(self) -> None:
        world = self.world
        for pod, where in list(world.pods.items()):
            is_ready = (
                where != NO_NODE
                and world.nodes[where].ready
                and not pod.is_terminating
                and (not pod.claims or world.attachments.get(pod.name) == where)
                and (pod.ready or is_alive(world, world.kubelet_of(where)))
            )
            if pod.ready != is_ready:
                world.pods[replace(pod, ready=is_ready)] = world.pods.pop(pod)
