"""DynamoDB: the items of a recovery from a lost etcd quorum.

    restore           latest          the open restore, or the last one that was closed
    restore-request   latest          the operator's last request; only `drill` writes it
    restore-request   stop            the number of a restore that the operator wants to end
    control-plane     membership      etcd's members, as a quorum has last confirmed them

Records are JSON, with the field names of their classes.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from datetime import datetime
from enum import Enum
from typing import Any

from functions.clients.table import Table
from functions.domain.etcd import StoredSnapshot, Versions
from functions.domain.membership import Member, Membership
from functions.domain.rehearsal import Rehearsals
from functions.domain.restore import (
    Remedy,
    RemedyKind,
    Restore,
    RestoreRequest,
    RestoreStep,
    Source,
    Stage,
)
from functions.domain.snapshots import PassedOver
from functions.errors import ConfigurationError, ConflictError

_LATEST = "latest"


class RestoreStore:
    """A part of `StateStore`."""

    _table: Table

    def restore(self) -> Restore | None:
        item = self._table.get("restore", _LATEST)
        return _restore_of(json.loads(item["record"])) if item else None

    def restore_if_allowed(self) -> Restore | None:
        """A role that may not read the item is from an older template, which allows no restore."""
        try:
            return self.restore()
        except ConfigurationError:
            return None

    def save_restore(self, restore: Restore) -> None:
        """Raises ConflictError unless the table has the version before, or none for version 1."""
        record = to_json(restore)
        item = {"pk": "restore", "sk": _LATEST, "version": restore.version, "record": record}
        expected = {"version": restore.version - 1} if restore.version > 1 else {}
        if not self._table.put(item, expected=expected):
            raise ConflictError("another pass has changed the restore since it was read")

    def restore_request(self) -> RestoreRequest | None:
        item = self._table.get("restore-request", _LATEST)
        if item is None:
            return None
        record = json.loads(item["record"])
        return RestoreRequest(
            at=datetime.fromisoformat(record["at"]),
            kind=RemedyKind(record["kind"]),
            survivors=tuple(record["survivors"]),
            broken_hosts=tuple(record["broken_hosts"]),
            snapshot_at=time_or_none(record["snapshot_at"]),
            data_not_older_than=time_or_none(record.get("data_not_older_than")),
            chosen=snapshot_of(record.get("chosen")),
        )

    def save_restore_request(self, request: RestoreRequest) -> None:
        self._table.put({"pk": "restore-request", "sk": _LATEST, "record": to_json(request)})

    def restore_to_stop(self) -> int | None:
        item = self._table.get("restore-request", "stop")
        return int(item["number"]) if item else None

    def save_restore_to_stop(self, number: int) -> None:
        self._table.put({"pk": "restore-request", "sk": "stop", "number": number})

    def membership(self) -> Membership | None:
        item = self._table.get("control-plane", "membership")
        if item is None:
            return None
        record = json.loads(item["record"])
        members = tuple(map(_member_of, record["members"]))
        return Membership(record["cluster_id"], datetime.fromisoformat(record["at"]), members)

    def save_membership(self, membership: Membership) -> None:
        self._table.put({"pk": "control-plane", "sk": "membership", "record": to_json(membership)})


def _member_of(record: dict[str, Any]) -> Member:
    return Member(
        id=record["id"],
        addresses=tuple(record["addresses"]),
        voter=record["voter"],
        instance=record["instance"],
        current_at=datetime.fromisoformat(record["current_at"]),
    )


def to_json(record: Restore | RestoreRequest | Membership | Rehearsals) -> str:
    def plain(value: Enum | datetime) -> object:
        return value.value if isinstance(value, Enum) else value.isoformat()

    return json.dumps(asdict(record), default=plain)


def _restore_of(record: dict[str, Any]) -> Restore:
    remedy, source = record["remedy"], record["source"]
    return Restore(
        number=record["number"],
        version=record["version"],
        remedy=Remedy(
            kind=RemedyKind(remedy["kind"]),
            reason=remedy["reason"],
            loss=remedy["loss"],
            machines=tuple(remedy["machines"]),
            broken_hosts=tuple(remedy["broken_hosts"]),
            survivors=tuple(remedy["survivors"]),
            snapshot=snapshot_of(remedy["snapshot"]),
            keeps_instances=remedy.get("keeps_instances", False),
            data_not_older_than=time_or_none(remedy.get("data_not_older_than")),
            floor=snapshot_of(remedy.get("floor")),
            is_chosen=remedy.get("is_chosen", False),
            ending=tuple(remedy.get("ending", ())),
        ),
        lost_since=datetime.fromisoformat(record["lost_since"]),
        begins_at=datetime.fromisoformat(record["begins_at"]),
        steps=tuple(
            RestoreStep(Stage(step["stage"]), datetime.fromisoformat(step["at"]), step["text"])
            for step in record["steps"]
        ),
        requested_at=time_or_none(record["requested_at"]),
        source=_source_of(source) if source else None,
        waits_for=record["waits_for"],
        notes=tuple(record["notes"]),
        is_reported=record["is_reported"],
        damaged=tuple(record["damaged"]),
        retired=tuple(record["retired"]),
        automatic_after=time_or_none(record["automatic_after"]),
        stopped=record.get("stopped", ""),
        warning=record.get("warning", ""),
        corrupt=tuple(record.get("corrupt", ())),
        passed_over=passed_over_of(record),
        highest_revision=record.get("highest_revision", 0),
    )


def passed_over_of(record: dict[str, Any]) -> tuple[PassedOver, ...]:
    time = datetime.fromisoformat
    return tuple(
        PassedOver(time(one["first"]), time(one["last"]), one["reason"], one["has_failed"])
        for one in record.get("passed_over", ())
    )


def _source_of(record: dict[str, Any]) -> Source:
    return Source(
        machine=record["machine"],
        revision=record["revision"],
        written_at=datetime.fromisoformat(record["written_at"]),
        snapshot=snapshot_of(record["snapshot"]),
        is_new_machine=record["is_new_machine"],
    )


def snapshot_of(record: dict[str, Any] | None) -> StoredSnapshot | None:
    if record is None:
        return None
    versions = record["versions"]
    return StoredSnapshot(
        key=record["key"],
        at=datetime.fromisoformat(record["at"]),
        revision=record["revision"],
        versions=Versions(versions["kubernetes"], versions["etcd"]) if versions else None,
        authorities=tuple(record["authorities"]),
        authorities_saved=record["authorities_saved"],
        every_s=record.get("every_s", 0),
    )


def time_or_none(text: str | None) -> datetime | None:
    return datetime.fromisoformat(text) if text else None
