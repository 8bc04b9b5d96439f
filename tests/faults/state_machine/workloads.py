"""What Kubernetes does with pods: a Deployment with a budget, and databases with volumes.

Sources in the Kubernetes documentation: "Taint based Evictions", "Disruptions", "Force Delete
StatefulSet Pods" and "Non-graceful node shutdown handling".
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import count

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.leases import DEFAULT_TOLERATION
from functions.domain.objects.node_selectors import NodeSelector
from functions.domain.objects.resources import (
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Taint,
    Toleration,
)
from tests.faults.state_machine.pools import DISK_LABEL, POOL_LABELS, POOL_TAINT, ZONE_LABEL
from tests.model.builders import NOW
from tests.model.world import NO_NODE, World

ROOM = 4
"""How many pods fit on a worker."""
_WEB = "default/web"
_OPT_OUT = "regrow.dev/do-not-evict=true"
_PRIMARY = "db-0"


def blocking_taints(node: Node) -> set[Taint]:
    """Return the taints that no pod tolerates."""
    return {taint for taint in node.taints if taint.effect != "PreferNoSchedule"} - {POOL_TAINT}


def _changed_at(node: Node) -> datetime:
    return (node.readiness and node.readiness.since) or NOW


def is_alive(world: World, one: InstanceId) -> bool:
    return world.instances[one].state is InstanceState.RUNNING and world.heard_at(one) == world.now


@dataclass
class Workloads:
    """The pods of a Deployment, whose budget lets one replica go, and those of a StatefulSet.

    - `volumes`: the zone of the volume of each database pod, or None for a local volume.
    - `in_pool`: the databases select the Nodes of their pool, and tolerate its taint.
    - `guards_primary`: the PDB of the first database opens only when its Node is cordoned.
    - `opts_out`: the first database and the first replica forbid their eviction.
    - `disks`: the machine with the data of each local volume. The scheduler chooses it.
    """

    world: World
    replicas: int
    volumes: dict[str, str | None]
    has_budget: bool
    in_pool: bool = False
    guards_primary: bool = False
    opts_out: bool = False
    disks: dict[str, InstanceId] = field(default_factory=dict)
    attached_at: dict[str, datetime] = field(default_factory=dict)
    _numbers: count[int] = field(default_factory=count)

    def __post_init__(self) -> None:
        self._publish_volumes()

    def settle(self) -> None:
        if self.world.disks.api_answers:
            self._end_pods()
            self._create_pods()
            self._schedule()
            self._move_volumes()
            self._report_readiness()
            self._annotate()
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

    def room_wanted(self) -> int:
        """Return for how many pods new workers are needed. A database without a disk needs one."""
        pending = self.pending()
        databases = [] if self.in_pool else [pod.name for pod in pending if not pod.is_replica]
        without_disk = [one for one in databases if not (self.volumes[one] or one in self.disks)]
        return sum(pod.is_replica for pod in pending) + ROOM * len(without_disk)

    def update_budget(self) -> None:
        world = self.world
        ready = {pod.name for pod in world.pods if pod.is_replica and pod.ready}
        world.budgeted = ready if self.has_budget and len(ready) < self.replicas else set()
        for pod, where in world.pods.items() if self.guards_primary else ():
            if pod.name == _PRIMARY and pod.ready and not world.nodes[where].unschedulable:
                world.budgeted.add(pod.name)

    def admits(self, pod: Pod, node: Node) -> bool:
        """Return whether the Node is in the pod's pool, and can reach its volume."""
        if node.control_plane or (POOL_TAINT in node.taints) != bool(pod.tolerations):
            return False
        if pod.is_replica:
            return True
        if zone := self.volumes[pod.name]:
            return node.labels[ZONE_LABEL] == zone
        # An anti-affinity gives each database a disk of its own.
        disk = self.disks.get(pod.name)
        return node.name == disk if disk else node.name not in self.disks.values()

    def stranded(self) -> list[str]:
        """Return the databases whose volume keeps them from each Node that they could use."""
        nodes = self.world.nodes.values()
        return [
            pod.name
            for pod in self.pending()
            if self.volumes.get(pod.name) or pod.name in self.disks
            if not any(self.admits(pod, node) for node in nodes)
        ]

    def delete_claim(self, name: str) -> None:
        del self.disks[name]
        self._publish_volumes()

    def _publish_volumes(self) -> None:
        places = {name: {ZONE_LABEL: zone} for name, zone in self.volumes.items() if zone}
        places |= {name: {DISK_LABEL: disk} for name, disk in self.disks.items()}
        self.world.volumes = [
            Volume(f"default/{name}", NodeSelector.of_labels(labels))
            for name, labels in places.items()
        ]

    def _annotate(self) -> None:
        pods, wanted = self.world.pods, _OPT_OUT if self.opts_out else None
        for pod in [pod for pod in pods if pod.name in (_PRIMARY, "pod-0")]:
            if pod.opt_out_annotation != wanted:
                pods[replace(pod, opt_out_annotation=wanted)] = pods.pop(pod)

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
            pod = replace(self._pod("default/db"), name=name, claims=(f"default/{name}",))
            if self.in_pool:
                toleration = Toleration(POOL_TAINT.key, POOL_TAINT.effect, value=POOL_TAINT.value)
                selector = NodeSelector.of_labels(POOL_LABELS)
                pod = replace(pod, selectors=(selector,), tolerations=(toleration,))
            pods[pod] = NO_NODE

    def _pod(self, workload: str) -> Pod:
        name, now = f"pod-{next(self._numbers)}", self.world.now
        uid = f"uid-of-{name}"
        pod = Pod("default", name, uid, False, owner=workload, created_at=now, workload=workload)
        kind = "ReplicaSet" if workload == _WEB else "StatefulSet"
        return replace(pod, controller_kind=kind, controller_name=workload.partition("/")[2])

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
                    if pod.claims and not self.volumes[pod.name] and pod.name not in self.disks:
                        self.disks[pod.name] = world.kubelet_of(best.name)
                        self.attached_at[pod.name] = world.now
                        self._publish_volumes()

    def _fits(self, pod: Pod, node: Node, load: int) -> bool:
        has_room = load < ROOM or (not pod.is_replica and bool(self._replicas_on(node)))
        return has_room and self.admits(pod, node)

    def _replicas_on(self, node: Node) -> list[Pod]:
        return [pod for pod, on in self.world.pods.items() if on == node.name and pod.is_replica]

    def _move_volumes(self) -> None:
        """Only a live kubelet unmounts a volume. `settle_workers` frees those of fenced Nodes."""
        world = self.world
        for pod, where in world.pods.items():
            if self.volumes.get(pod.name) and (holder := world.attachments.get(pod.name)) != where:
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
                and (pod.ready or where not in world.without_sandboxes)
                and (not self.volumes.get(pod.name) or world.attachments.get(pod.name) == where)
                and (pod.ready or is_alive(world, world.kubelet_of(where)))
            )
            if pod.ready != is_ready:
                since = world.now if is_ready else None
                world.pods[replace(pod, ready=is_ready, ready_since=since)] = world.pods.pop(pod)
