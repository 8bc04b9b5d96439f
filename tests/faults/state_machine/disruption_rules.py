"""What Regrow must not destroy: the only copy of data, a serving pod, a machine of a dark zone.

These rules judge by what is true in the world, and never ask the gate. What AWS, the autoscaler or
a person decides is not Regrow's choice. docs/contributing/testing.md lists each exception.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects.resources import InstanceId, Pod
from functions.domain.policy.drain_policy import OnDeadline
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.simulations import ENDS
from tests.faults.state_machine.rules import require
from tests.faults.state_machine.worker_rules import LATELY
from tests.faults.state_machine.workloads import is_alive
from tests.model.world import Call

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

# The stories check Leases and probe hosts only for a minute at a time, because that is slow.
_SHOWS_AFTER = timedelta(seconds=50)
# Without marks, a new worker waits a minute for the sweep, and another one for its first probe.
_BLOCK_SHOWS_WITHOUT_MARKS = timedelta(seconds=150)
_BLOCK_IS_KNOWN_FOR = 50 * MINUTE
# A pod's grace period, and the margins that a drain adds.
_LAST_MOMENT = MINUTE


class DisruptionRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._seen_effects = 0
        self._pods: dict[Pod, str] = {}
        self._running: set[InstanceId] = set()
        self._drain_ends: dict[InstanceId, datetime] = {}
        # The last time at which the PDB of each pod allowed an eviction.
        self._evictable_at: dict[str, datetime] = {}
        # The pods whose machine Regrow has chosen to terminate, although their PDB was closed.
        self._trapped: set[str] = set()
        self._block_shows_since: dict[InstanceId, datetime] = {}
        self._block_known_at: dict[InstanceId, datetime] = {}
        self._outage_shows_since: datetime | None = None
        self._evident_outages: set[str] = set()

    def note_world(self) -> None:
        cluster, world = self.cluster, self.world
        self._running = set(filter(cluster.runs, cluster.members()))
        deadline = world.now + cluster.drive.settings.policy.drain.deadline
        self._drain_ends = {
            one.id: self._drain_ends.get(one.id, deadline)
            for group in cluster.worker_groups()
            for one in group.members
            if one.terminating
        }
        for pod in world.pods:
            if pod.name not in world.budgeted:
                self._evictable_at[pod.uid] = world.now
        self._note_blocks()
        self._note_outage()

    def last_moments(self) -> list[datetime]:
        """Return when each drain may begin to use force. No skip of time should pass over that."""
        return [end - _LAST_MOMENT / 2 for end in self._drain_ends.values()]

    def before_call(self, call: Call) -> None:
        if call.method in ("delete_pod", "evict_pod"):
            self._pods = dict(self.world.pods)

    def after_call(self) -> None:
        cluster, world = self.cluster, self.world
        new, self._seen_effects = world.effects[self._seen_effects :], len(world.effects)
        for what, whom in new:
            one = InstanceId(whom)
            if what in ("delete pod", "evict pod"):
                pod = next(pod for pod in self._pods if pod.uid == whom)
                self._judge_removal(what, pod, world.kubelet_of(self._pods[pod]))
            elif what == "hook ran out":
                # AWS's limit for a launch hook ends the drain of a withdrawn worker.
                self._drain_ends[one] = world.now
            elif one in self._running and not cluster.worker_rules.is_commanded:
                self._judge_act(what, one)

    def judge_choice(self, who: str, one: InstanceId) -> None:
        """Judge the decision to terminate a machine that runs."""
        self._judge_data(who, one)
        for pod in self._serving_pods(one):
            if self.world.now - self._evictable_at.get(pod.uid, self.world.now) > LATELY:
                self._trapped.add(pod.uid)

    def _judge_act(self, what: str, one: InstanceId) -> None:
        cluster, world = self.cluster, self.world
        member = world.member(one)
        if what == "abandon launch":
            # A new worker cannot stay in its launch hook, whatever its PDBs say.
            self._judge_data("Regrow", one)
        elif what == "replace" or (what == "terminate" and not (member and member.terminating)):
            self.judge_choice("Regrow", one)
            is_dark = world.instances[one].zone in self._evident_outages and world.node_of(one)
            require(not is_dark, "Regrow terminates a machine of a dark zone", one)
        if what == "reboot":
            pods = [pod.name for pod in self._serving_pods(one)]
            require(not pods, "Regrow reboots a serving worker without a drain", one, pods)
        elif what in ("complete hook", *ENDS) and not cluster.runs(one):
            for pod in self._serving_pods(one):
                self._judge_force("terminates a worker with", pod, one, is_allowed=True)

    # --- Data

    def _judge_data(self, who: str, one: InstanceId) -> None:
        cluster, world, workloads = self.cluster, self.world, self.cluster.workloads
        here = [
            name
            for name, disk in workloads.disks.items()
            if disk == one and world.now - workloads.attached_at[name] > LATELY
        ]
        if not here:
            return
        is_disposable = cluster.storage == "disposable"
        require(is_disposable, f"{who} destroys the only copy of a local volume", one, here)
        # The tag gives up the volume of a machine that is down.
        others = (disk for disk in workloads.disks.values() if disk != one)
        is_spare = any(map(cluster.exists, others)) or not self._serves(one)
        require(is_spare, f"{who} destroys the last replica of a local volume", one, here)

    # --- Pods

    def _serves(self, one: InstanceId) -> bool:
        """Return False if the machine has been down for its wait, or if two witnesses say so."""
        cluster, world = self.cluster, self.world
        if one not in self._running or one in cluster.outage.dark or one in cluster.hosts.lost:
            return False
        if one not in world.silent:
            return True
        is_unreachable = one in world.unreachable and one not in self._block_known_at
        is_brief = world.now - world.silent[one] < cluster.drive.settings.policy.repair.silent_after
        return is_brief and not (is_unreachable or one in world.impaired)

    def _serving_pods(self, one: InstanceId) -> list[Pod]:
        there = (pod for pod, where in self.world.pods.items() if where == one)
        return [pod for pod in there if not pod.is_terminating] if self._serves(one) else []

    def _judge_removal(self, what: str, pod: Pod, one: InstanceId) -> None:
        if pod.is_terminating or not self._serves(one):
            return
        if what == "delete pod":
            is_allowed = self.cluster.drive.settings.policy.drain.on_deadline != OnDeadline.RELEASE
            self._judge_force("deletes", pod, one, is_allowed=is_allowed)
        elif pod.opt_out_annotation:
            require(self._time_is_up(one), "Regrow evicts a pod that opts out", pod.name, one)

    def _judge_force(self, does: str, pod: Pod, one: InstanceId, *, is_allowed: bool) -> None:
        """A setting lets a drain end by force. It does not let Regrow choose such a drain."""
        cause = f"Regrow {does} a serving pod"
        require(is_allowed and self._time_is_up(one), f"{cause} without an eviction", pod.name, one)
        is_trapped = pod.uid in self._trapped
        require(not is_trapped, f"{cause} against a PDB that it knew before", pod.name, one)

    def _time_is_up(self, one: InstanceId) -> bool:
        world = self.world
        ends = [event.not_before for event in world.scheduled.get(one, ()) if not event.is_over]
        if one in world.interrupted:
            ends.append(world.interrupted[one].until)
        if one in self._drain_ends:
            ends.append(self._drain_ends[one])
        return any(end - world.now <= _LAST_MOMENT for end in ends)

    # --- Probes and zones

    @property
    def _is_watched(self) -> bool:
        cluster = self.cluster
        can_probe = all(of.tags.get(MOVE_PODS_TAG) != "no" for of in self.world.groups.values())
        can_read = self.world.disks.api_answers and not cluster.calls_fail
        return cluster.drive.checks_leases and can_probe and can_read

    def _note_blocks(self) -> None:
        """A probe is no witness if it has failed while the kubelet still renewed its Lease."""
        world, now = self.world, self.world.now
        marks_pods = self.cluster.drive.settings.policy.marks_pods
        shows_after = _SHOWS_AFTER if marks_pods else _BLOCK_SHOWS_WITHOUT_MARKS
        self._block_shows_since = {
            one: self._block_shows_since.get(one, now)
            for one in (world.unreachable if self._is_watched else ())
            if world.node_of(one) and is_alive(world, one) and self.cluster.in_service(one)
        }
        for one, at in self._block_known_at.items():
            if now - at >= _BLOCK_IS_KNOWN_FOR:
                # Regrow forgets a block without its probes, and then the outage behind it too.
                self._evident_outages.discard(world.instances[one].zone)
        shown = (one for one, at in self._block_shows_since.items() if now - at >= shows_after)
        self._block_known_at = {
            one: at
            for one, at in (self._block_known_at | dict.fromkeys(shown, now)).items()
            if one in world.unreachable and now - at < _BLOCK_IS_KNOWN_FOR
        }

    def _note_outage(self) -> None:
        cluster, now = self.cluster, self.world.now
        self._evident_outages &= cluster.outage.zones if self.world.disks.api_answers else set()
        if not self._outage_shows():
            self._outage_shows_since = None
        elif now - (since := self._outage_shows_since or now) < _SHOWS_AFTER:
            self._outage_shows_since = since
        else:
            self._evident_outages |= cluster.outage.zones

    def _outage_shows(self) -> bool:
        """Return whether Leases and probes tell the outage from dead hosts and from a partition."""
        cluster, world = self.cluster, self.world
        if len(cluster.outage.zones) != 1 or not self._is_watched:
            return False
        joined = {one: node for one in self._running if (node := world.node_of(one))}
        dark = joined.keys() & cluster.outage.dark
        others = joined.keys() - dark
        is_planned = cluster.is_paused or all(joined[one].uid in cluster.cordoned for one in dark)
        others_answer = others and all(
            is_alive(world, one) and world.answers_probes(one) for one in others
        )
        return len(dark) >= 2 and bool(others_answer) and not is_planned
