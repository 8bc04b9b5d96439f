"""Regrow never causes the loss of the quorum or of the data, and loses no more than it has shown.

A loss is Regrow's if one of its calls brings it about. It is also Regrow's if a terminate hook ends
on a voter, unless a fault or a person has left Regrow no way out.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from functions.domain.objects.resources import InstanceId, InstanceState, Transition
from functions.domain.policy.policy import RestoreMode
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.rules import require
from tests.model.builders import NOW
from tests.model.disks import Data

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

_REACTS_WITHIN = 10 * MINUTE
# A snapshot is recorded a moment after it was taken.
_PRECISION = timedelta(seconds=5)


@dataclass(frozen=True)
class Departure:
    """A control plane that Regrow has let go, and the other voters at that time."""

    cause: str
    staying: set[InstanceId]
    silent: set[InstanceId]


class DataRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._departures: dict[InstanceId, Departure] = {}
        self._consents: dict[datetime, datetime] = {}
        self._restored_from: dict[InstanceId, tuple[Data, bool]] = {}
        self._served = [self.world.disks.cluster]
        self._failed_at = self._paused_at = self._observed_at = NOW - _REACTS_WITHIN
        self.before_call()

    def note_hindrances(self) -> None:
        cluster, world = self.cluster, self.world
        if cluster.calls_fail or not world.disks.has_quorum:
            self._failed_at = world.now
        if cluster.is_paused:
            self._paused_at = world.now
        if cluster.mode != "heal":
            self._observed_at = world.now

    def check(self) -> None:
        cluster, disks = self.cluster, self.world.disks
        if disks.api_answers and disks.cluster != self._served[-1]:
            require(disks.cluster not in self._served, "a restore was undone after it had served")
            self._served.append(disks.cluster)
        if cluster.spares_quorum:
            require(
                disks.has_quorum, "the quorum is lost, though faults spared it", cluster.voters()
            )

    def before_call(self) -> None:
        world = self.world
        self._effects, self._had_quorum = len(world.effects), world.disks.has_quorum
        self._instances = dict(world.instances)
        self._data = {one: disk.data for one, disk in world.disks.of.items() if disk.data}

    def after_call(self) -> None:
        world = self.world
        for what, whom in world.effects[self._effects :]:
            if (one := InstanceId(whom)) not in world.disks.of:
                continue
            self._overrule_fakes(one)
            world.mend()
            if what == "replace":
                self._departs(one, "Regrow has ended")
            elif what == "begin restoring":
                self._note_source(one)
            elif what == "begin starting":
                self._judge_source(*self._restored_from[one])
            elif what in ("renew-certificates", "defragment") and len(world.etcd) < 3:
                is_full = any(member.alarms for member in world.etcd.values())
                require(is_full or what != "defragment", "defragmenting has stopped all writes")
            elif self._had_quorum and world.disks.cluster in self._served:
                require(world.disks.has_quorum, f"'{what}' has cost the quorum", one)
            if world.instances[one] != self._instances[one] and not self.cluster.exists(one):
                require(not self._is_last_copy(one), f"'{what}' has cost the last copy", one)

    def _overrule_fakes(self, one: InstanceId) -> None:
        """The fakes know no broken member on a sound host, no end of a hook and no lost quorum."""
        cluster, world = self.cluster, self.world
        if one in world.unserved:
            cluster.rules.excuse(f"{one} was replaced, and nothing was wrong")
        if not self._had_quorum and self._instances[one].state is InstanceState.TERMINATED:
            cluster.rules.excuse(f"{one} was let go, and etcd still has its member")
        hold = cluster.auto_scaling.holds.get((one, Transition.TERMINATING))
        if cluster.script and hold and hold.limit - world.now < timedelta(hours=2):
            cluster.rules.excuse(f"{one} was let go while")

    def refresh_takes(self, one: InstanceId, could_be_stopped: bool) -> None:
        self.cluster.tell(f"the refresh takes {one}")
        if could_be_stopped and not self._lately(max(self._failed_at, self._observed_at)):
            self._departs(one, "Regrow has let a refresh take")

    def hook_times_out(self, one: InstanceId) -> None:
        cluster, voters = self.cluster, self.cluster.voters()
        breaks_quorum = voters.get(one) and sum(voters.values()) == len(voters) // 2 + 1
        if not cluster.exists(one) or not (breaks_quorum or self._is_last_copy(one)):
            return
        staying, silent = self._others(one)
        departure = self._departures.get(one)
        if departure:
            require(departure.staying, f"{departure.cause} the last voter", one)
        if self._lately(self._failed_at) or cluster.mode == "save":
            return
        require(cluster.rules.was_alerted(one), "a hook has cost the quorum without an alert", one)
        if self._lately(max(self._paused_at, self._observed_at)):
            return
        if departure and silent <= departure.silent and departure.staying <= staying:
            require(False, f"{departure.cause} a voter that the quorum needs", one)
        require(silent or not staying, "a hook has ended on a voter that Regrow could remove", one)

    def operator_agrees(self, remedy: dict[str, Any]) -> None:
        """A remedy that names no time promises to lose nothing."""
        shown, last_write = remedy["data_not_older_than"], self.world.disks.api_answered_at
        self._consents[self.world.now] = datetime.fromisoformat(shown) if shown else last_write

    def _lately(self, at: datetime) -> bool:
        return self.world.now - at < _REACTS_WITHIN

    def _others(self, one: InstanceId) -> tuple[set[InstanceId], set[InstanceId]]:
        voters = self.cluster.voters()
        others = voters.keys() - {one}
        silent = {other for other in others if not voters[other]}
        return set(filter(self.cluster.in_service, others - silent)), silent

    def _departs(self, one: InstanceId, cause: str) -> None:
        if one in self.cluster.voters():
            self._departures[one] = Departure(cause, *self._others(one))

    def _is_last_copy(self, one: InstanceId) -> bool:
        voters = self.cluster.voters().keys()
        has_data = one in voters and self.world.disks.of[one].data is not None
        return has_data and not any(map(self.cluster.exists, voters - {one}))

    def _note_source(self, one: InstanceId) -> None:
        disks = self.world.disks
        record = disks.of[one].record
        key = record.snapshot.partition("/")[2] if record else ""
        self._restored_from[one] = (disks.bucket[key].data if key else self._data[one], bool(key))

    def _judge_source(self, source: Data, is_snapshot: bool) -> None:
        world = self.world
        if asked_at := world.restore and world.restore.requested_at:
            bound, cause = self._consents[asked_at], "a restore loses more than was shown"
        else:
            mode = self.cluster.drive.settings.policy.restore
            allowed = mode is RestoreMode.SNAPSHOT or (
                mode is RestoreMode.SURVIVOR and not is_snapshot
            )
            require(allowed, "a restore has no consent")
            bound = max(world.disks.bucket[key].data.written_at for _, key in world.snapshots)
            # The restored cluster may have taken one at this very moment.
            taken = (one.at for one in world.disks.frequent if one.at < world.now)
            lately = [at for at in taken if world.now - at < timedelta(hours=23)]
            bound = max([bound, *lately])
            cause = "an automatic restore loses more than the snapshot would"
        require(source.written_at >= bound - _PRECISION, cause, bound - source.written_at)
