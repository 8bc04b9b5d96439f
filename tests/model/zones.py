"""The zonal shifts of the fake world, and Regrow's record of the zones.

Source: the developer guide of the Application Recovery Controller, "Precedence for zonal shifts".
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from datetime import datetime

from functions.domain.disruption.zones import ShiftKind, ZonalShift, ZoneRecord
from functions.errors import RetryableError

_PRECEDENCE = {ShiftKind.AUTOSHIFT: 1, ShiftKind.PRACTICE_RUN: 2}


@dataclass
class Zones:
    record: ZoneRecord = field(default_factory=ZoneRecord)
    shifts: list[ZonalShift] = field(default_factory=list)
    refuses_shifts: bool = False

    def active(self, now: datetime) -> Iterator[ZonalShift]:
        applied = set()
        for shift in sorted(self.shifts, key=lambda one: _PRECEDENCE.get(one.kind, 0)):
            if shift.until is None or shift.until > now:
                yield replace(shift, is_applied=shift.resource not in applied)
                applied.add(shift.resource)

    def avoided(self, resource: str, now: datetime) -> str | None:
        return next((one.zone for one in self.active(now) if one.resource == resource), None)

    def start(self, shift: ZonalShift, now: datetime) -> None:
        kinds = {one.kind for one in self.active(now) if one.resource == shift.resource}
        if self.refuses_shifts or kinds - _PRECEDENCE.keys():
            raise RetryableError("StartZonalShift: ConflictException")
        self.shifts.append(shift)
