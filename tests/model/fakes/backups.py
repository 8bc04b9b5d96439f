"""The fake of the snapshots' bucket and of the saved authorities."""

from __future__ import annotations

from functions.domain.etcd.members import (
    StoredSnapshot,
    Versions,
)
from functions.domain.objects.resources import (
    InstanceId,
)
from functions.errors import (
    PermanentError,
)
from tests.model.disks import AUTHORITIES
from tests.model.fakes.service import FakeService


class FakeBackups(FakeService):
    def first_control_plane(self) -> InstanceId | None:
        with self.call("first_control_plane") as world:
            return world.disks.initialised_by

    def has(self, snapshot):
        with self.call("has_snapshot") as world:
            # A test's own first snapshot is only in the table.
            is_uploaded = snapshot.every_s or snapshot.key in world.snapshot_details
            return snapshot.key in world.disks.bucket or not is_uploaded

    def saved_authorities(self):
        with self.call("saved_authorities") as world:
            return frozenset(AUTHORITIES if world.disks.are_authorities_saved else ())

    def key_state(self, key):
        with self.call("key_state") as world:
            return world.disks.key_state

    def snapshots_until(self, until, *, count):
        with self.call("snapshots_until") as world:
            is_saved = world.disks.are_authorities_saved
            found = [
                StoredSnapshot(
                    key, one.at, one.data.revision, Versions(**one.versions), AUTHORITIES, is_saved
                )
                for key, one in world.disks.bucket.items()
                if one.versions and one.at <= until
            ]
            return sorted(found, key=lambda one: one.at, reverse=True)[:count]

    def grant(self, snapshot: StoredSnapshot, machine: InstanceId, *, authorities: bool) -> None:
        with self.call("grant") as world:
            if snapshot.key not in world.disks.bucket:
                raise PermanentError(f"{snapshot.key} is gone (NoSuchKey)")
            world.disks.bucket[snapshot.key].reader = machine
            if authorities and not world.disks.are_authorities_saved:
                raise PermanentError("an authority is gone (InvalidResourceId)")
            if authorities:
                world.disks.authorities_reader = machine

    def revoke(self, snapshot: StoredSnapshot, *, authorities: bool) -> None:
        with self.call("revoke") as world:
            if snapshot.key in world.disks.bucket:
                world.disks.bucket[snapshot.key].reader = None
            if authorities:
                world.disks.authorities_reader = None
