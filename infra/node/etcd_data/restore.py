"""Does this machine's part of a restore: freeze, restore, and then start or thaw.

Run Command ends a call after two minutes. So a request is only recorded, and a systemd unit does
the work. The unit may be killed anywhere, because each phase can begin again from any point of
itself or of the phase before.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from ..base.aws import Api
from ..base.failures import NodeError
from ..base.machine import Machine, log, new_unit, remove_folder, run, search_path
from ..base.retrying import retry_until
from ..base.static_pods import API_SERVER, ETCD, StaticPods
from . import restored_etcd
from .backups import Description
from .etcd_files import summary
from .etcd_members import Etcd
from .member_data import ETCDUTL_S, EtcdData
from .restore_record import (
    FREEZING,
    FROZEN,
    RESTORING,
    STARTING,
    THAWING,
    WHEN_DONE,
    Record,
    RecordFile,
    RefusedError,
    Request,
    after,
)
from .snapshots import status_of
from .stored_snapshot import StoredSnapshot

ANSWER_WITHIN_S = 6.0
"""Regrow waits a little longer for an answer, and then repeats the request."""
LONGEST_ERROR = 1000
SYSTEMD_S = 30.0


class Services(Protocol):
    """`MachineServices` is the one of Regrow's image."""

    def versions(self) -> dict[str, str] | None: ...
    def before_freeze(self) -> None: ...
    def program(self) -> list[str]: ...
    def start_worker(self) -> None: ...
    def restart_kubelet(self) -> None: ...
    def require_api_server(self) -> None: ...
    def stop_boot(self) -> None: ...
    def resume_boot(self) -> None: ...


class Joining(Protocol):
    """How far this machine has joined. With Regrow's image, `Replacement` can do the rest."""

    @property
    def connect(self) -> Callable[[], tuple[Machine, Api]]: ...
    @property
    def tagged_within_s(self) -> float: ...
    def has_joined(self) -> bool: ...
    def is_unfinished(self) -> bool: ...
    def fetch_authorities(self, description: Description, pki: Path) -> None: ...
    def prepare(self, description: Description) -> None: ...
    def undo(self) -> None: ...
    def finish(self) -> None: ...


def start_unit(*program: str) -> None:
    run(["systemd-run", *new_unit("restore"), *program, "continue-restore"], timeout_s=SYSTEMD_S)


