"""Finds and ends processes of this machine, including those in containers."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .failures import NodeError

KILLED_WITHIN_S = 30.0
"""A process that waits for a stalled disk outlasts SIGKILL."""


@dataclass(frozen=True)
class Process:
    pid: int
    parent: int
    command: tuple[str, ...]

    @property
    def program(self) -> str:
        return Path(self.command[0]).name

    def send(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)


def running() -> list[Process]:
    """Return all processes that have a command line. Those that have ended have none."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        # The process may end while it is read.
        with suppress(FileNotFoundError, ProcessLookupError):
            command = (folder / "cmdline").read_bytes().decode(errors="replace")
            after_name = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            if command:
                words = tuple(command.rstrip("\0").split("\0"))
                found.append(Process(int(folder.name), int(after_name[1]), words))
    return found


def end(is_meant: Callable[[Process], bool], *, grace_s: float = 0.0) -> None:
    """End these processes, and return when none is left. They get SIGKILL after `grace_s`."""
    began_s = time.monotonic()
    asked: set[int] = set()
    while left := list(filter(is_meant, running())):
        waited_s = time.monotonic() - began_s
        if waited_s > grace_s + KILLED_WITHIN_S:
            names = ", ".join(f"{process.program} ({process.pid})" for process in left)
            raise NodeError(f"{names} still runs {KILLED_WITHIN_S:.0f} s after SIGKILL")
        for process in left:
            if waited_s >= grace_s:
                process.send(signal.SIGKILL)
            elif process.pid not in asked:
                process.send(signal.SIGTERM)
                asked.add(process.pid)
        time.sleep(0.05)
