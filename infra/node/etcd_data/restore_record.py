"""The record of a restore on this machine, and the rule for which request it accepts.

Commands may arrive late or twice. So each has the number of its restore, and `after` decides
without I/O whether it still applies. A request only changes the record. `restore` then does the
work that the record's phase names.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from ..base.failures import NodeError
from ..base.machine import SECRETS_FOLDER, STATE_FOLDER, is_locked, locked, log, replace_file

FREEZING, FROZEN = "freezing", "frozen"
RESTORING, RESTORED = "restoring", "restored"
STARTING, STARTED = "starting", "started"
THAWING, THAWED = "thawing", "thawed"
WHEN_DONE = {FREEZING: FROZEN, RESTORING: RESTORED, STARTING: STARTED, THAWING: THAWED}
REPORTED = ("number", "phase", "error", "failures", "database", "cluster_id", "revision", "alarms")


class RefusedError(NodeError):
    """The request is late, or does not fit the phase. Nothing was changed."""


@dataclass(frozen=True)
class Request:
    """`phase` is the work that is asked for. `snapshot` is BUCKET/KEY, or empty."""

    phase: str
    number: int
    snapshot: str = ""


@dataclass(frozen=True)
class Record:
    """How far the newest restore has come on this machine.

    - `failures` counts the failed attempts of the present step, and `error` is the last one.
    - `kept` names the folder for the data from before a restore, as long as that restore can be
      undone. It is cleared in the same write that accepts `start`.
    - `written_at` is noted before the freeze, because etcd writes to its database when it ends.
    """

    number: int
    phase: str
    error: str | None = None
    failures: int = 0
    snapshot: str = ""
    kept: str = ""
    written_at: str | None = None
    database: dict[str, Any] | None = None
    cluster_id: str | None = None
    revision: int | None = None
    alarms: list[str] = field(default_factory=list)

    @property
    def has_work(self) -> bool:
        return self.phase in WHEN_DONE

    @property
    def is_over(self) -> bool:
        return self.phase in (STARTED, THAWED)

    def document(self) -> dict[str, Any]:
        return {name: getattr(self, name) for name in REPORTED}


def after(record: Record | None, request: Request) -> Record:
    """Return the record after this request. A repeated request leaves it as it is.

    Raises RefusedError if the request is late or comes too early.
    """
    if record is None or request.number > record.number:
        return _begun(record, request)
    if request.number < record.number:
        raise RefusedError(f"restore {request.number} is outdated by restore {record.number}")
    if record.phase in (request.phase, WHEN_DONE[request.phase]):
        if request.phase == RESTORING and request.snapshot != record.snapshot:
            source = record.snapshot or "this machine's own database"
            raise RefusedError(f"restore {record.number} uses {source}")
        return record
    if (request.phase, record.phase) == (RESTORING, FROZEN):
        kept = f"before-restore-{record.number}"
        return replace(record, phase=RESTORING, snapshot=request.snapshot, kept=kept)
    if (request.phase, record.phase) == (STARTING, RESTORED):
        return replace(record, phase=STARTING, kept="")
    if request.phase == THAWING and record.phase not in (STARTING, STARTED):
        return Record(record.number, THAWING, kept=record.kept)
    raise RefusedError(f"restore {record.number} is {record.phase} on this machine")


def _begun(earlier: Record | None, request: Request) -> Record:
    """Return the first record of a new number. It inherits what is left to undo."""
    if request.phase not in (FREEZING, THAWING):
        raise RefusedError(f"this machine is not frozen for restore {request.number}")
    if earlier is None or earlier.is_over:
        # A thaw that has overtaken its freeze has nothing to put back.
        return Record(request.number, FREEZING if request.phase == FREEZING else THAWED)
    written_at = None if earlier.phase == STARTING else earlier.written_at
    return Record(request.number, request.phase, kept=earlier.kept, written_at=written_at)


@dataclass(frozen=True)
class RecordFile:
    """The record on the disk. Its locks are in memory, so they also work with a full disk."""

    path: Path = STATE_FOLDER / "restore.json"
    locks: Path = SECRETS_FOLDER

    def read(self) -> Record | None:
        try:
            stored = json.loads(self.path.read_text())
            return Record(**{one.name: stored[one.name] for one in fields(Record)})
        except FileNotFoundError:
            return None
        except (ValueError, KeyError, TypeError) as problem:
            raise NodeError(f"{self.path} is not the record of a restore: {problem!r}") from problem

    def change(self, change: Callable[[Record | None], Record | None]) -> bool:
        """Store what `change` makes of the record, and return whether that differs."""
        with locked(self.locks / "restore-record.lock"):
            before = self.read()
            changed = change(before)
            if changed is None or changed == before:
                return False
            replace_file(self.path, json.dumps(asdict(changed)), 0o600)
            return True

    @contextmanager
    def working(self) -> Iterator[None]:
        """Wait until no other process does the work of a restore, and keep all others out."""
        with locked(self.locks / "restore-work.lock"):
            yield

    def has_worker(self) -> bool:
        return is_locked(self.locks / "restore-work.lock")

    def wait_until_over(self, sleep: Callable[[float], None] = time.sleep) -> None:
        """Hold the boot, which must neither join nor create a cluster during a restore."""
        logged = None
        while (record := self.read()) is not None and not record.is_over:
            if record.phase != logged:
                log(f"waiting: restore {record.number} is {record.phase} on this machine")
                logged = record.phase
            sleep(0.5)
