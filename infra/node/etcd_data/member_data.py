"""Examines and replaces the data of this machine's etcd member, while etcd is stopped."""

from __future__ import annotations

import os
import secrets
import shutil
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from ..base.failures import NodeError, ProgramError
from ..base.machine import move, remove_folder, run
from .backups import etcdutl_version, minor
from .etcd_members import require_space
from .snapshots import DatabaseStatus, raise_if_disk_failed, status_of

ETCDUTL_S = 900.0
BUMP = 1_000_000_000
"""Times the number of the restore, so that revisions rise even if a snapshot is used twice.

Regrow chooses a number that lifts older data above all that etcd has served.
"""


@dataclass(frozen=True)
class EtcdData:
    """`folder` is etcd's data directory.

    Old and new data stay inside it, because it may be a file system of its own. Each then takes the
    other's place by a rename.
    """

    folder: Path

    @property
    def member(self) -> Path:
        return self.folder / "member"

    @property
    def database(self) -> Path:
        return self.member / "snap/db"

    @property
    def scratch(self) -> Path:
        return self.folder / "restoring"

    def exists(self, kept: str = "") -> bool:
        """Whether the member has a database or a log, also while these are in the folder `kept`."""
        # The first place is read again, because another process may rename the folder meanwhile.
        places = [self.member, self.folder / kept, self.member] if kept else [self.member]
        return any((place / "snap/db").exists() or any(place.glob("wal/*.wal")) for place in places)

    def kept_copy(self, kept: str) -> Path | None:
        return self.folder / kept if kept and (self.folder / kept).exists() else None

    def written_at(self) -> str | None:
        try:
            modified_s = self.database.stat().st_mtime
        except FileNotFoundError:
            return None
        return datetime.fromtimestamp(modified_s, timezone.utc).isoformat(timespec="seconds")

    def examine(self) -> dict[str, Any]:
        """Say whether the database is intact. Raise NodeError if etcdutl gives no verdict."""
        try:
            status = status_of(self.database, timeout_s=ETCDUTL_S)
        except ProgramError as damage:
            return {"intact": False, "revision": 0, "keys": 0, "problem": damage.cause}
        if not status.keys:
            return {"intact": False, "revision": 0, "keys": 0, "problem": "it has no keys"}
        return {"intact": True, "revision": status.revision, "keys": status.keys, "problem": None}

    def unpack(
        self, source: Path, status: DatabaseStatus, *, name: str, peer_url: str, number: int
    ) -> int:
        """Make a cluster of one from a database, in `scratch`. Return its revision."""
        installed = etcdutl_version()
        if minor(status.version) > minor(installed):
            raise NodeError(
                f"the data is of etcd {status.version}, but this machine has etcdutl {installed}; "
                "renew etcd's tools with prepare.py"
            )
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        require_space("the restored database", source.stat().st_size, self.folder)
        command = [
            *("etcdutl", "snapshot", "restore", str(source), f"--data-dir={self.scratch}"),
            f"--name={name}",
            f"--initial-cluster={name}={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            # etcd derives the cluster's id from the token, and refuses peers with another id.
            f"--initial-cluster-token=restore-{number}-{secrets.token_hex(16)}",
            f"--bump-revision={BUMP * number}",
            "--mark-compacted",
            # Only a snapshot ends with a hash.
            f"--skip-hash-check={str(source == self.database).lower()}",
        ]
        try:
            run(command, timeout_s=ETCDUTL_S)
        except ProgramError as problem:
            raise_if_disk_failed(problem, source)
            if "sha256" in problem.cause or "hash" in problem.cause:
                raise NodeError(f"{source.name} is damaged: {problem.cause[:40]}") from problem
            raise
        return status.revision + BUMP * number

    def replace(self, kept: str) -> None:
        """Give the member the unpacked data. Its old data goes to the folder `kept`."""
        os.sync()
        self.member.mkdir(exist_ok=True)
        move(self.member, self.folder / kept)
        move(self.scratch / "member", self.member)
        remove_folder(self.scratch)

    def put_back(self, kept: str) -> None:
        """Undo `replace`, however far it has come. The restored data is moved aside.

        On a machine that had no data, it leaves etcd's directory, because `kubeadm join` needs an
        empty one.
        """
        remove_folder(self.scratch)
        if old := self.kept_copy(kept):
            aside = f"{kept}.undone-{secrets.token_hex(4)}"
            if self.member.exists() and any(old.iterdir()):
                move(self.member, self.folder / aside)
            elif self.member.exists():
                shutil.move(self.member, f"{self.folder}-{aside}")
            move(old, self.member)
        if self.member.exists() and not any(self.member.iterdir()):
            self.member.rmdir()

    def delete_older_copies(self, number: int) -> None:
        for copy in self.folder.glob("before-restore-*"):
            if copy.name != f"before-restore-{number}":
                remove_folder(copy)