@dataclass(frozen=True)
class Restore:
    """`up_within_s` is for etcd and for the API server, whose images may have to be pulled."""

    records: RecordFile
    pods: StaticPods
    etcd: Callable[[], Etcd]
    services: Services
    replacement: Joining
    up_within_s: float = 180.0

    @property
    def data(self) -> EtcdData:
        return EtcdData(self.pods.data)

    @property
    def downloads(self) -> Path:
        return self.records.path.with_name("restore-downloads")

    def state(self) -> dict[str, Any]:
        """`data` is about the data that a freeze would leave, so it ignores an unused restore."""
        record = self._overruled(self.records.read())
        kept = record.kept if record else ""
        return {
            "has_data": self.data.exists(kept),
            "data": summary(self.data.kept_copy(kept) or self.data.member),
            "joined": self.replacement.has_joined(),
            "etcd_runs": self.pods.runs(ETCD),
            "versions": self.services.versions(),
            "reads_zstd": shutil.which("zstd", path=search_path()) is not None,
            "restore": record.document() if record else None,
        }

    def request(self, request: Request, wait_s: float = ANSWER_WITHIN_S) -> dict[str, Any]:
        """Record the request, let the unit work, and return the state within `wait_s`."""
        self.records.change(self._overruled)
        try:
            has_changed = self.records.change(partial(self._accept, request))
        except RefusedError as refusal:
            return {**self.state(), "refused": str(refusal)}
        record = self.records.read()
        if record is not None and record.has_work:
            # After a change, a worker that holds the lock may be about to end.
            if has_changed or not self.records.has_worker():
                self.services.start_worker()
            deadline = time.monotonic() + wait_s
            while self.records.read() == record and time.monotonic() < deadline:
                time.sleep(0.05)
        return self.state()

    def work(self) -> None:
        """Make one attempt at the recorded phase, and at each that is requested meanwhile."""
        with self.records.working():
            self.records.change(self._overruled)
            while (record := self.records.read()) is not None and record.has_work:
                log(f"restore {record.number}: {record.phase}")
                result = self._attempt(record)
                log(f"restore {record.number}: {result.error or result.phase}")
                if self.records.change(partial(_unless_overtaken, record, result)):
                    return

    def _overruled(self, record: Record | None) -> Record | None:
        """An API server that was started by hand counts as the request to start it."""
        if record and self._has_served(record):
            return replace(record, phase=STARTING, kept="")
        return record

    def _has_served(self, record: Record) -> bool:
        if not self.data.kept_copy(record.kept) or not self.data.exists():
            return False
        last_put = summary(self.data.member).get("last_put", 0)
        return self.pods.runs(API_SERVER) or bool(record.revision and last_put > record.revision)

    def _accept(self, request: Request, before: Record | None) -> Record:
        record = after(before, request)
        if record == before:
            return record
        if record.phase == FREEZING and record.written_at is None:
            return replace(record, written_at=self.data.written_at())
        if record.phase == RESTORING:
            has_joined = self.replacement.has_joined()
            if not has_joined and record.database is not None:
                raise RefusedError("this machine has data, but has not finished joining")
            if not record.snapshot and not (record.database and record.database["intact"]):
                raise RefusedError("this machine has no intact database")
        return record

    def _attempt(self, record: Record) -> Record:
        steps: dict[str, Callable[[Record], Record]] = {
            FREEZING: self._freeze,
            RESTORING: self._restore,
            STARTING: self._start,
            THAWING: self._thaw,
        }
        try:
            done = steps[record.phase](record)
            return replace(done, phase=WHEN_DONE[record.phase], error=None, failures=0)
        except (NodeError, OSError) as problem:
            error = str(problem)[-LONGEST_ERROR:]
        failed = replace(record, error=error, failures=record.failures + 1)
        if record.phase != RESTORING:
            return failed
        try:
            return replace(self._undo(failed), phase=FROZEN)
        except (NodeError, OSError) as problem:
            return replace(failed, error=f"{error}; not undone: {str(problem)[-LONGEST_ERROR:]}")

    def _undo(self, record: Record) -> Record:
        """Stop everything, and take back a restore that was not started."""
        if self._has_served(record):
            raise NodeError("the API server has served the restored data")
        self.services.stop_boot()
        self.pods.stop()
        if record.kept:
            remove_folder(self.downloads)
            self.data.put_back(record.kept)
            self.replacement.undo()
        return replace(record, kept="")

    def _freeze(self, record: Record) -> Record:
        self.services.before_freeze()
        record = self._undo(record)
        if not self.data.exists():
            return record
        return replace(record, database={**self.data.examine(), "written_at": record.written_at})

    def _restore(self, record: Record) -> Record:
        self._undo(record)
        joining = self.replacement
        snapshot = StoredSnapshot(
            record.snapshot, self.downloads, joining.connect, joining.tagged_within_s
        )
        if not record.snapshot:
            source = self.data.database
            content = status_of(source, timeout_s=ETCDUTL_S)
        elif joining.has_joined():
            source, content = snapshot.database()
        else:
            description = snapshot.description()
            with ThreadPoolExecutor(1) as pool:
                download = pool.submit(snapshot.database)
                joining.prepare(description)
            source, content = download.result()
            snapshot.require_described(description, content)
        revision = self.data.unpack(
            source,
            content,
            name=self.pods.etcd_flag("name"),
            peer_url=self.pods.etcd_flag("initial-advertise-peer-urls"),
            number=record.number,
        )
        self.data.replace(record.kept)
        self.pods.start([ETCD])
        self.services.restart_kubelet()
        restored = restored_etcd.check(self.etcd, revision, self.up_within_s)
        if record.snapshot:
            snapshot.require_own(self.etcd(), content, self.pods.pki)
        remove_folder(self.downloads)
        return replace(record, **asdict(restored))

    def _start(self, record: Record) -> Record:
        self.pods.start()
        self._finish_boot()
        retry_until(self.services.require_api_server, self.up_within_s)
        self.data.delete_older_copies(record.number)
        return record

    def _thaw(self, record: Record) -> Record:
        if record.kept:
            record = self._undo(record)
        if self.pods.start():
            self.services.restart_kubelet()
        self._finish_boot()
        return record

    def _finish_boot(self) -> None:
        self.services.stop_boot()
        if self.replacement.is_unfinished():
            self.replacement.finish()
        self.services.resume_boot()


def _unless_overtaken(begun: Record, result: Record, current: Record | None) -> Record | None:
    return result if current == begun else current
