"""Each measure of Regrow ends within a stated time after its cause has gone.

A measure is whatever AWS or Kubernetes shows, and that no other actor has done. Hosts that never
return, a lack of capacity and an autoscaler are no cause. The times include the skipped passes.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from functions.domain.disruption.zones import ShiftKind
from functions.domain.objects.resources import Group, GroupInstance, InstanceId, Node, Transition
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.hosts import DRIVER_TAINT
from tests.faults.state_machine.pools import LASTING_TAINTS
from tests.faults.state_machine.rules import require
from tests.faults.state_machine.workloads import is_alive
from tests.model.worlds import CONTROL_PLANES

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

API_LOAD_BALANCER = "arn-of-the-api"


class Measure(NamedTuple):
    what: str
    subject: str
    minutes: int


class MeasureRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._since: dict[Measure, datetime] = {}

    @property
    def longest_skip(self) -> timedelta:
        """Regrow gets at least ten sweeps to end a measure."""
        return min((one.minutes for one in self._since), default=10**6) * MINUTE / 10

    @property
    def is_waiting(self) -> bool:
        return bool(self._since)

    def hosts_of_a_dead_zone(self) -> list[InstanceId]:
        """The exception: lost hosts stay while their zone is dark, or seems so for their number.

        The alert then asks the operator to terminate them.
        """
        world, zone = self.world, self.world.zones.record.impaired_zone
        there = [one for one in self._joined() if world.instances[one].zone == zone]
        lost = [one for one in there if one in self.cluster.hosts.lost]
        is_told = self.cluster.rules.was_alerted("^zone-impaired")
        seems_dark = len(lost) > 3 or not any(is_alive(world, one) for one in there)
        return lost if is_told and seems_dark else []

    def check(self) -> None:
        now = self.world.now
        self._since = {one: self._since.get(one, now) for one in self._without_a_cause()}
        for (what, subject, minutes), since in self._since.items():
            require(now - since <= minutes * MINUTE, f"{what} outlasts its cause", subject)

    def _without_a_cause(self) -> Iterator[Measure]:
        cluster, world = self.cluster, self.world
        if cluster.calls_fail or cluster.mode != "heal":
            return
        if not world.disks.api_answers:
            yield from self._in_the_way_of_the_api()
            return
        for one, transition in cluster.auto_scaling.holds:
            is_dead = not cluster.exists(one) and one not in cluster.in_etcd()
            if is_dead and transition is Transition.LAUNCHING:
                yield Measure("the launch hook of a terminated machine", one, 30)
        if cluster.hinders_regrow:
            return
        yield from self._shifts()
        for group in world.groups.values():
            yield from self._suspensions(group)
            for member in group.members:
                yield from self._of_machine(member, group)

    def _in_the_way_of_the_api(self) -> Iterator[Measure]:
        cluster, world = self.cluster, self.world
        if cluster.is_paused and not (world.restore and world.restore.is_open):
            return
        if self._is_suspended(world.groups[CONTROL_PLANES], "Launch") and cluster.joins == "work":
            yield Measure("without an API, the suspension of Launch", CONTROL_PLANES, 15)
        for shift in world.zones.active(world.now):
            if shift.is_own and shift.resource == API_LOAD_BALANCER:
                yield Measure("without an API, the shift of its load balancer", shift.zone, 15)

    def _shifts(self) -> Iterator[Measure]:
        cluster, world = self.cluster, self.world
        for shift in world.zones.active(world.now):
            if not shift.is_own or shift.zone in cluster.outage.zones:
                continue
            there = [one for one in self._joined() if world.instances[one].zone == shift.zone]
            subject = f"{shift.resource} {shift.zone}"
            if shift.kind is ShiftKind.FAILED_LAUNCHES:
                if not self._launches_fail():
                    yield Measure("a shift after failed launches", subject, 75)
            elif not any(map(self._is_in_doubt, there)) and not self.hosts_of_a_dead_zone():
                if any(is_alive(world, one) for one in there):
                    yield Measure("a shift away from a zone that answers", subject, 30)
                else:
                    yield Measure("a shift away from a zone without machines", subject, 90)

    def _launches_fail(self) -> bool:
        """A machine that could not join at its boot does not try again."""
        cluster, world = self.cluster, self.world
        is_stuck = any(map(world.member, world.stuck | world.mute - cluster.hosts.booting.keys()))
        return is_stuck or cluster.joins != "work" or bool(cluster.outage.zones)

    def _suspensions(self, group: Group) -> Iterator[Measure]:
        for process in group.suspended_processes:
            if process == "Launch":
                has_cause, minutes = self._launches_fail(), 75
            elif process == "AZRebalance":
                # While any zone is dark, Regrow ends no replacement, so the return is not over.
                is_dark = bool(self.cluster.outage.zones)
                has_cause, minutes = is_dark or not all(one.in_service for one in group.members), 30
            else:
                has_cause, minutes = group.name in self.world.refreshing, 30
            if self._is_suspended(group, process) and not has_cause:
                yield Measure(f"the suspension of {process}", group.name, minutes)

    def _is_suspended(self, group: Group, process: str) -> bool:
        is_of_a_person = (group.name, process) in self.cluster.suspended
        return process in group.suspended_processes and not is_of_a_person

    def _of_machine(self, member: GroupInstance, group: Group) -> Iterator[Measure]:
        cluster, world, one = self.cluster, self.world, member.id
        if member.in_standby and not self._standby_has_a_cause(group):
            yield Measure("standby", one, 120)
        if member.scale_in_protected and not self._is_renewed(group):
            yield Measure("a protection from scale-in", one, 30)
        if member.terminating and not cluster.exists(one) and one not in cluster.in_etcd():
            yield Measure("the terminate hook of a terminated machine", one, 60)
        node = world.node_of(one)
        if node is None or not is_alive(world, one) or member.terminating:
            return
        if member.pending and group.name in world.renewals and cluster.worker_rules.is_held(one):
            # A renewal cannot withdraw this new worker. rules.py demands an alert about its hook.
            return
        if member.pending and not self._is_renewed(group) and not world.is_control_plane(one):
            yield Measure("the launch hook of a Ready worker", one, 30)
        if node.outdated_taint and not self._is_renewed(group):
            yield Measure("the taint of a renewal", one, 30)
        if self._is_closed(node) and one in cluster.node_faults.ever_faulty:
            # The drain and the step after the reboot may each make no progress for 20 minutes.
            if not self._may_be_closed(one, group):
                yield Measure(
                    "the cordon for a Node condition", one, 90 if node.outdated_taint else 45
                )
        elif self._is_closed(node) and not self._may_be_closed(one, group):
            # A renewal has an hour to drain an old worker first.
            drains_first = cluster.drive.settings.policy.renew_drains_first and node.outdated_taint
            yield Measure("a cordon or a taint", one, 90 if drains_first else 30)

    def _standby_has_a_cause(self, group: Group) -> bool:
        cluster, world = self.cluster, self.world
        return bool(
            cluster.outage.zones
            or cluster.joins != "work"
            or any(world.zones.active(world.now))
            or self.hosts_of_a_dead_zone()
            or any(map(self._is_in_doubt, self._joined()))
            or (group.desired >= group.max_size and world.cordoned_by_people)
            or cluster.cannot_return(group)
        )

    def _is_renewed(self, group: Group) -> bool:
        """Only the operator's request shows that a renewal waits. rules.py gives it its end."""
        renewal = self.world.renewals.get(group.name)
        return renewal is not None and renewal.is_open

    def _is_closed(self, node: Node) -> bool:
        is_cordoned = node.unschedulable and node.uid not in self.world.cordoned_by_people
        own = {*node.taints} - {DRIVER_TAINT, node.outdated_taint, *LASTING_TAINTS}
        return is_cordoned or bool(own)

    def _may_be_closed(self, one: InstanceId, group: Group) -> bool:
        world = self.world
        return (
            one in world.interrupted
            or one in world.scheduled
            or (one in world.without_sandboxes and self.cluster.rules.keeps_pods_without_place(one))
            or world.now < world.advised.get(one, world.now)
            or world.instances[one].zone == world.zones.avoided(group.arn, world.now)
        )

    def _joined(self) -> list[InstanceId]:
        return list(filter(self.cluster.exists, map(self.world.kubelet_of, self.world.nodes)))

    def _is_in_doubt(self, one: InstanceId) -> bool:
        """It is silent, and EC2's status checks do not blame its host."""
        return not is_alive(self.world, one) and one not in self.cluster.hosts.lost
