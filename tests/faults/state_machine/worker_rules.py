"""Regrow ends a healthy worker only after its successor serves, and no more than its task needs.

It ends one by a call, or by an instance refresh that it has started. What a person commands is not
judged. A new feature that ends healthy workers must say here who their successors are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from datetime import datetime
from typing import TYPE_CHECKING

from functions.domain.objects.resources import InstanceId, Node
from tests.faults.helpers.renewals import refresh_workers
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.simulations import ENDS
from tests.faults.state_machine.rules import require
from tests.faults.state_machine.workloads import blocking_taints, is_alive

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

# Regrow decides in one pass and acts in another, so it may miss what has changed this lately.
LATELY = 2 * MINUTE
# Ten healthy minutes end the count of failures, and the drain for a repair may take twenty more.
_FLAPPING_COUNTS_FOR = 30 * MINUTE


class WorkerRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self.is_commanded = False
        self._seen_effects = 0
        self._released: set[InstanceId] = set()
        self._were_in_standby: set[InstanceId] = set()
        # How many more workers of each group the return from standby may end.
        self._allowance: Counter[str] = Counter()
        # The workers that take pods, each with its Node and when it last did.
        self._open: dict[InstanceId, tuple[Node, datetime]] = {}
        self._healthy: dict[InstanceId, Node] = {}

    def note_workers(self) -> None:
        world, self._healthy = self.world, {}
        for group in self.cluster.worker_groups():
            for member in group.members:
                one, node = member.id, world.nodes.get(member.id)
                if node is None or not node.ready or member.terminating:
                    continue
                if not node.unschedulable:
                    self._open[one] = (node, world.now)
                is_doomed = one in world.impaired or one in world.interrupted
                is_doomed |= one in world.scheduled or one in world.advised
                is_doomed |= self._has_flapped(one) or world.reports_a_fault(one)
                is_new = member.pending and one not in self._were_in_standby
                if is_alive(world, one) and not is_doomed and not is_new:
                    self._healthy[one] = node

    def after_call(self) -> None:
        world = self.world
        new, self._seen_effects = world.effects[self._seen_effects :], len(world.effects)
        for what, whom in new:
            one = InstanceId(whom)
            if what == "enter standby":
                self._were_in_standby.add(one)
                self._allowance[self._group(one)] += 1
            elif what == "complete hook" and self.cluster.in_service(one):
                self._released.add(one)
            elif what in ENDS and one in self._healthy and not self.is_commanded:
                name = self._group(one)
                self._allowance[name] -= 1
                require(self._allowance[name] >= 0, "Regrow ends more workers than it needs", one)
                ours = [other for other in self._were_in_standby if self._group(other) == name]
                self._judge("Regrow", one, ours)
                require(not self._opts_out(one), "Regrow ends a worker whose pod opts out", one)
        if new:
            self.note_workers()

    def refresh(self) -> None:
        """Let the instance refreshes act. They end an old worker as soon as a new one serves."""
        world, released, self._released = self.world, self._released, set()
        if not world.refreshes:
            return
        before = {one.id: one for name in world.refreshes for one in world.groups[name].members}
        refresh_workers(world)
        for one, was in before.items():
            is_ended = was.in_service and not self.cluster.in_service(one)
            if not is_ended or not self.cluster.runs(one):
                continue
            self.cluster.disruption_rules.judge_choice("a renewal", one)
            if one in self._healthy and one not in released:
                name = self._group(one)
                is_needed = one in world.refreshes[name].old
                require(is_needed, "a renewal ends a worker that is up to date", one)
                self._judge("a renewal", one, [new for new in released if self._group(new) == name])

    def is_needed(self, one: InstanceId) -> bool:
        return self._is_last_for_a_volume(one) or self.is_held(one)

    def is_held(self, one: InstanceId) -> bool:
        """Return whether the worker has a local volume, or a pod that may not be evicted."""
        world = self.world
        return (
            one in self.cluster.workloads.disks.values()
            or self._opts_out(one)
            or any(pod.name in world.budgeted for pod, on in world.pods.items() if on == one)
        )

    def _is_last_for_a_volume(self, one: InstanceId) -> bool:
        world, workloads = self.world, self.cluster.workloads
        others = [node for other, (node, _) in self._open.items() if self._serves_for(other, one)]
        return any(
            world.attachments.get(pod.name) == where == one
            and world.now - workloads.attached_at[pod.name] > LATELY
            and not any(workloads.admits(pod, node) for node in others)
            for pod, where in world.pods.items()
        )

    def _opts_out(self, one: InstanceId) -> bool:
        return any(pod.opt_out_annotation for pod, on in self.world.pods.items() if on == one)

    def _has_flapped(self, one: InstanceId) -> bool:
        at = self.cluster.hosts.flapped_at.get(one)
        return at is not None and self.world.now - at <= _FLAPPING_COUNTS_FOR

    def _judge(self, who: str, one: InstanceId, successors: Collection[InstanceId]) -> None:
        serves = any(self._serves_for(other, one) for other in successors)
        require(serves, f"{who} ends a healthy worker before its successor serves", one)
        is_needed = self._is_last_for_a_volume(one)
        require(not is_needed, f"{who} ends the last worker in the zone of a volume", one)
        self._open.pop(one, None)

    def _serves_for(self, other: InstanceId, old: InstanceId) -> bool:
        if other == old or other not in self._open:
            return False
        node, at = self._open[other]
        is_usable = blocking_taints(node) <= blocking_taints(self.world.nodes[old])
        return is_usable and self.world.now - at <= LATELY

    def _group(self, one: InstanceId) -> str:
        return self.world.instances[one].group or ""
