"""The fake of the API server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from functions.domain.alerts.messages import (
    NodeEvent,
)
from functions.domain.etcd.members import (
    COMPONENTS,
    ETCD,
    StaticPod,
)
from functions.domain.machine.facts import (
    Absent,
)
from functions.domain.machine.health import LEASE_TIMEOUT
from functions.domain.machine.silent_hosts import Probe
from functions.domain.objects.leases import SILENT_AFTER, Lease
from functions.domain.objects.notice import Notice
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    EXCLUDED_ANNOTATION,
    EXCLUDED_LABEL,
    FENCED_ANNOTATION,
    NOTICE_ANNOTATION,
    OUTDATED_TAINT,
    REBOOT_DRAIN_ANNOTATION,
    REGROW_ANNOTATIONS,
    SCALE_DOWN_ANNOTATIONS,
    SHIFTED_ANNOTATION,
    UNREACHABLE_ANNOTATION,
    Condition,
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Role,
    Taint,
)
from functions.errors import (
    ConfigurationError,
    ConflictError,
    FailureKind,
    RetryableError,
)
from functions.reconcile.ports import BlockedPod
from tests.model.builders import NOW, OUT_OF_SERVICE
from tests.model.fakes.service import FakeService
from tests.model.world import NO_NODE, Call, World


class FakeKubernetes(FakeService):
    def node(self, name: str) -> Node | Absent:
        with self.call("node") as world:
            return _as_seen(world.nodes[name], world) if name in world.nodes else Absent()

    def nodes(self) -> tuple[Node, ...]:
        with self.call("nodes") as world:
            return tuple(_as_seen(node, world) for node in world.nodes.values())

    def control_plane_nodes(self) -> tuple[Node, ...]:
        with self.call("control_plane_nodes") as world:
            return tuple(_as_seen(one, world) for one in world.nodes.values() if one.control_plane)

    def pods_on(self, node_name: str) -> tuple[Pod, ...]:
        with self.call("pods_on") as world:
            there = (pod for pod, where in world.pods.items() if where == node_name)
            return tuple(
                replace(pod, ready=False, is_marked=True) if pod.uid in world.marked else pod
                for pod in there
            )

    def pods_in(self, namespace: str) -> tuple[Pod, ...]:
        with self.call("pods_in") as world:
            placed = (replace(pod, node_name=where) for pod, where in world.pods.items())
            return tuple(pod for pod in placed if pod.namespace == namespace)

    def pods_with(self, namespace, selector, *, most):
        labels = dict(one.split("=", 1) for one in selector.split(",") if one)
        with self.call("pods_with") as world:
            return tuple(
                _with_mark(replace(pod, node_name=where), world)
                for pod, where in world.pods.items()
                if pod.namespace == namespace and labels.items() <= pod.labels.items()
            )[:most]

    def events_about(self, namespace, uid):
        with self.call("events_about") as world:
            if not world.may_read_events:
                denial = "Kubernetes refuses to list Events: 403"
                raise RetryableError(denial, kind=FailureKind.KUBERNETES_DENIES)
            return world.warnings.get(uid, ())

    def exhausted_budgets(self) -> dict[str, frozenset[str]]:
        with self.call("exhausted_budgets") as world:
            return {
                f"{pod.namespace}/budget-of-{pod.name}": frozenset({where})
                for pod, where in world.pods.items()
                if pod.name in world.budgeted
            }

    def version(self) -> str:
        with self.call("version") as world:
            return world.version

    def set_outdated_taint(self, node: Node, value: str | None) -> None:
        with self.call("set_outdated_taint"):
            others = (taint for taint in node.taints if taint.key != OUTDATED_TAINT)
            own = [Taint(OUTDATED_TAINT, "PreferNoSchedule", value)] if value else []
            self._write(node, taints=(*others, *own))

    def forbid_scale_down(self, node: Node, *, forbidden: bool) -> None:
        with self.call("forbid_scale_down"):
            own = dict.fromkeys(SCALE_DOWN_ANNOTATIONS, "true")
            others = {key: text for key, text in node.annotations.items() if key not in own}
            self._write(node, annotations=others | own if forbidden else others)

    def pods_selected_by(self, term):
        with self.call("pods_selected_by") as world:
            selected = (one for one in world.pods if term.selects(one.namespace, one.labels))
            return tuple(replace(pod, node_name=world.pods[pod]) for pod in selected)

    def budget_obstacle(self, pods):
        with self.call("budget_obstacle") as world:
            wanted = Counter(pod.owner for pod in pods)
            for pod in pods:
                allowed = world.allowed_evictions.get(pod.owner, len(pods))
                if pod.name in {*world.budgeted, *world.unevictable} or wanted[pod.owner] > allowed:
                    return f"the PDB of {pod} does not let all such pods go at once"
            return None

    def with_budget(self, pods):
        with self.call("with_budget") as world:
            selected = world.budgeted | world.with_open_budget
            return frozenset(pod.uid for pod in pods if pod.name in selected)

    def may_list_volumes(self) -> bool:
        with self.call("may_list_volumes") as world:
            return world.may_read_volumes

    def volumes(self):
        with self.call("volumes") as world:
            if not world.may_read_volumes:
                raise ConfigurationError(
                    "Kubernetes refuses to list PersistentVolumes: 403",
                    kind=FailureKind.KUBERNETES_DENIES,
                )
            return tuple(world.volumes)

    def pending_pods(self) -> tuple[Pod, ...]:
        with self.call("pending_pods") as world:
            pods = [pod for pod, where in world.pods.items() if where == NO_NODE]
            pods += (Pod("default", "new", "", False, created_at=at) for at in world.pending_since)
            bound = (replace(pod, node_name=on) for pod, on in world.pods.items() if on != NO_NODE)
            return (
                *(replace(pod, is_scheduled=False) for pod in pods),
                *(pod for pod in bound if pod.lacks_sandbox),
            )

    def may_list_events(self) -> bool:
        with self.call("may_list_events") as world:
            return world.may_read_events

    def events_of(self, pod):
        with self.call("events_of") as world:
            return world.warnings.get(pod.uid, ())

    def credentials_lifetime_left(self, *, now: datetime) -> float | None:
        return self.world.identity_left

    def publish_metrics(self, figures: Mapping[str, float], *, at: datetime) -> None:
        with self.call("publish_metrics") as world:
            world.shown = {**figures, "SweptAt": at.timestamp()}

    def attachments_of(self, node_name: str, besides=()) -> tuple[str, ...]:
        """An attachment may be named after its claim."""
        with self.call("attachments_of") as world:
            own = (name for name, where in world.attachments.items() if where == node_name)
            return tuple(name for name in own if name not in besides)

    def lease_renewed_at(self, node_name: str) -> datetime | Absent:
        with self.call("lease_renewed_at") as world:
            return self._renewals(world).get(node_name, Absent())

    def lease_renewals(self) -> dict[str, datetime]:
        with self.call("lease_renewals") as world:
            return self._renewals(world)

    def leases(self) -> tuple[Lease, ...]:
        with self.call("leases") as world:
            leases = []
            for name, renewed_at in self._renewals(world).items():
                written_at = renewed_at - world.clocks_off.get(world.kubelet_of(name), timedelta(0))
                leases.append(Lease(name, int(written_at.timestamp()), renewed_at))
            return tuple(leases)

    def probe_kubelets(
        self, addresses: Collection[str], timeout_s: float = 2.5
    ) -> dict[str, Probe]:
        world = self.world
        answering = {
            one.address
            for one in world.instances.values()
            if one.state is InstanceState.RUNNING and world.answers_probes(one.id)
        }
        if world.probes_take_time and not answering.issuperset(addresses):
            world.now += timedelta(seconds=timeout_s)
            world.before(Call(len(world.calls), "network", "probe", 0))
        return {one: Probe.ANSWERED if one in answering else Probe.SILENT for one in addresses}

    def ready_elsewhere(self, siblings, silent):
        with self.call("ready_elsewhere") as world:
            return frozenset(
                sibling
                for pod, where in world.pods.items()
                if pod.ready and not pod.is_terminating and pod.uid not in world.marked
                if where not in silent
                for sibling in siblings
                if sibling.owner == pod.owner and sibling.labels <= pod.labels.items()
            )

    def siblings_elsewhere(self, siblings, node_name):
        with self.call("siblings_elsewhere") as world:
            others = [pod for pod, on in world.pods.items() if on != node_name]
            live = [pod for pod in others if not pod.is_terminating]
            return {
                one.owner: tuple(pod for pod in live if pod.owner == one.owner) for one in siblings
            }

    def set_pods_ready(self, pods, *, ready, at):
        for pod in pods:
            with self.call("set_pod_ready") as world:
                if pod not in world.pods or (pod.uid in world.marked) is not ready:
                    continue
                one = world.kubelet_of(world.pods[pod])
                if ready:
                    del world.marked[pod.uid]
                    if one in world.silent and world.silent[one] < world.now - SILENT_AFTER:
                        world.violations.append(f"{pod} was made Ready on a silent host")
                    continue
                world.marked[pod.uid] = at
                world.effects.append(("mark pod", f"{pod.uid} at {at:%T}"))
                if world.answers_probes(one) and one not in world.silent:
                    world.violations.append(f"{pod} was marked, but its host answers")
                is_quick = pod.is_replica or pod.is_daemonset or pod.marks_quickly
                if not is_quick and world.now - world.heard_at(one) < SILENT_AFTER:
                    world.violations.append(f"{pod} was marked with only one witness")

    def lasting_claims(self, claims):
        with self.call("lasting_claims") as world:
            return frozenset(claims) - world.ephemeral_claims

    def shared_claims(self, claims: Collection[str]) -> frozenset[str]:
        with self.call("shared_claims") as world:
            return frozenset(world.shared_claims.intersection(claims))

    def _renewals(self, world: World) -> dict[str, datetime]:
        """Return the time at which each Node's lease was last renewed.

        Only the kubelet of a running machine renews a lease (Kubernetes, "Leases").
        """
        for name in world.nodes:
            machine = world.machine_of(name)
            if machine and machine.state is InstanceState.RUNNING:
                clock_off = world.clocks_off.get(machine.id, timedelta(0))
                renewed_at = world.disks.lease_of(world, world.heard_at(machine.id))
                if world.lease_phase_s is not None:
                    renewed_at -= timedelta(
                        seconds=(renewed_at.timestamp() - world.lease_phase_s) % 10
                    )
                world.leases[name] = renewed_at + clock_off
        return {name: world.leases.get(name, NOW - LEASE_TIMEOUT) for name in world.nodes}

    def static_pods(self) -> tuple[StaticPod, ...]:
        """Return the static pods of the control planes.

        A kubelet runs the manifests in its own /etc/kubernetes/manifests, whatever labels its Node
        has (Kubernetes, "Create static Pods"). kubeadm writes these manifests only on control
        planes.
        """
        with self.call("static_pods") as world:
            return tuple(
                StaticPod(
                    component,
                    node.name,
                    f"{component}-of-{node.uid}",
                    ready=self._runs_well(component, node),
                    client_url=f"https://{node.addresses[0]}:2379" if component == ETCD else "",
                    minor=world.running_minors.get(component, ""),
                )
                for node in world.nodes.values()
                if node.control_plane and world.role_of(InstanceId(node.name)) is not Role.WORKER
                for component in COMPONENTS
            ) + tuple(world.other_static_pods)

    def _runs_well(self, component: str, node: Node) -> bool:
        world = self.world
        if component != ETCD:
            return node.ready and (node.name, component) not in world.never_ready
        machine = world.kubelet_of(node.name)
        answers = any(one.name == machine and one.responds for one in world.etcd.values())
        return world.etcd_pods_look_ready or (answers and node.ready)

    def cordon(self, node: Node, notice: Notice | None, *, drains: bool, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations, labels = _cordoned(node, at), dict(node.labels)
            if notice:
                annotations[NOTICE_ANNOTATION] = notice.to_json()
            if drains:
                annotations = {DRAINING_ANNOTATION: at.isoformat()} | annotations
            if drains and EXCLUDED_LABEL not in labels:
                labels[EXCLUDED_LABEL] = "true"
                annotations[EXCLUDED_ANNOTATION] = at.isoformat()
            if self._write(node, unschedulable=True, annotations=annotations, labels=labels):
                world.did("cordon", node.uid, machine=None)
                self._judge("cordoned", node.name, only_advised_may=not drains)

    def cordon_for_reboot(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = {REBOOT_DRAIN_ANNOTATION: at.isoformat()} | _cordoned(node, at)
            if EXCLUDED_LABEL not in node.labels:
                annotations[EXCLUDED_ANNOTATION] = at.isoformat()
            labels = {EXCLUDED_LABEL: "true"} | node.labels
            if self._write(node, unschedulable=True, annotations=annotations, labels=labels):
                world.did("cordon", node.uid, machine=None)
                self._judge("cordoned", node.name)

    def cordon_unreachable(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = _cordoned(node, at) | {UNREACHABLE_ANNOTATION: at.isoformat()}
            if self._write(node, unschedulable=True, annotations=annotations):
                world.did("cordon", node.uid, machine=None)
                one = world.kubelet_of(node.name)
                if world.now - world.heard_at(one) < SILENT_AFTER or world.answers_probes(one):
                    world.violations.append(f"{node.name} was cordoned, but it is not unreachable")

    def cordon_for_shift(self, node: Node, *, at: datetime) -> None:
        with self.call("cordon") as world:
            annotations = _cordoned(node, at) | {SHIFTED_ANNOTATION: at.isoformat()}
            if self._write(node, unschedulable=True, annotations=annotations):
                world.did("cordon", node.uid, machine=None)

    def annotate(self, node: Node, key: str, value: str | None) -> None:
        with self.call("annotate"):
            others = {name: text for name, text in node.annotations.items() if name != key}
            self._write(node, annotations=others | ({} if value is None else {key: value}))

    def fence(self, node: Node, *, at: datetime) -> None:
        with self.call("fence") as world:
            annotations, taints = _cordoned(node, at), node.taints
            if not node.out_of_service:
                annotations[FENCED_ANNOTATION], taints = at.isoformat(), (*taints, OUT_OF_SERVICE)
            if self._write(node, unschedulable=True, taints=taints, annotations=annotations):
                world.did("fence", node.uid, machine=world.machine_of(node.name))

    def remove_marks(self, node: Node) -> None:
        with self.call("remove_marks") as world:
            ours = node.cordoned_by_regrow
            if ours and node.uid in world.cordoned_by_people:
                world.violations.append(f"Node {node.name} was opened, but a person had closed it")
            if self._write(
                node,
                taints=tuple(
                    taint
                    for taint in node.taints
                    if taint != OUT_OF_SERVICE or FENCED_ANNOTATION not in node.annotations
                ),
                unschedulable=node.unschedulable and not ours,
                has_volumes_finalizer=False,
                annotations={
                    key: text
                    for key, text in node.annotations.items()
                    if key not in REGROW_ANNOTATIONS
                },
                labels={
                    key: text
                    for key, text in node.labels.items()
                    if key != EXCLUDED_LABEL or EXCLUDED_ANNOTATION not in node.annotations
                },
            ):
                world.did("restore", node.uid, machine=None)

    def delete_pods(self, pods: Iterable[Pod], *, grace_s: int | None) -> None:
        # The API needs one request for each pod, so a crash can happen between two deletions.
        for pod in pods:
            with self.call("delete_pod") as world:
                # A new pod with the same name has another UID, so it does not match.
                if pod in world.pods:
                    where = world.pods.pop(pod)
                    machine = world.machine_of(where) if grace_s == 0 else None
                    if grace_s != 0 and world.kubelet_of(where) in world.silent:
                        world.pods[replace(pod, is_terminating=True)] = where
                    world.did("delete pod", pod.uid, machine=machine)

    def evict(
        self, pods: Iterable[Pod], *, grace_s: int | None = None, briefly: bool = False
    ) -> tuple[BlockedPod, ...]:
        blocked = []
        for pod in pods:
            with self.call("evict_pod") as world:
                if pod.name in world.unevictable and pod in world.pods:
                    blocked.append(BlockedPod(pod, *world.unevictable[pod.name]))
                elif pod.name in world.budgeted and pod in world.pods:
                    blocked.append(BlockedPod(pod, "the budget allows none"))
                elif pod in world.pods:
                    where = world.pods.pop(pod)
                    # A pod ends only when its kubelet stops it or its machine ends.
                    if world.kubelet_of(where) in world.silent | world.unserved:
                        world.pods[replace(pod, is_terminating=True)] = where
                    if not pod.is_terminating:
                        world.did("evict pod", pod.uid, machine=None)
                        self._judge("emptied", where)
        return tuple(blocked)

    def node_events(self, node_name: str) -> list[str]:
        with self.call("node_events") as world:
            return [reason for name, reason in world.events if name == node_name]

    def create_event(self, node: Node, event: NodeEvent, *, at: datetime) -> None:
        with self.call("create_event") as world:
            world.events.append((node.name, event.reason))

    def delete_node(self, name: str, uid: str) -> None:
        with self.call("delete_node") as world:
            there = world.nodes.get(name)
            if there is None:
                return
            if there.uid != uid:
                raise ConflictError(f"the uid of {name} is {there.uid}, not {uid}")
            machine = world.machine_of(name)
            world.did("delete node", uid, machine=machine)
            if machine and machine.state is InstanceState.STOPPED:
                world.violations.append(f"Node {name} was deleted, but its machine may start again")
            if name in world.attachments.values():
                world.violations.append(
                    f"Node {name} was deleted while a volume was attached to it"
                )
            if any(one.name == name for one in world.etcd.values()):
                world.violations.append(f"Node {name} was deleted while etcd has its member")
            world.delete_node(name)

    def add_finalizer(self, node: Node) -> None:
        with self.call("add_finalizer") as world:
            assert not node.deleted_at, "the API server refuses new finalizers during a deletion"
            if self._write(node, has_volumes_finalizer=True):
                world.did("add finalizer", node.uid, machine=None)

    def remove_finalizer(self, node: Node) -> None:
        with self.call("remove_finalizer"):
            self._write(node, has_volumes_finalizer=False)

    def _judge(self, what: str, node_name: str, *, only_advised_may: bool = False) -> None:
        """Record a violation if a machine is cordoned or drained although it is not leaving."""
        if node_name in self.world.nodes and self.world.machine_of(node_name):
            because = self.world.why_it_leaves(self.world.kubelet_of(node_name))
            if because is None or (
                because == "advice" and not (only_advised_may or self.world.drains_on_advice)
            ):
                self.world.violations.append(f"{node_name} was {what}, because: {because}")

    def _write(self, seen: Node, **changes: Any) -> bool:
        there = self.world.nodes.get(seen.name)
        if there is None:
            return False
        if (there.uid, there.resource_version) != (seen.uid, seen.resource_version):
            raise ConflictError(f"Node {seen.name} has changed")
        version = str(int(there.resource_version) + 1)
        self.world.nodes[seen.name] = replace(there, resource_version=version, **changes)
        if there.deleted_at:
            self.world.delete_node(seen.name)
        return True


def _with_mark(pod: Pod, world: World) -> Pod:
    if pod.uid not in world.marked:
        return pod
    at = world.marked[pod.uid]
    return replace(pod, ready=False, is_marked=True, ready_since=None, unready_since=at)


def _as_seen(node: Node, world: World) -> Node:
    """Return the Node as the controller manager shows it.

    The controller manager sets the Ready status to Unknown 40 s after the kubelet's last report.
    """
    unreachable_since = world.heard_at(world.kubelet_of(node.name)) + LEASE_TIMEOUT
    if unreachable_since > world.now:
        return node
    ready = Condition(
        "Ready",
        "Unknown",
        "NodeStatusUnknown",
        "Kubelet stopped posting node status.",
        unreachable_since,
    )
    return replace(node, ready=False, conditions=(ready,))


def _cordoned(node: Node, at: datetime) -> dict[str, str]:
    return node.annotations | ({} if node.unschedulable else {CORDONED_ANNOTATION: at.isoformat()})
