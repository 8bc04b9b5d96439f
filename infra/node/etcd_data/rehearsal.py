"""Rehearses a restore on a serving control plane, with the code of a restore, in a scratch folder.

A request is only recorded, and a systemd unit does the work. It ends as soon as the record changes,
or other work needs the machine. The answer has counts and fingerprints, but no data.

Four things remove the folder: the worker itself, its unit after a kill, systemd-tmpfiles at a boot,
and each request that finds no worker.
"""

from __future__ import annotations

import json
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..base import processes
from ..base.failures import NodeError, UnfinishedError, UnreachableError
from ..base.machine import (
    available_memory_mib,
    is_locked,
    locked,
    new_unit,
    remove_folder,
    replace_file,
    run,
)
from . import restored_etcd, scratch_etcd
from .etcd_members import SPARE_BYTES, Etcd, require_space
from .member_data import EtcdData
from .restore import SYSTEMD_S, Restore
from .snapshots import flush
from .stored_snapshot import StoredSnapshot

RUNNING, PASSED, FAILED, POSTPONED = "running", "passed", "failed", "postponed"
ENDS_WITHIN_S = 1500.0
LOW_PRIORITY = ("--slice=-.slice", "--property=CPUWeight=20", "--property=IOWeight=20")
"""A weight ranks a unit only within its slice, and the pods have theirs below the root."""
_COUNTED = {"nodes": "minions", "namespaces": "namespaces", "secrets": "secrets"}
_KEPT_FREE = 0.16
"""By default, the kubelet evicts pods below 15 % ("Node-pressure Eviction", hard thresholds)."""
_WATCHED_EVERY_S = 0.25
_LEAST_CPU_PERCENT = 5
_BYTES_PER_CPU_PERCENT = 100_000_000
"""On an idle machine, only a quota slows the writes that delay those of the serving etcd."""

Record = dict[str, Any]


class _GivesWayError(Exception):
    """This is no NodeError, so that no step is repeated after it."""


