"""DynamoDB: the items of a recovery from a lost etcd quorum.

restore           latest          the open restore, or the last one that was closed
restore-request   latest          the operator's last request; only `drill` writes it
restore-request   stop            the number of a restore that the operator wants to end
control-plane     membership      etcd's members, as a quorum has last confirmed them
"""

from __future__ import annotations

from functions.clients.table.dynamodb import Table
from functions.clients.table.records import from_json, to_json
from functions.domain.etcd.membership import Membership
from functions.domain.etcd.restore import Restore, RestoreRequest
from functions.errors import ConfigurationError, ConflictError

_LATEST = "latest"


class RestoreStore:
    """A part of `StateStore`."""

    _table: Table

    def restore(self) -> Restore | None:
        item = self._table.get("restore", _LATEST)
        return from_json(Restore, item["record"]) if item else None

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
        return from_json(RestoreRequest, item["record"]) if item else None

    def save_restore_request(self, request: RestoreRequest) -> None:
        self._table.put({"pk": "restore-request", "sk": _LATEST, "record": to_json(request)})

    def restore_to_stop(self) -> int | None:
        item = self._table.get("restore-request", "stop")
        return int(item["number"]) if item else None

    def save_restore_to_stop(self, number: int) -> None:
        self._table.put({"pk": "restore-request", "sk": "stop", "number": number})

    def membership(self) -> Membership | None:
        item = self._table.get("control-plane", "membership")
        return from_json(Membership, item["record"]) if item else None

    def save_membership(self, membership: Membership) -> None:
        self._table.put({"pk": "control-plane", "sk": "membership", "record": to_json(membership)})
