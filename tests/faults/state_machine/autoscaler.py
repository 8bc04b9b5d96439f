"""The Cluster Autoscaler adds workers for pending pods, and removes empty ones.

Source: its FAQ, "How does scale-up work?" and "How does scale-down work?", with the default times.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from functions.domain.objects.resources import Group, InstanceId
from tests.faults.state_machine.workloads import ROOM, blocking_taints

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

_SCAN_INTERVAL = timedelta(seconds=10)
_UNNEEDED_FOR = timedelta(minutes=10)
_SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"


class Autoscaler:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._next_scan = self.world.now
        self._empty_since: dict[InstanceId, datetime] = {}

    def settle(self) -> None:
        world = self.world
        if world.now < self._next_scan or not world.disks.api_answers:
            return
        self._next_scan = world.now + _SCAN_INTERVAL
        groups = [one for one in self.cluster.worker_groups() if one.name != self.cluster.pool]
        pending = self.cluster.workloads.room_wanted()
        growing = [group for group in groups if group.desired < group.max_size]
        if growing and pending > ROOM * sum(map(self._upcoming, groups)):
            world.groups[growing[0].name] = replace(growing[0], desired=growing[0].desired + 1)
        self._remove_an_empty_worker(groups)

    def _upcoming(self, group: Group) -> int:
        """A Node with a start-up taint counts as one that is still starting."""
        nodes = (self.world.node_of(one.id) for one in group.members if one.in_service)
        started = sum(not (node and node.ready and blocking_taints(node)) for node in nodes)
        return max(0, group.desired - started)

    def _remove_an_empty_worker(self, groups: list[Group]) -> None:
        cluster, world = self.cluster, self.world
        busy = set(world.pods.values())
        self._empty_since = {
            one.id: self._empty_since.get(one.id, world.now)
            for group in groups
            for one in group.members
            # Regrow can protect a waiting worker only while it may act.
            if one.in_service or (one.pending and not cluster.hinders_regrow)
            if (node := world.node_of(one.id)) and node.ready and node.name not in busy
            if not blocking_taints(node) and node.annotations.get(_SCALE_DOWN_DISABLED) != "true"
        }
        for one, since in self._empty_since.items():
            group = world.group_of(one)
            if world.now - since >= _UNNEEDED_FOR and group.desired > group.min_size:
                cluster.tell(f"the autoscaler removes {one}")
                world.groups[group.name] = replace(group, desired=group.desired - 1)
                cluster.auto_scaling.let_go(one)
                return
