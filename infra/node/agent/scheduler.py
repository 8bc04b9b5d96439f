"""Repeats several tasks, each at its own interval.

A task that hangs or fails does not stop the others.
"""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from ..base.failures import NodeError
from ..base.machine import log

LONGEST_S = 120.0
"""The longest time that a task may take.

If a task takes longer, systemd restarts the whole program (WatchdogSec).
"""
NOTIFY_EVERY_S = 10.0


@dataclass
class PeriodicTask:
    """A repeated task. `do` may raise an error, which is logged when it changes."""

    name: str
    every_s: float
    do: Callable[[], None]
    _failed: str = field(default="", init=False)
    _due_s: float = field(default=0.0, init=False)

    def run(self) -> None:
        """Repeat the task without end.

        The interval counts from the start of each run. If a run takes longer, the next follows at
        once.
        """
        while True:
            began_s = time.monotonic()
            self._due_s = began_s + self.every_s
            self._do()
            remaining_s = self._due_s - time.monotonic()
            time.sleep(max(0.0, remaining_s))

    def hangs(self) -> bool:
        """Return whether the next run is more than `LONGEST_S` overdue."""
        return time.monotonic() - self._due_s > LONGEST_S

    def _do(self) -> None:
        """Run the task once. Log an error only if it is new, and log when the task works again."""
        try:
            self.do()
        except NodeError as problem:
            failed = str(problem)
        except Exception as problem:
            # A bug in one task must not stop the others.
            failed = f"{type(problem).__name__}: {problem}"
        else:
            failed = ""
        if failed != self._failed:
            outcome = failed or "it works again"
            log(f"{self.name}: {outcome}")
            self._failed = failed


def run_forever(tasks: Sequence[PeriodicTask]) -> None:
    """Run each task in its own thread, and notify systemd while none of them hangs.

    If a task hangs, the notifications stop. The watchdog of systemd then restarts the agent.
    """
    for task in tasks:
        thread = threading.Thread(target=task.run, name=task.name, daemon=True)
        thread.start()
    tell_systemd("READY=1")
    while True:
        time.sleep(NOTIFY_EVERY_S)
        if not any(task.hangs() for task in tasks):
            tell_systemd("WATCHDOG=1")


def tell_systemd(state: str) -> None:
    """Notify systemd as sd_notify(3) does. Without systemd, do nothing."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    # An address that begins with @ is in Linux's abstract namespace.
    if address[0] == "@":
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as connection:
        connection.sendto(state.encode(), address)
