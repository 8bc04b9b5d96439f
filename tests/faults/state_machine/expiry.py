"""DynamoDB deletes the items that have expired."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from functions.clients.table.items import ADMISSION_KEPT
from functions.clients.table.state_store import (
    FAILED_LAUNCHES_KEPT,
    PENDING_ALERTS_KEPT,
    REPAIR_RECORDS_KEPT,
)
from tests.model.world import World

_SLOT_WAITERS_KEPT = timedelta(hours=1)


@dataclass
class Expiry:
    world: World
    _written: dict[int, tuple[object, datetime]] = field(default_factory=dict)

    def settle(self) -> None:
        world, known, self._written = self.world, self._written, {}

        def is_kept(item: object, lifetime: timedelta) -> bool:
            # Each write stores another object.
            _, at = self._written[id(item)] = known.get(id(item), (item, world.now))
            return world.now - at < lifetime

        world.abandoned = {one for one in world.abandoned if is_kept(one, FAILED_LAUNCHES_KEPT)}
        world.aside = [one for one in world.aside if is_kept(one, PENDING_ALERTS_KEPT)]
        world.slot_waiters = [one for one in world.slot_waiters if is_kept(one, _SLOT_WAITERS_KEPT)]
        world.repair_records = {
            one: its
            for one, its in world.repair_records.items()
            if is_kept(its, REPAIR_RECORDS_KEPT)
        }
        world.admissions = {
            one: its
            for one, its in world.admissions.items()
            if world.now < its.deadline + ADMISSION_KEPT
        }
