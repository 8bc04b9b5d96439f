"""The fake of zonal shifts."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from datetime import timedelta

from functions.domain.disruption.zones import ZonalShift
from functions.domain.objects.resources import (
    REBALANCE_PROCESS,
)
from tests.model.fakes.service import FakeService


class FakeZonalShifts(FakeService):
    def of(self, resources: Collection[str]) -> tuple[ZonalShift, ...]:
        with self.call("of") as world:
            return tuple(one for one in world.zones.active(world.now) if one.resource in resources)

    def start(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        with self.call("start") as world:
            new = replace(shift, id=f"shift-{len(world.calls)}", until=world.now + lasting)
            world.zones.start(new, world.now)
            world.effects.append(("start shift", shift.resource))

    def extend(self, shift: ZonalShift, *, lasting: timedelta) -> None:
        with self.call("extend") as world:
            self._remove(shift)
            world.zones.shifts.append(replace(shift, until=world.now + lasting))

    def cancel(self, shift: ZonalShift) -> None:
        with self.call("cancel") as world:
            self._remove(shift)
            world.effects.append(("cancel shift", shift.resource))
            for group in (one for one in world.groups.values() if one.arn == shift.resource):
                rebalances = REBALANCE_PROCESS not in group.suspended_processes
                if rebalances and any(one.in_standby for one in group.members):
                    world.violations.append(f"AZRebalance terminates workers of {group.name}")

    def _remove(self, shift: ZonalShift) -> None:
        zones = self.world.zones
        if not shift.is_own:
            self.world.violations.append(f"Regrow has changed the shift of another: {shift.kind}")
        zones.shifts = [one for one in zones.shifts if one.id != shift.id]
