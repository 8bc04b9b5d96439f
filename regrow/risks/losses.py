"""Judge what the loss of a Node or a zone does to each workload, and to the control plane. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import partial

from functions.domain.disruption.other_workers import Workers
from functions.domain.disruption.placement import takes_room
from functions.domain.disruption.volumes import holders
from functions.domain.disruption.workloads import Workloads
from functions.domain.etcd.quorum import quorum_size
from functions.domain.objects.resources import ETCD_LABEL, InstanceId, Node, Pod
from functions.domain.objects.workload import Workload, workload_of
from regrow.risks.answer import Cause, Effect
from regrow.risks.facts import Facts
from regrow.risks.rescheduling import Cluster, Loss, Rescheduling

ETCD = Workload("kube-system", "etcd", "Pod")
_API_SERVER = Workload("kube-system", "kube-apiserver", "Pod")
# kubeadm and RKE2 name a static pod in the label `component`, and kOps in `k8s-app`.
_STATIC = {"etcd": ETCD, "etcd-manager-main": ETCD, "kube-apiserver": _API_SERVER}


@dataclass(frozen=True)
class Outcome:
    """What a loss does to one workload, or to all. Equal outcomes become one row.

    - `pending`: the fewest and the most of its `pods` that find no Node.
    - `claims`: its local volumes that are lost.
    - `lack`: returns the drains' words for what a Pending pod lacks.
    - `may_preempt`: that pod has a higher priority than others, which might have to make room.
    """

    workload: Workload | None
    effect: Effect
    cause: Cause
    pods: int = 0
    loses_all: bool = False
    pending: tuple[int, int] = (0, 0)
    claims: tuple[str, ...] = field(default=(), compare=False)
    lack: Callable[[], str] | None = field(default=None, compare=False)
    may_preempt: bool = False


class Losses:
    """Judges any number of losses of one cluster."""

    def __init__(self, facts: Facts) -> None:
        self._facts, self._cluster = facts, Cluster(facts)
        self._ready = {node.name for node in facts.nodes if node.ready}
        on = {InstanceId(name): pods for name, pods in self._cluster.room.pods.items()}
        self._volumes = Workloads(Workers({}, {}, facts.nodes), on, facts.volumes or ())
        copies = holders(facts.volumes or (), facts.nodes).items()
        self._replicated = {volume.claim: names for volume, names in copies if len(names) > 1}
        own = [pod for pod in facts.pods if pod.blocks_drain]
        self._users = {claim: workload_of(pod) for pod in own for claim in pod.claims}
        self._lowest_priority = min((one.priority for one in own if takes_room(one)), default=0)
        self._workloads: dict[str, Workload] = {}
        self._pods: Counter[Workload] = Counter()
        self._serving: Counter[Workload] = Counter()
        distinct: dict[Workload, Workload] = {}
        for pod in own:
            if takes_room(pod) and pod.node_name in self._ready:
                workload = workload_of(pod)
                workload = self._workloads[pod.uid] = distinct.setdefault(workload, workload)
                self._pods[workload] += 1
                self._serving[workload] += pod.serves
        self.static: defaultdict[Workload, dict[str, bool]] = defaultdict(dict)
        """Whether etcd's members and the API servers are Ready, by the names of their Nodes."""
        for pod in (one for one in facts.pods if one.is_static and one.namespace == ETCD.namespace):
            if name := _STATIC.get(pod.labels.get("component") or pod.labels.get("k8s-app", "")):
                self.static[name][pod.node_name] = pod.ready and pod.node_name in self._ready
        # k3s runs both in its own process, so only the labels of the Nodes show them.
        members = {node.name: node.ready for node in facts.nodes if ETCD_LABEL in node.labels}
        servers = {node.name: node.ready for node in facts.nodes if node.control_plane}
        self.static.setdefault(ETCD, members)
        self.static.setdefault(_API_SERVER, servers)

    def of_zones(self) -> list[Loss]:
        nodes: defaultdict[str, list[Node]] = defaultdict(list)
        for node in self._facts.nodes:
            if zone := self._facts.zones.get(node.name):
                nodes[zone].append(node)
        return [Loss(tuple(nodes[zone]), zone) for zone in sorted(nodes)]

    def outcomes(self, loss: Loss) -> Iterator[Outcome]:
        """Yield an outcome for each workload that would notice the loss."""
        names = {node.name for node in loss.nodes}
        yield from self._of_control_plane(names)
        nodes = loss.nodes
        if loss.zone and self._has_all_workers(names):
            yield Outcome(None, "down", "one-zone", loses_all=True)
            # That says it for all pods, but not for their data.
            nodes = ()
        lost: defaultdict[Workload, list[Pod]] = defaultdict(list)
        for node in nodes:
            for pod in self._cluster.room.pods[node.name]:
                if workload := self._workloads.get(pod.uid):
                    lost[workload].append(pod)
        moving = [pod for pods in lost.values() for pod in pods if pod.owner]
        stuck = self._stuck(loss, moving)
        claims = self._lost_claims(loss, names)
        for workload, pods in lost.items():
            outcome = self._of_workload(workload, pods, stuck)
            if own := claims.pop(workload, None):
                known = outcome or Outcome(workload, "data-lost", "local-volume", len(pods))
                yield replace(known, effect="data-lost", cause="local-volume", claims=tuple(own))
            elif outcome:
                yield outcome
        for workload, own in claims.items():
            pods_now = self._pods[workload]
            yield Outcome(workload, "data-lost", "local-volume", pods_now, claims=tuple(own))

    def _has_all_workers(self, names: Set[str]) -> bool:
        ready = (node for node in self._facts.nodes if node.ready)
        workers = {node.name for node in ready if not (node.is_server and node.taints)}
        return bool(workers) and workers <= names

    def _of_control_plane(self, names: Set[str]) -> Iterator[Outcome]:
        for workload, cause in _CONTROL_PLANE:
            members = self.static[workload]
            ready = {name for name, is_ready in members.items() if is_ready}
            needed = quorum_size(len(members)) if workload == ETCD else 1
            if ready & names and len(ready - names) < needed:
                yield Outcome(workload, "api-down", cause, len(members), ready <= names)
                return

    def _lost_claims(self, loss: Loss, names: Set[str]) -> dict[Workload, list[str]]:
        claims = {
            volume.claim
            for node in loss.nodes
            for volume in self._volumes.local_volumes(InstanceId(node.name), node)
        }
        if loss.zone:
            staying = self._ready - names
            claims.update(
                claim
                for claim, nodes in self._replicated.items()
                if nodes.isdisjoint(staying) and not nodes.isdisjoint(names)
            )
        found = defaultdict(list)
        for claim in sorted(claims):
            namespace, _, name = claim.partition("/")
            unused = Workload(namespace, name, "PersistentVolumeClaim")
            found[self._users.get(claim, unused)].append(claim)
        return found

    def _stuck(self, loss: Loss, pods: Sequence[Pod]) -> list[_Stuck]:
        found = []
        for attempt in self._cluster.attempts(loss, pods) if pods else ():
            by_workload = defaultdict(list)
            for pod in attempt.stuck:
                by_workload[self._workloads[pod.uid]].append(pod)
            found.append(_Stuck(attempt, by_workload))
        return found

    def _of_workload(
        self, workload: Workload, lost: Sequence[Pod], stuck: Sequence[_Stuck]
    ) -> Outcome | None:
        """A workload that has no Ready pod now has nothing to lose."""
        pods, serving = self._pods[workload], self._serving[workload]
        if not serving:
            return None
        loses_all = sum(pod.serves for pod in lost) == serving
        outcome = partial(Outcome, workload, pods=pods, loses_all=loses_all)
        if any(pod.owner is None for pod in lost):
            return outcome("gone", "no-controller")
        counts = [len(one.pods.get(workload, ())) for one in stuck]
        least, most = min(counts), max(counts)
        doubted = sum(bool(pod.claims) for pod in lost) if self._facts.volumes is None else 0
        effect: Effect = "pending"
        if loses_all and max(most, doubted) == len(lost) and not workload.is_job:
            effect = "down"
        if doubted > most:
            return outcome(effect, "volumes-unread", pending=(least, doubted))
        if most:
            attempt, without_node = stuck[counts.index(most)].of(workload)
            cause = attempt.cause(without_node)
            may_preempt = cause == "room" and without_node.priority > self._lowest_priority
            pending = (0 if may_preempt else least, most)
            lack = partial(attempt.lack, without_node)
            return outcome(effect, cause, pending=pending, lack=lack, may_preempt=may_preempt)
        if workload.is_job or all(pod.may_finish for pod in lost):
            return outcome("job-restarted", "job")
        if loses_all:
            return outcome("interrupted", "one-replica" if serving == 1 else "together")
        return None


_CONTROL_PLANE: tuple[tuple[Workload, Cause], ...] = (
    (ETCD, "quorum"),
    (_API_SERVER, "api-servers"),
)


@dataclass(frozen=True)
class _Stuck:
    """The pods that have found no Node in one attempt."""

    attempt: Rescheduling
    pods: dict[Workload, list[Pod]]

    def of(self, workload: Workload) -> tuple[Rescheduling, Pod]:
        return self.attempt, self.pods[workload][0]
