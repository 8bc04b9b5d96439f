"""Takes a snapshot of etcd from this machine's own member, verifies it, and stores it encrypted.

No snapshot stays on the machine.
"""

from __future__ import annotations

import json
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .aws import Api
from .etcd_members import Etcd
from .failures import NodeError
from .machine import STATE_FOLDER, run

SAVE_S = 60.0
VERIFY_S = 60.0
LARGEST_BYTES = 5 * 1024**3
"""One PutObject accepts at most this size (Amazon S3 user guide, "Uploading objects")."""


@dataclass(frozen=True)
class Snapshots:
    """Takes snapshots of this machine's etcd member. `folder` holds the temporary file."""

    etcd: Etcd
    api: Api
    folder: Path = STATE_FOLDER

    def take(self, bucket: str, key: str) -> dict[str, Any]:
        """Take a snapshot and store it in the bucket.

        The result has `bucket`, `key`, the size as `bytes`, and the values of `verified`.

        The file is on disk, because a database may be larger than the free memory. Run Command
        kills a call that takes too long. So the next call first deletes what is left, because it
        could fill etcd's disk.
        """
        folder = self.folder / "snapshot"
        shutil.rmtree(folder, ignore_errors=True)
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        folder.mkdir(mode=0o700)
        try:
            file = folder / "etcd.db"
            self.etcd.save(file, timeout_s=SAVE_S)
            content = verified(file)
            size_bytes = file.stat().st_size
            if size_bytes > LARGEST_BYTES:
                raise NodeError(
                    f"the snapshot has {size_bytes} bytes, more than S3 accepts in one upload"
                )
            self.api.store(bucket, key, file)
        finally:
            shutil.rmtree(folder)
        return {"bucket": bucket, "key": key, "bytes": size_bytes, **content}


def verified(file: Path) -> dict[str, Any]:
    """Return the snapshot's `hash`, its `revision` and its number of `keys`.

    etcdutl reads the whole database, and fails if it is damaged. Raises NodeError then, and also if
    the snapshot is empty.
    """
    command = ["etcdutl", "snapshot", "status", str(file), "-w", "json"]
    try:
        output = run(command, timeout_s=VERIFY_S)
        status = json.loads(output)
        keys = int(status["totalKey"])
        hash_of_all = f"{status['hash']:x}"
        revision = int(status["revision"])
    except (ValueError, KeyError, TypeError) as problem:
        raise NodeError(f"etcdutl does not say what is in the snapshot ({problem!r})") from problem
    if hash_of_all == "0" or keys <= 0:
        raise NodeError(f"the snapshot is empty: {keys} keys, hash {hash_of_all}")
    return {"hash": hash_of_all, "revision": revision, "keys": keys}
