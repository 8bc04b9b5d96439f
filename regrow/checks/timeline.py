"""The timeline of a drill. Its entries are shown at once and kept for the record.

The times are in seconds since the first action of the drill.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

MILESTONES = (
    # A machine is unhealthy.
    "noticed",
    "restarted",
    "rebooted",
    "replaced",
    "heard",
    # A machine leaves.
    "advised",
    "warned",
    "announced",
    "held",
    "event",
    "cordoned",
    "excluded",
    "evicted",
    "drained",
    "released",
    "let_go",
    "taken",
    "stopped",
    "terminated",
    "tainted",
    "detached",
    "attached_elsewhere",
    "pods_ready",
    "node_gone",
    # A control plane leaves.
    "deregistered",
    "member_removed",
    "second_removed",
    "join_died",
    "voter_removed",
    # etcd has a quorum again.
    "writes",
    # The machine stays and is healthy again.
    "ran_out",
    "called_off",
    "started",
    "booted",
    "uncordoned",
    "clean",
    # A new machine joins.
    "launched",
    "hook",
    "minted",
    "requested",
    "learner",
    "voting",
    "silenced",
    "approved_client",
    "ready",
    "requested_serving",
    "approved_serving",
    "in_service",
    # The new machine does not join, or the case ends.
    "abandoned",
    "suspended",
    "resumed",
    "closed",
)
"""All milestones, in the order in which a record shows them. Each drill reaches only some."""


@dataclass(frozen=True)
class Entry:
    """One entry of the timeline. `who` is the source, such as AWS or a Node."""

    at: datetime
    who: str
    what: str


@dataclass
class Timeline:
    """Collects the entries and the milestones of a drill.

    A milestone is a named moment, such as `cordoned`. Findings and figures are based on their
    times.

    Several threads can add entries. Entries before `begin` are shown when the drill begins.
    """

    show: Callable[[str], None]
    began_at: datetime | None = None
    entries: list[Entry] = field(default_factory=list)
    milestones: dict[str, datetime] = field(default_factory=dict)
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def add(self, at: datetime, who: str, what: str, *, milestone: str | None = None) -> None:
        """Keep and show an entry. Only the first entry of a milestone sets its time."""
        with self._lock:
            entry = Entry(at, who, what)
            self.entries.append(entry)
            if milestone:
                self.milestones.setdefault(milestone, at)
            if self.began_at:
                self._show(entry)

    def note(self, what: str, *, source: str = "drill", milestone: str | None = None) -> None:
        """Keep and show an entry with the current time."""
        self.add(datetime.now(UTC), source, what, milestone=milestone)

    def begin(self, at: datetime | None = None) -> None:
        """Set the time of the first action, and show all earlier entries.

        The default is the current time.
        """
        with self._lock:
            self.began_at = at or datetime.now(UTC)
            for entry in self.entries:
                self._show(entry)

    def seconds(self, at: datetime) -> float:
        """Return the seconds from the first action to `at`. They are negative for an earlier time.

        Raise ValueError if the drill has not begun.
        """
        if self.began_at is None:
            raise ValueError("the drill has not begun")
        return round((at - self.began_at).total_seconds(), 2)

    def milestone_seconds(self) -> dict[str, float]:
        """Return the milestones that were reached, in the order of MILESTONES.

        The values are seconds since the first action.
        """
        with self._lock:
            return {
                name: self.seconds(self.milestones[name])
                for name in MILESTONES
                if name in self.milestones
            }

    def between(self, first: str, second: str) -> float | None:
        """Return the seconds from one milestone to another, or None if one was not reached.

        The result is negative if `second` was reached before `first`.
        """
        with self._lock:
            started_at = self.milestones.get(first)
            ended_at = self.milestones.get(second)
        if started_at is None or ended_at is None:
            return None
        return round((ended_at - started_at).total_seconds(), 2)

    def as_data(self) -> list[dict[str, Any]]:
        """Return the entries in order of time, or none if the drill has not begun.

        Example of an entry: `{"s": 1.25, "who": "Node", "what": "i-0abc is cordoned"}`.
        """
        if self.began_at is None:
            return []
        with self._lock:
            ordered = sorted(self.entries, key=lambda entry: entry.at)
            return [
                {"s": self.seconds(entry.at), "who": entry.who, "what": entry.what}
                for entry in ordered
            ]

    def _show(self, entry: Entry) -> None:
        at_s = self.seconds(entry.at)
        self.show(f"{at_s:+8.2f} s  {entry.who:<6} {entry.what}")


@dataclass
class Tail:
    """Reads a growing file with one JSON document in each line."""

    path: Path
    _read_bytes: int = 0

    def new(self) -> list[dict[str, Any]]:
        """Return the complete lines since the last call.

        The next call returns a line that is still being written now.
        """
        if not self.path.exists():
            return []
        with self.path.open("rb") as file:
            file.seek(self._read_bytes)
            text = file.read()
        complete_bytes = text.rfind(b"\n") + 1
        complete = text[:complete_bytes]
        self._read_bytes += len(complete)
        return [json.loads(line) for line in complete.splitlines()]
