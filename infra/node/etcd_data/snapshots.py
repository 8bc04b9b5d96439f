"""Takes a snapshot of etcd from this machine's own member, verifies it, and stores it encrypted.

No snapshot stays on the machine.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..base.aws import Api
from ..base.failures import NodeError, ProgramError, UnfinishedError
from ..base.machine import STATE_FOLDER, Machine, run
from .backups import Authorities, Description, kubernetes_version
from .etcd_members import Etcd, require_space

COMPRESSED = ".zst"
SAVE_S = 60.0
TIMER_SAVE_S = 300.0
"""Compressed snapshots come from the timer, which no limit of Run Command ends."""
VERIFY_S = 60.0
ZSTD_S = 300.0
_FLUSH_EVERY_S = 0.05
LARGEST_BYTES = 5 * 1024**3
"""One PutObject accepts at most this size (Amazon S3 user guide, "Uploading objects")."""
# zstd's "Read error (39)" is no disk error, but a file that ends too early.
_DISK_ERROR = re.compile(
    r"input/output error|read-only file system|structure needs cleaning|\d : Read error",
    re.IGNORECASE,
)


@dataclass(frozen=True)
class Snapshots:
    """Takes snapshots of this machine's etcd member. `folder` holds the temporary file."""

    etcd: Etcd
    api: Api
    folder: Path = STATE_FOLDER

    def take(self, bucket: str, key: str) -> dict[str, Any]:
        """Take a snapshot and store it in the bucket. A key that ends in .zst gets it compressed.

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
            timeout_s = TIMER_SAVE_S if key.endswith(COMPRESSED) else SAVE_S
            with ThreadPoolExecutor(1) as pool:
                saving = pool.submit(self.etcd.save, file, timeout_s=timeout_s)
                while wait([saving], _FLUSH_EVERY_S).not_done:
                    flush(folder)
                saving.result()
                verification = pool.submit(verified, file)
                if key.endswith(COMPRESSED):
                    file = _compressed(file)
            content = verification.result()
            size_bytes = file.stat().st_size
            if size_bytes > LARGEST_BYTES:
                raise NodeError(
                    f"the snapshot has {size_bytes} bytes, more than S3 accepts in one upload"
                )
            self.api.store(bucket, key, file)
        finally:
            shutil.rmtree(folder)
        return {"bucket": bucket, "key": key, "bytes": size_bytes, **content}

    def describe(
        self,
        taken: dict[str, Any],
        machine: Machine,
        authorities: Authorities,
        read_configurations: Callable[[], tuple[str, str]],
    ) -> dict[str, Any]:
        """Store KEY.json beside the snapshot, and return its `versions` and `authorities`.

        A control plane that is left can restore the snapshot alone. So a failure is only returned,
        as `incomplete`.
        """
        file = self.folder / "snapshot.json"
        try:
            cluster, kubelet = read_configurations()
            description = Description(
                cluster=machine.cluster,
                hash=taken["hash"],
                revision=taken["revision"],
                versions={
                    "kubernetes": kubernetes_version(cluster),
                    "etcd": self.etcd.own_status().version,
                },
                authorities=authorities.fingerprints(),
                cluster_configuration=cluster,
                kubelet_configuration=kubelet,
            )
            file.write_text(description.text())
            self.api.store(taken["bucket"], f"{taken['key']}.json", file)
        except (NodeError, OSError) as problem:
            return {"incomplete": str(problem)[-500:]}
        finally:
            file.unlink(missing_ok=True)
        return {"versions": description.versions, "authorities": description.authorities}


def flush(folder: Path) -> None:
    """Write growing files to the disk in small parts. etcd would wait for one large fsync."""
    # The program that writes may move or delete its files at any time.
    with suppress(FileNotFoundError):
        for file in filter(Path.is_file, folder.rglob("*")):
            with file.open("rb") as content:
                os.fsync(content)


def _compressed(file: Path) -> Path:
    """Python's own gzip needs three times the processor time, for a larger result."""
    packed = file.with_suffix(COMPRESSED)
    require_space("the compressed snapshot", file.stat().st_size, file.parent)
    run(["zstd", "-1", "--quiet", str(file), "-o", str(packed)], timeout_s=ZSTD_S)
    return packed


def unpacked(file: Path) -> Path:
    """Replace a compressed snapshot with its content. Any other stays as it is."""
    if file.suffix != COMPRESSED:
        return file
    plain = file.with_suffix("")
    try:
        listing = run(["zstd", "--list", "--verbose", str(file)], timeout_s=ZSTD_S)
        for size in re.findall(r"Decompressed Size: .*\(([0-9]+) B\)", listing):
            require_space(plain.name, int(size), file.parent)
        run(["zstd", "--decompress", "--quiet", "--force", "--rm", str(file)], timeout_s=ZSTD_S)
    except ProgramError as problem:
        raise_if_disk_failed(problem, file)
        raise NodeError(f"{file.name} is damaged: {problem.cause}") from problem
    return plain


def raise_if_disk_failed(problem: ProgramError, file: Path) -> None:
    """Raise UnfinishedError after a disk error, because that says nothing about the snapshot."""
    if found := _DISK_ERROR.search(problem.output):
        before = problem.output[: found.end()].splitlines()[-1]
        raise UnfinishedError(f"the disk has failed at {file.name}: {before[-200:]}") from problem


@dataclass(frozen=True)
class DatabaseStatus:
    """`version` is that of the storage format, such as 3.6.0. It is empty before etcd 3.6."""

    hash: str
    revision: int
    keys: int
    version: str


def status_of(file: Path, *, timeout_s: float) -> DatabaseStatus:
    """Let etcdutl read a whole database. Raises ProgramError if it is damaged."""
    output = run(["etcdutl", "snapshot", "status", str(file), "-w", "json"], timeout_s=timeout_s)
    try:
        status = json.loads(output)
        return DatabaseStatus(
            hash=f"{status['hash']:x}",
            revision=int(status["revision"]),
            # etcd 3.5 also counts its own records, which have no revision.
            keys=int(status["totalKey"]) if status["revision"] else 0,
            version=status.get("version", ""),
        )
    except (ValueError, KeyError, TypeError) as problem:
        raise NodeError(f"etcdutl does not say what is in the snapshot ({problem!r})") from problem


def verified(file: Path) -> dict[str, Any]:
    """Return the snapshot's `hash`, its `revision` and its number of `keys`.

    Raises NodeError if the snapshot is damaged or empty.
    """
    status = status_of(file, timeout_s=VERIFY_S)
    if status.hash == "0" or status.keys <= 0:
        raise NodeError(f"the snapshot is empty: {status.keys} keys, hash {status.hash}")
    return {"hash": status.hash, "revision": status.revision, "keys": status.keys}
