"""Reads whose data a member has, and how new it is, from its files.

No tool of etcd can: a member that starts without a quorum serves no client, and it locks its
database against etcdutl. A file's time proves nothing, because each start of etcd changes it.

The formats are those of bbolt (`page.go`, `meta.go`) and of etcd (`walpb`, `mvccpb`).
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterator
from datetime import datetime, timezone
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO

LEADER_LEASES = (
    b"/registry/leases/kube-system/kube-controller-manager",
    b"/registry/leases/kube-system/kube-scheduler",
)
"""Each is renewed every two seconds. A database with a renewal has all earlier writes too."""
MOST_WRITES = 5000
MOST_PAGES = 8192
BRANCH, LEAF = 1, 2
PUT_KEY_BYTES = 17
"""The key of a deletion has one more."""
UNREADABLE = (
    OSError, ValueError, LookupError, TypeError, OverflowError, RecursionError, struct.error,
)  # fmt: skip


def summary(member: Path) -> dict[str, Any]:
    """Return only `error` if the files are missing or damaged, or if etcd rewrites them just now.

    `last_write` is None if Leases are encrypted. `last_put` is a revision. It leaves deletions
    out, because etcd deletes expired keys without any client.
    """
    try:
        with (member / "snap/db").open("rb") as file:
            database = _Database(file)
            members = [_member(json.loads(value)) for _, value in database.bucket(b"members")]
            return {**_ids(member), "members": members, **_last_writes(database)}
    except UNREADABLE as problem:
        return {"error": repr(problem)[:200]}


def _ids(member: Path) -> dict[str, str]:
    """Each file of the log begins with a checksum record, and then one with the ids."""
    with max(member.glob("wal/*.wal")).open("rb") as file:
        for _ in range(2):
            size, padding = struct.unpack("<H5xB", file.read(8))
            record = file.read(size + (padding & 7))[:size]
    ids = _fields(_fields(record)[3])
    return {"member_id": f"{ids[1]:x}", "cluster_id": f"{ids[2]:x}"}


def _member(stored: dict[str, Any]) -> dict[str, Any]:
    return {
        "id": f"{stored['id']:x}",
        "peer_urls": stored["peerURLs"],
        "learner": stored.get("isLearner", False),
    }


def _last_writes(database: _Database) -> dict[str, Any]:
    revision, last_put, last_write = 0, 0, None
    for key, value in islice(database.bucket(b"key"), MOST_WRITES):
        number = int.from_bytes(key[:8], "big")
        revision = revision or number
        if len(key) == PUT_KEY_BYTES:
            last_put = last_put or number
            if last_write := _renew_time(_fields(value)):
                break
    return {"revision": revision, "last_put": last_put, "last_write": last_write}


def _renew_time(write: dict[int, Any]) -> str | None:
    if write.get(1) not in LEADER_LEASES or not write[5].startswith(b"k8s\0"):
        return None
    value = write[5][4:]
    # Unknown.raw, Lease.spec, LeaseSpec.renewTime, MicroTime.seconds
    for number in (2, 2, 4, 1):
        value = _fields(value).get(number, b"")
    return datetime.fromtimestamp(value, timezone.utc).isoformat() if value else None


def _fields(message: bytes) -> dict[int, Any]:
    """Decode a protobuf message that has only numbers and bytes."""
    fields: dict[int, Any] = {}
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        number, at = _varint(message, at)
        fields[tag >> 3] = number
        if tag & 7:
            fields[tag >> 3] = message[at : at + number]
            at += number
    return fields


def _varint(message: bytes, at: int) -> tuple[int, int]:
    number = 0
    for place, byte in enumerate(message[at : at + 10]):
        number |= (byte & 0x7F) << 7 * place
        if not byte & 0x80:
            return number, at + place + 1
    raise ValueError("a number has no end")


class _Database:
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        (self._page_bytes,) = struct.unpack("<24xI", file.read(28))
        if self._page_bytes not in (4096, 16384, 65536):
            raise ValueError("this is no database of etcd")
        metas = [struct.unpack_from("<32xQ24xQ", self._page(number)) for number in (0, 1)]
        root, _transaction = max(metas, key=lambda meta: meta[1])
        self._buckets = dict(self._entries(self._page(root)))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield keys and values, the highest key first. A small bucket has its page inline."""
        value = self._buckets[name]
        (root,) = struct.unpack_from("<Q", value)
        return self._entries(self._page(root) if root else value[16:])

    def _page(self, number: int) -> bytes:
        self._file.seek(number * self._page_bytes)
        page = self._file.read(self._page_bytes)
        own_number, overflow = struct.unpack_from("<Q4xI", page)
        if own_number != number or overflow > MOST_PAGES:
            raise ValueError(f"page {number} is damaged")
        return page + self._file.read(overflow * self._page_bytes)

    def _entries(self, page: bytes) -> Iterator[tuple[bytes, bytes]]:
        kind, count = struct.unpack_from("<8xHH", page)
        if kind not in (BRANCH, LEAF):
            raise ValueError("a page has no keys")
        for at in range(16 * count, 0, -16):
            if kind == BRANCH:
                yield from self._entries(self._page(*struct.unpack_from("<8xQ", page, at)))
            else:
                offset, key_bytes, value_bytes = struct.unpack_from("<4xIII", page, at)
                value_at = at + offset + key_bytes
                yield page[at + offset : value_at], page[value_at : value_at + value_bytes]
