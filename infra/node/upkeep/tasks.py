"""Reports a control plane's certificates and database, and works on them in a systemd unit.

This program travels in its SSM document, so it runs with every image and with plain kubeadm. It
prints one JSON object. Each task has a record, which is open until the task has ended.
"""

from __future__ import annotations

import fcntl
import json
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from ..base import certificate_files
from ..base.failures import NodeError
from ..base.machine import (
    CLUSTER_FILE,
    KUBELET_CLIENT,
    SECRETS_FOLDER,
    STATE_FOLDER,
    new_unit,
    replace_file,
    run,
)
from ..base.plain_pods import LOCKS, STATE, PlainPods, use_own_tools
from ..base.upgrade_lock import UNFINISHED, upgrade_lock
from ..etcd_data.etcd_35 import Etcd35
from ..etcd_data.etcd_members import Etcd
from ..etcd_data.etcd_space import EtcdSpace
from ..etcd_data.restore_record import RecordFile
from .certificate_renewal import CertificateRenewal

TASKS = ("renew-certificates", "compact", "defragment", "disarm")
UNIT = "regrow-upkeep.service"
SYSTEMD_S = 30.0
_AFTER_REBOOT = """[Unit]
Description=Put back the certificates of a renewal that a reboot has interrupted
Before=kubelet.service

[Service]
Type=oneshot
TimeoutStartSec=120
ExecStart={command}
"""


@dataclass(frozen=True)
class MachineUpkeep:
    """`programs` is the folder of this version; see `unpack.py`."""

    programs: Path

    def path(self, on_machine: Path | str) -> Path:
        return self.programs.parents[2] / str(on_machine).lstrip("/")

    @property
    def is_created(self) -> bool:
        return self.path(CLUSTER_FILE).exists()

    @property
    def pods(self) -> PlainPods:
        return PlainPods(self.path("etc/kubernetes"), self.path("var/lib/etcd"))

    @property
    def renewal(self) -> CertificateRenewal:
        restore = RecordFile(locks=self.path(SECRETS_FOLDER if self.is_created else LOCKS))
        old_files = self.path(STATE) / "old-certificates.json"
        return CertificateRenewal(self.pods, self.etcd, old_files, restore.working)

    def etcd(self) -> Etcd:
        is_old = "version: 3.5" in run(["etcdctl", "version"], timeout_s=SYSTEMD_S)
        return (Etcd35 if is_old else Etcd)(self.pods.etcd_url, self.pods.pki / "etcd")

    def status(self) -> dict[str, Any]:
        """A machine at work says nothing else, because its files and its member are changing."""
        records = self._records()
        for task, record in records.items():
            if "ended_at" not in record:
                if not self._has_worker():
                    self._start_worker()
                return {"works_on": task}
        folder = self.pods.folder
        answer = {
            "certificate": certificate_files.first_to_end(certificate_files.of_kubeadm(folder)),
            "authority": certificate_files.first_to_end(certificate_files.authorities(folder)),
            "has_ca_keys": all(key.exists() for key in certificate_files.authority_keys(folder)),
            "kubelet": certificate_files.first_to_end([self.path(KUBELET_CLIENT)]),
            "ended": [{"task": task, **record} for task, record in records.items()],
        }
        try:
            return {**answer, "database": EtcdSpace(self.pods, self.etcd).sizes()}
        except NodeError as problem:
            return {**answer, "database_error": str(problem)[-300:]}

    def request(self, task: str, not_after: int) -> dict[str, Any]:
        """Regrow may have given up on a late command, and have chosen another machine."""
        if task not in TASKS:
            raise NodeError(f"no such task; there are {', '.join(TASKS)}")
        if time.time() > not_after:
            raise NodeError("the command has come too late, or this machine's clock is wrong")
        if all("ended_at" in record for record in self._records().values()):
            self._record(task, not_after=not_after)
        return self.status()

    def work(self) -> None:
        """A task that was interrupted is not taken up again, because the cluster has moved on."""
        with self.working():
            for task, record in self._records().items():
                if "ended_at" in record:
                    continue
                try:
                    self.renewal.undo()
                    if time.time() > record.get("not_after", 0) + SYSTEMD_S:
                        raise NodeError("it was interrupted, and has been undone")
                    self._record(task)
                    self._run(task)
                except (NodeError, OSError) as problem:
                    self.close(task, str(problem))
                else:
                    self.close(task)

    def close(self, task: str, error: str = "") -> None:
        """If undoing has failed, the record stays open, so that the next worker tries again."""
        if self.renewal.old_files.exists():
            raise NodeError(error)
        self._record(task, ended_at=datetime.now(timezone.utc).isoformat(), error=error[-300:])
        for file in self._unit_files:
            file.unlink(missing_ok=True)

    @contextmanager
    def working(self, how: int = fcntl.LOCK_EX) -> Iterator[None]:
        self.path(LOCKS).mkdir(mode=0o700, parents=True, exist_ok=True)
        with (self.path(LOCKS) / "upkeep.lock").open("w") as lock:
            fcntl.flock(lock, how)
            yield

    def _run(self, task: str) -> None:
        space = EtcdSpace(self.pods, self.etcd)
        steps = dict(zip(TASKS, (self._renew, space.compact, space.defragment, space.disarm)))
        with upgrade_lock(self.path(STATE_FOLDER)) if self.is_created else nullcontext():
            steps[task]()

    def _renew(self) -> None:
        if self.path(UNFINISHED).exists():
            raise NodeError("an upgrade of Kubernetes is unfinished on this machine")
        unit, link = self._unit_files
        replace_file(unit, _AFTER_REBOOT.format(command=" ".join(self._worker)))
        link.parent.mkdir(exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(unit)
        self.renewal.renew()

    @property
    def _unit_files(self) -> tuple[Path, Path]:
        folder = self.path("etc/systemd/system")
        return folder / UNIT, folder / "multi-user.target.wants" / UNIT

    @property
    def _worker(self) -> list[str]:
        return [sys.executable, "-I", str(self.programs), "work"]

    def _start_worker(self) -> None:
        run(["systemd-run", *new_unit("upkeep"), *self._worker], timeout_s=SYSTEMD_S)

    def _has_worker(self) -> bool:
        try:
            with self.working(fcntl.LOCK_SH | fcntl.LOCK_NB):
                return False
        except BlockingIOError:
            return True

    def _records(self) -> dict[str, dict[str, Any]]:
        files = {task: self.path(STATE) / f"{task}.json" for task in TASKS}
        return {task: json.loads(file.read_text()) for task, file in files.items() if file.exists()}

    def _record(self, task: str, **record: object) -> None:
        self.path(STATE).mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self.path(STATE) / f"{task}.json", json.dumps(record))


def main(programs: Path, given: Sequence[str]) -> int:
    upkeep = MachineUpkeep(programs)
    use_own_tools(programs)
    try:
        if given[0] == "work":
            upkeep.work()
        elif given[0] == "status":
            print(json.dumps(upkeep.status()))
        else:
            print(json.dumps(upkeep.request(given[0], int(given[1]))))
    except (NodeError, OSError) as problem:
        print(json.dumps({"error": str(problem)[-300:]}))
        return 1
    return 0
