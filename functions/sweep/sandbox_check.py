"""Find the Ready Nodes that start no pods; `domain/machine/sandboxes.py` has the rules.

The list of pending pods shows the suspects. Only if there are any does the sweep read the pods of a
few Nodes, and the events of a few pods.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cached_property
from itertools import islice

from functions.domain.machine import sandboxes
from functions.domain.machine.facts import Unknown
from functions.domain.machine.health import clock_offset
from functions.domain.machine.sandboxes import FAILED, MOST_FAILURES, FailingPod, SandboxFailure
from functions.domain.objects.resources import InstanceId, Node, Pod
from functions.domain.policy.repair_policy import RepairAction
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports

# These limits keep the check short if all Nodes fail. Each sweep takes other new suspects.
_NEW_SUSPECTS = 4
_OTHER_NODES = 5
_PODS_OF_A_NODE = 5


def find_sandbox_failures(
    cluster: ClusterSnapshot, pending: Sequence[Pod], ports: Ports, *, now: datetime
) -> tuple[SandboxFailure, ...]:
    """Return the failures that the record must have. Raises RetryableError if a read fails."""
    search = _Search(cluster, pending, ports, now)
    stored = cluster.conditions.sandboxes
    found = {one.machine: one for one in search.failures()}
    waiting_owners = {pod.owner for pod in pending}
    ended = []
    for earlier in stored:
        if drained := search.during_drain(earlier):
            found[earlier.machine] = drained
        elif (earlier.is_over or earlier.machine not in found) and waiting_owners & {
            *earlier.owners
        }:
            ended.append(replace(earlier, is_over=True))
    by_weight = sorted(found.values(), key=lambda one: (one.reason != FAILED, one.found_at))
    return (*by_weight[:MOST_FAILURES], *ended[:MOST_FAILURES])


@dataclass(frozen=True)
class _Examined:
    """Failing pods of MIN_OWNERS owners on a Node, and the last start of another pod there."""

    pods: Sequence[FailingPod]
    started_at: datetime | None


@dataclass(frozen=True)
class _Search:
    cluster: ClusterSnapshot
    pending: Sequence[Pod]
    ports: Ports
    now: datetime

    def failures(self) -> list[SandboxFailure]:
        waiting = sandboxes.long_waiting(self.pending, self.now)
        suspects = sandboxes.suspects(waiting)
        if not suspects or not self.ports.kubernetes.may_list_events():
            return []
        pods = {one: suspects[node.name] for one, node in self._ready if node.name in suspects}
        known = sorted(filter(self._stored, pods))
        count = max(_NEW_SUSPECTS, MOST_FAILURES - len(known))
        chosen = [*known, *self._in_turn(pods.keys() - known, count)]
        with self.ports.thread_pool(8) as pool:
            answers = list(pool.map(lambda one: self._examine(one, pods[one]), chosen))
        failing = {machine: found for machine, found in zip(chosen, answers, strict=True) if found}
        started_at = self._start_elsewhere(failing) if failing else None
        names = {self.cluster.nodes[machine].name for machine in failing}
        elsewhere = [pod for pod in waiting if pod.node_name not in names]
        return [self._failure(one, found, started_at, elsewhere) for one, found in failing.items()]

    def during_drain(self, earlier: SandboxFailure) -> SandboxFailure | None:
        """Keep the failure while Regrow's drain hides it, until a reboot or the start of a pod."""
        known = self.cluster.nodes.get(earlier.machine)
        if earlier.is_over or known is None:
            return None
        # The drain may have begun between the snapshot and the list of pending pods.
        node = self.ports.kubernetes.node(known.name)
        if not isinstance(node, Node) or node.boot_id != earlier.boot_id:
            return None
        if node.draining_for_reboot_since(self.now) is None:
            return None
        started_at = sandboxes.last_start(self.ports.kubernetes.pods_on(node.name))
        if started_at and started_at > earlier.since:
            return None
        return replace(earlier, seen_at=self.now + self._offset(node))

    @cached_property
    def _ready(self) -> list[tuple[InstanceId, Node]]:
        nodes = self.cluster.nodes
        return [(one, nodes[one]) for one in self.cluster.joined_zones if nodes[one].ready]

    def _examine(self, machine: InstanceId, pods: Sequence[Pod]) -> _Examined | None:
        """Read the pods of a suspect, and the events of its waiting ones. None clears the Node."""
        node, kubernetes = self.cluster.nodes[machine], self.ports.kubernetes
        offset = self._offset(node)
        repair = self.cluster.repair_records.get(machine)
        attempts = repair.attempts if repair else ()
        started_at = sandboxes.last_start(kubernetes.pods_on(node.name))
        fresh_starts: list[datetime | None] = [
            self.cluster.instances[machine].launched_at + offset,
            *(one.at + offset for one in attempts if one.action is RepairAction.REBOOT),
            node.readiness.since if node.readiness else None,
            started_at,
        ]
        not_before, now = max(filter(None, fresh_starts)), self.now + offset
        if now - not_before < sandboxes.FAILS_FOR:
            return None
        own = self._stored(machine)

        def judge(pod: Pod) -> FailingPod | None:
            events = kubernetes.events_of(pod) or (own.events_of(pod) if own else ())
            return sandboxes.failing(pod, events, not_before, now)

        known_first = sorted(pods, key=lambda pod: not (own and str(pod) in own.pods))
        judged = map(judge, known_first[:_PODS_OF_A_NODE])
        found = list(islice(filter(None, judged), sandboxes.MIN_OWNERS))
        return _Examined(found, started_at) if len(found) == sandboxes.MIN_OWNERS else None

    def _start_elsewhere(self, failing: Iterable[InstanceId]) -> datetime | None:
        """Return the latest known start of a pod on another Node, by Regrow's clock.

        A Node with a new pending pod is asked first, because the scheduler uses it at the moment.
        """
        others = dict(self._ready).keys() - set(failing)
        young = (pod for pod in self.pending if sandboxes.is_recent_start(pod.created_at, self.now))
        busy_names = {pod.node_name for pod in young}
        busy = {one for one in others if self.cluster.nodes[one].name in busy_names}
        asked = self._in_turn(busy, _OTHER_NODES // 2)
        asked += self._in_turn(others.difference(asked), _OTHER_NODES - len(asked))

        def working_at(machine: InstanceId) -> datetime | None:
            node = self.cluster.nodes[machine]
            at = sandboxes.working_at(self.ports.kubernetes.pods_on(node.name))
            return at and min(self.now, at - self._offset(node))

        with self.ports.thread_pool(_OTHER_NODES) as pool:
            times = list(pool.map(working_at, asked))
        times += [one.started_elsewhere_at for one in self.cluster.conditions.sandboxes]
        return max(filter(None, times), default=None)

    def _failure(
        self,
        machine: InstanceId,
        found: _Examined,
        started_elsewhere_at: datetime | None,
        waiting_elsewhere: Sequence[Pod],
    ) -> SandboxFailure:
        node, own, pods = self.cluster.nodes[machine], self._stored(machine), found.pods
        stored = self.cluster.conditions.sandboxes
        blamed = sandboxes.blamed_owners(machine, pods, found.started_at, stored, waiting_elsewhere)
        return SandboxFailure(
            machine,
            node.boot_id,
            sandboxes.reason_of(pods, blamed, started_elsewhere_at, self.now),
            pods[0].message,
            pods=tuple(str(one.pod) for one in pods),
            owners=tuple(one.pod.owner or "" for one in pods),
            since=own.since if own else max(one.since for one in pods),
            seen_at=self.now + self._offset(node),
            found_at=own.found_at if own else self.now,
            started_elsewhere_at=started_elsewhere_at,
        )

    def _stored(self, machine: InstanceId) -> SandboxFailure | None:
        stored = self.cluster.conditions.sandboxes
        return next((one for one in stored if one.machine == machine and not one.is_over), None)

    def _offset(self, node: Node) -> timedelta:
        renewals = self.cluster.lease_renewals
        renewed_at = None if isinstance(renewals, Unknown) else renewals.get(node.name)
        return clock_offset(node, renewed_at, self.now)

    def _in_turn(self, machines: Iterable[InstanceId], count: int) -> list[InstanceId]:
        """Return so many of the machines, and others in the next minute."""
        ordered = sorted(machines)
        first = int(self.now.timestamp() // 60) * count % (len(ordered) or 1)
        return [*ordered[first:], *ordered[:first]][:count]
