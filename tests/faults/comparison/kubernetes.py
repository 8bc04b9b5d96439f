"""The controllers, the scheduler, the kubelets and the eviction API of a simulated cluster.

They judge by the scene's own description, and use none of Regrow's rules. The sources are the
Kubernetes documentation's "Scheduling, Preemption and Eviction" and "Disruptions".
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from itertools import count

from functions.domain.disruption.volumes import Volume
from functions.domain.machine.sandboxes import FAILED, PodEvent
from functions.domain.objects.node_selectors import HOSTNAME_LABEL, NodeSelector, Requirement
from functions.domain.objects.pod_needs import PODS, UNIT, AntiAffinity, HostPort
from functions.domain.objects.resources import Condition, InstanceState, Pod, Taint, Toleration
from functions.domain.policy.drain_policy import Obstacle
from tests.faults.comparison.scenes import Budget, Pool, Workload
from tests.faults.helpers.node_faults import BROKEN_PLUGIN
from tests.model.builders import node
from tests.model.world import NO_NODE

SECOND = timedelta(seconds=1)
NOT_READY_AFTER, TOLERATED_FOR = 40 * SECOND, 300 * SECOND
ZONE, GPU = "topology.kubernetes.io/zone", "nvidia.com/gpu"
NAMESPACE = "app"


@dataclass
class Machine:
    """`is_up` is false while it boots, and in a dark zone."""

    name: str
    pool: Pool
    zone: str
    cpu: int
    is_up: bool = True


@dataclass
class Replica:
    """One pod. Its volume is at `volume_at`, which is a zone or a Node."""

    workload: Workload
    number: int
    pod: Pod
    volume_at: str = ""
    on: str = NO_NODE
    runs_from: datetime | None = None
    ends_at: datetime | None = None
    pending_since: datetime | None = None


@dataclass
class Kubernetes:
    world: object
    # The scheduler takes the pods of this workload after all others that wait.
    unlucky: str = ""
    machines: dict[str, Machine] = field(default_factory=dict)
    replicas: list[Replica] = field(default_factory=list)
    _shown: frozenset = frozenset()
    _numbers: count = field(default_factory=count)

    def join(self, machine):
        self.machines[machine.name] = machine
        pool = machine.pool
        self.world.nodes[machine.name] = node(
            machine.name,
            labels={HOSTNAME_LABEL: machine.name, ZONE: machine.zone, "pool": pool.name},
            taints=(Taint("pool", "NoSchedule", pool.name),) * pool.is_tainted,
            allocatable={"cpu": machine.cpu, GPU: pool.gpus * UNIT, PODS: 110 * UNIT},
            created_at=self.world.instances[machine.name].launched_at,
        )

    def deploy(self, workload, homes):
        for number, home in enumerate(homes):
            places = {"zonal": (ZONE, self.machines[home].zone), "local": (HOSTNAME_LABEL, home)}
            key, volume_at = places.get(workload.volume, ("", ""))
            replica = self._create(workload, number, volume_at)
            replica.pod = replace(replica.pod, created_at=self.world.now - 3600 * SECOND)
            replica.on, replica.runs_from = home, replica.pod.created_at
            if volume_at:
                affinity = NodeSelector.of_labels({key: volume_at})
                self.world.volumes.append(Volume(*replica.pod.claims, affinity, key == ZONE))

    def _create(self, workload, number, volume_at):
        name, uid, pool = workload.name, next(self._numbers), workload.pool
        apart = HOSTNAME_LABEL if workload.apart == "host" else ZONE
        own = (Requirement("app", "In", (name,)),)
        pod = Pod(
            NAMESPACE,
            f"{name}-{number}" if workload.kind == "StatefulSet" else f"{name}-{number}-{uid}",
            f"{name}-{number}-{uid}",
            finished=False,
            owner=None if workload.kind == "Pod" else name,
            workload=None if workload.kind in ("Job", "Pod") else f"{NAMESPACE}/{name}",
            is_replica=workload.kind == "Deployment",
            may_finish=workload.kind == "Job",
            labels={"app": name},
            created_at=self.world.now,
            opt_out_annotation="regrow.dev/do-not-evict=true" if workload.opts_out else None,
            claims=(f"{NAMESPACE}/data-{name}-{number}",) * bool(volume_at),
            selectors=(NodeSelector.of_labels({"pool": pool.name}),) if pool else (),
            tolerations=(Toleration("pool", "NoSchedule", None, pool.name),) if pool else (),
            requests={"cpu": workload.cpu} | ({GPU: UNIT} if workload.gpus else {}),
            host_ports=(HostPort(80),) * workload.has_host_port,
            anti_affinity=(AntiAffinity(apart, own, frozenset([NAMESPACE])),)
            * bool(workload.apart),
            has_other_rules=workload.spreads,
            local_data=workload.has_empty_dir,
            grace_period=SECOND * max(30, workload.ends_s),
        )
        self.replicas.append(Replica(workload, number, pod, volume_at))
        return self.replicas[-1]

    # --- What users see

    def serves(self, replica):
        has_started = replica.runs_from is not None and replica.runs_from <= self.world.now
        return has_started and not replica.ends_at and self._runs(replica.on)

    def serving(self):
        return Counter(one.workload.name for one in self.replicas if self.serves(one))

    def next_change(self):
        now, silences = self.world.now, self.world.silent.values()
        times = [at for one in self.replicas for at in (one.runs_from, one.ends_at) if at]
        times += (
            at + NOT_READY_AFTER + wait for at in silences for wait in (0 * SECOND, TOLERATED_FOR)
        )
        return min((at for at in times if at > now), default=None)

    def _runs(self, name):
        state = self.world.instances[name].state
        return self.machines[name].is_up and state is InstanceState.RUNNING

    def _is_ready(self, name):
        return self.world.now - self.world.heard_at(name) < NOT_READY_AFTER

    # --- The eviction API

    def judge_evictions(self):
        """Say which pods their PDBs hold now. An evicted pod is no longer in the world."""
        world = self.world
        ready = [one for one in self.replicas if self._is_healthy(one) and one.pod in world.pods]
        healthy = Counter(one.workload.name for one in ready)
        world.budgeted, world.unevictable, world.allowed_evictions = set(), {}, {}
        for replica in self.replicas:
            workload = replica.workload
            if workload.budget is Budget.NONE or replica.on == NO_NODE or replica.ends_at:
                continue
            spare = healthy[workload.name] - len(workload.homes) + workload.most_unavailable
            world.allowed_evictions[workload.name] = spare
            is_open = workload.budget is not Budget.TWO
            if workload.budget is Budget.AT_CORDON and replica.on in world.nodes:
                is_open = world.nodes[replica.on].unschedulable
            # A pod that has not started is Pending, so its PDB does not count.
            has_started = replica.runs_from is not None and replica.runs_from <= world.now
            if has_started and (not is_open or spare < self._is_healthy(replica)):
                world.budgeted.add(replica.pod.name)
            if has_started and workload.budget is Budget.TWO:
                world.unevictable[replica.pod.name] = "it has two PDBs", Obstacle.SEVERAL_BUDGETS

    def _is_healthy(self, replica):
        return self.serves(replica) and self._is_ready(replica.on)

    # --- The controllers

    def settle(self):
        world, now = self.world, self.world.now
        for replica in list(self.replicas):
            is_bound = replica.on != NO_NODE
            silent_for = now - world.heard_at(replica.on) if is_bound else 0 * SECOND
            is_deleted = replica.pod not in world.pods and replica.pod.uid in self._shown
            if not replica.ends_at and (
                is_deleted or silent_for >= NOT_READY_AFTER + TOLERATED_FOR
            ):
                replica.ends_at = now + SECOND * replica.workload.ends_s * bool(replica.runs_from)
                if replica.workload.kind in ("Deployment", "Job"):
                    self._create(replica.workload, replica.number, "")
            there = world.nodes.get(replica.on)
            is_collected = is_bound and (there is None or (there.out_of_service and is_deleted))
            has_ended = replica.ends_at and replica.ends_at <= now and not silent_for
            if is_collected or has_ended:
                self.replicas.remove(replica)
                kind = replica.workload.kind
                if kind == "StatefulSet" or (kind != "Pod" and not replica.ends_at):
                    self._create(replica.workload, replica.number, replica.volume_at)
        for replica in sorted(self.replicas, key=lambda one: one.workload.name == self.unlucky):
            if replica.on == NO_NODE:
                self._schedule(replica)
            can_start = replica.on != NO_NODE and replica.on not in world.without_sandboxes
            if can_start and not replica.runs_from and replica.on not in world.silent:
                replica.runs_from = now + SECOND * replica.workload.starts_s
        self._show()

    def _show(self):
        world = self.world
        pods = {pod: on for pod, on in world.pods.items() if pod.namespace != NAMESPACE}
        for replica in self.replicas:
            is_bound, since = replica.on != NO_NODE, replica.pending_since
            message = "0 nodes are available: they didn't match its rules"
            replica.pod = replace(
                replica.pod,
                node_name=replica.on if is_bound else "",
                is_scheduled=is_bound,
                is_terminating=bool(replica.ends_at),
                deletion_deadline=replica.ends_at,
                ready=is_bound and self._is_healthy(replica),
                containers_ready=is_bound and self.serves(replica),
                lacks_sandbox=is_bound and not replica.runs_from,
                networked_at=replica.runs_from
                and replica.runs_from - SECOND * replica.workload.starts_s,
                unschedulable=since and Condition("PodScheduled", "False", "", message, since),
            )
            pods[replica.pod] = replica.on
            if replica.pod.lacks_sandbox and replica.on in world.without_sandboxes:
                first = replica.pod.created_at
                world.warnings[replica.pod.uid] = (
                    PodEvent(FAILED, BROKEN_PLUGIN, first, world.now),
                )
        world.pods, self._shown = pods, frozenset(one.pod.uid for one in self.replicas)

    # --- The scheduler

    def _schedule(self, replica):
        """Prefer a Node without a PreferNoSchedule taint, and then the emptiest one."""
        nodes, places = self.world.nodes, []
        for name, machine in self.machines.items():
            is_open = name in nodes and not nodes[name].unschedulable and self._is_ready(name)
            if is_open and self.admits(machine, replica):
                used = sum(one.workload.cpu for one in self.replicas if one.on == name)
                is_avoided = any(one.effect == "PreferNoSchedule" for one in nodes[name].taints)
                places.append((is_avoided, (used + replica.workload.cpu) / machine.cpu, name))
        if places:
            replica.on, replica.pending_since = min(places)[-1], None
        else:
            replica.pending_since = replica.pending_since or self.world.now

    def admits(self, machine, replica):
        workload = replica.workload
        bound = [(one, self.machines[one.on]) for one in self.replicas if one.on != NO_NODE]
        beside = [one.workload for one, at in bound if at is machine]
        own = [(one, at) for one, at in bound if one.workload is workload]
        zones = Counter(at.zone for one, at in own if not one.ends_at)
        known = {one.zone for one in self.machines.values() if one.name in self.world.nodes}
        least = min(zones[zone] for zone in known | {machine.zone})
        return (
            workload.pool == (machine.pool if machine.pool.is_tainted else None)
            and replica.volume_at in ("", machine.name, machine.zone)
            and sum(one.cpu for one in (workload, *beside)) <= machine.cpu
            and sum(one.gpus for one in (workload, *beside)) <= machine.pool.gpus
            and not (workload.has_host_port and any(one.has_host_port for one in beside))
            and not (workload.apart == "host" and any(at is machine for _, at in own))
            and not (workload.apart == "zone" and any(at.zone == machine.zone for _, at in own))
            and not (workload.spreads and zones[machine.zone] > least)
        )

    def restart(self, name):
        """The machine goes down. Its containers start again when its kubelet is back."""
        for replica in self.replicas:
            if replica.on == name:
                replica.runs_from = None
                replica.pod = replace(replica.pod, unready_since=self.world.now)
