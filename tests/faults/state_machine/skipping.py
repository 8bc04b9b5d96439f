"""Skip the passes that only wait, so that hours cost little.

The longer nothing has changed, the further the clock jumps. What the skipped passes would have
renewed stays valid: lifecycle hooks, admissions, and the records of how long a trouble has lasted.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from functions.domain.objects.join_records import Admission
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.auto_scaling import Hold
from tests.model.builders import NOW

_GROWTH = 4
_LATELY = timedelta(seconds=30)


@dataclass
class SkippingDrive(Drive):
    holds: Callable[[], Collection[Hold]] = tuple
    # The times at which the world changes by itself.
    wakes: Callable[[], Collection[datetime]] = tuple
    # No jump goes beyond this time.
    skips_until: datetime = NOW
    changed_at: datetime = NOW
    _state: object = None
    _flags: dict[str, datetime] = field(default_factory=dict)

    def _wait(self) -> None:
        world, began = self.world, self.world.now
        state = (
            len(world.effects),
            len(world.nodes),
            len(world.abandoned),
            list(world.etcd.values()),
            list(world.groups.values()),
            world.restore and world.restore.stage,
            world.restore_request,
            world.zones.record.impairment,
        )
        if state != self._state:
            self._state, self.changed_at = state, began
        super()._wait()
        ends = [self.skips_until, began + _GROWTH * (began - self.changed_at)]
        ends += [at for at in self.wakes() if at > began]
        ends += [notice.until for notice in world.interrupted.values()]
        ends += [
            shift.until - 10 * MINUTE
            for shift in world.zones.shifts
            if shift.until and shift.until > began and world.zones.record.impairment
        ]
        extended = []
        for hold in self.holds():
            if began - hold.heartbeat_at <= _LATELY:
                extended.append(hold)
                ends.append(hold.limit - (hold.limit - began) / _GROWTH)
            else:
                ends.append(hold.ends_at - 2 * MINUTE)
        skipped = min(ends) - world.now
        if skipped > timedelta(0):
            skipped -= timedelta(microseconds=skipped.microseconds)
            world.now += skipped
            for hold in extended:
                hold.skipped += skipped
            self._renew_records(began, skipped)
        self._flags = dict(world.said)

    def _renew_records(self, began: datetime, skipped: timedelta) -> None:
        def renewed(admission: Admission) -> Admission:
            if began - admission.updated_at > _LATELY:
                return admission
            return replace(admission, updated_at=admission.updated_at + skipped)

        world = self.world
        world.admission = world.admission and renewed(world.admission)
        world.admissions = {one: renewed(its) for one, its in world.admissions.items()}
        world.first_seen_until += skipped
        for key, until in world.said.items():
            earlier = self._flags.get(key, began)
            # Other flags are timers, which a pass sets only after they have expired.
            if earlier < until and (began < earlier or key.startswith("seen#")):
                world.said[key] += skipped