@dataclass(frozen=True)
class Rehearsal:
    restore: Restore

    @property
    def folder(self) -> Path:
        return self.restore.records.path.with_name("rehearsal")

    def request(self, number: int, snapshot: str, *, authorities: bool) -> Record:
        """Begin this rehearsal unless it has begun, and return its record."""
        with locked(self._lock("rehearsal-record")):
            record = self._read()
            if record.get("number") != number:
                record = {"number": number, "snapshot": snapshot, "opens_authorities": authorities}
                self._write(record := {**record, "state": RUNNING, "requested_s": time.time()})
                self._start_worker()
            elif not is_locked(self._work_lock):
                self._remove_scratch()
                if record["state"] == RUNNING and time.time() > record["requested_s"] + SYSTEMD_S:
                    self._write(record := {**record, "state": POSTPONED, "error": "it was killed"})
        return record

    def stop(self, number: int) -> Record:
        """A request that this one has overtaken begins nothing."""
        with locked(self._lock("rehearsal-record")):
            self._write(record := {"number": number, "state": POSTPONED, "error": "it was stopped"})
            if not is_locked(self._work_lock):
                self._remove_scratch()
        return record

    def work(self) -> Record:
        with locked(self._work_lock):
            with locked(self._lock("rehearsal-record")):
                begun = self._read()
            if begun.get("state") != RUNNING:
                return begun
            try:
                self._remove_scratch()
                with _interrupted_by(lambda: self._watch(begun)):
                    result = {"state": PASSED, **self._rehearse(begun)}
            except (_GivesWayError, UnfinishedError, UnreachableError, OSError) as reason:
                result = {"state": POSTPONED, "error": str(reason)[-1000:]}
            except scratch_etcd.EndedError as end:
                result = {"state": POSTPONED if end.was_killed else FAILED, "error": str(end)}
            except NodeError as problem:
                result = {"state": FAILED, "error": str(problem)[-1000:]}
            finally:
                self._remove_scratch()
            with locked(self._lock("rehearsal-record")):
                if self._read() == begun:
                    self._write({**begun, **result})
            return result

    def _rehearse(self, record: Record) -> Record:
        joining, pods = self.restore.replacement, self.restore.pods
        self._require_room(self._database_bytes)
        replace_file(self._removed_at_boot, f"R! {self.folder}\n")
        self.folder.mkdir(mode=0o700)
        snapshot = StoredSnapshot(
            record["snapshot"], self.folder, joining.connect, joining.tagged_within_s
        )
        description = snapshot.description() if record["opens_authorities"] else None
        if description:
            joining.fetch_authorities(description, self.folder / "pki")
        source, content = snapshot.database()
        if description:
            snapshot.require_described(description, content)
        data = EtcdData(self.folder / "etcd")
        revision = data.unpack(
            source, content, name=scratch_etcd.NAME, peer_url=scratch_etcd.PEER_URL, number=1
        )
        source.unlink()
        with scratch_etcd.scratch_etcd(data.scratch, pods) as connect:
            restored = restored_etcd.check(connect, revision, ENDS_WITHIN_S)
            snapshot.require_own(connect(), content, pods.pki)
            counts = {name: _count(connect(), kind) for name, kind in _COUNTED.items()}
        return {
            "alarms": restored.alarms,
            "counts": {"keys": content.keys, **counts},
            "authorities": description.authorities if description else None,
        }

    def _require_room(self, database_bytes: int) -> None:
        """The disk gets the download, its content and the restored copy. etcd maps that copy."""
        kept_bytes = int(_KEPT_FREE * shutil.disk_usage(self.folder.parent).total)
        what = f"a rehearsal, with {_KEPT_FREE:.0%} of the disk for the kubelet,"
        require_space(what, 3 * database_bytes + kept_bytes, self.folder.parent)
        needed_mib, available_mib = (database_bytes + SPARE_BYTES) >> 20, available_memory_mib()
        if available_mib < needed_mib:
            raise UnfinishedError(
                f"a rehearsal needs {needed_mib} MiB of memory, but {available_mib} MiB are left"
            )

    def _watch(self, begun: Record) -> None:
        if reason := self._reason_to_end(begun):
            raise _GivesWayError(reason)
        flush(self.folder)

    def _reason_to_end(self, begun: Record) -> str | None:
        restore = self.restore.records.read()
        if restore and not restore.is_over:
            return "a restore needs the machine"
        if any(map(is_locked, (self.folder.with_name("upgrade.lock"), self._lock("upkeep")))):
            return "an upgrade or the upkeep needs the machine"
        if available_memory_mib() < SPARE_BYTES >> 21:
            return "the machine runs out of memory"
        disk = shutil.disk_usage(self.folder.parent)
        if disk.free < _KEPT_FREE * disk.total:
            return "the disk runs out of room"
        if time.time() > begun["requested_s"] + ENDS_WITHIN_S:
            return f"it has not ended within {ENDS_WITHIN_S / 60:.0f} minutes"
        return None if self._read() == begun else "it was stopped"

    def _start_worker(self) -> None:
        percent = max(_LEAST_CPU_PERCENT, self._database_bytes // _BYTES_PER_CPU_PERCENT)
        properties = (
            f"CPUQuota={percent}%",
            "OOMScoreAdjust=1000",
            f"ExecStopPost=/usr/bin/flock --nonblock {self._work_lock} rm -rf {self.folder}",
        )
        unit = [*new_unit("rehearsal"), *LOW_PRIORITY, *(f"--property={p}" for p in properties)]
        program = self.restore.services.program()
        run(["systemd-run", *unit, *program, "continue-rehearsal"], timeout_s=SYSTEMD_S)

    def _remove_scratch(self) -> None:
        """Without systemd, the programs of a killed worker would live on."""
        flag = f"--data-dir={self.folder}/"
        processes.end(lambda process: any(word.startswith(flag) for word in process.command))
        remove_folder(self.folder)
        self._removed_at_boot.unlink(missing_ok=True)

    @property
    def _database_bytes(self) -> int:
        return EtcdData(self.restore.pods.data).database.stat().st_size

    @property
    def _removed_at_boot(self) -> Path:
        return self.restore.pods.folder.with_name("tmpfiles.d") / "regrow-rehearsal.conf"

    @property
    def _work_lock(self) -> Path:
        return self._lock("rehearsal-work")

    def _lock(self, name: str) -> Path:
        return self.restore.records.locks / f"{name}.lock"

    def _read(self) -> Record:
        """The record is in memory. So after a reboot, the repeated request begins again."""
        file = self.restore.records.locks / "rehearsal.json"
        return dict(json.loads(file.read_text())) if file.exists() else {}

    def _write(self, record: Record) -> None:
        replace_file(self.restore.records.locks / "rehearsal.json", json.dumps(record), 0o600)


def _count(etcd: Etcd, kind: str) -> int:
    command = ["get", f"/registry/{kind}/", "--prefix", "--keys-only", "--limit=1"]
    return int(etcd.query(command).get("count", 0))


@contextmanager
def _interrupted_by(step: Callable[[], None]) -> Iterator[None]:
    """An error of `step` is raised wherever the block is. `subprocess` then kills its program."""

    def watch(*_: object) -> None:
        step()
        signal.setitimer(signal.ITIMER_REAL, _WATCHED_EVERY_S)

    before = signal.signal(signal.SIGALRM, watch)
    try:
        watch()
        yield
    finally:
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
