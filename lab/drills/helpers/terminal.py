"""Run a command as an operator does, and pass on its output while it runs."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

REGROW = (sys.executable, "-m", "regrow")
Process = subprocess.Popen[str]


def follow(
    command: Sequence[str],
    environment: Mapping[str, str],
    hear: Callable[[str, Process], object] | None = None,
    *,
    folder: str | None = None,
    within_s: float = 3 * 3600,
) -> tuple[int, str]:
    """Return the exit code and both outputs as one text. `hear` gets each line as it comes.

    The command is killed after `within_s`, because one that follows Regrow has no limit of its own.
    """
    lines = []
    with subprocess.Popen(
        command,
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    ) as process:
        limit = threading.Timer(within_s, kill, [process])
        limit.start()
        try:
            for line in process.stdout or ():
                lines.append(line)
                if hear:
                    hear(line.rstrip(), process)
            return process.wait(), "".join(lines)
        finally:
            limit.cancel()
            if process.returncode is None:
                kill(process)


def kill(process: Process) -> None:
    """Also kill its children. It may have ended just now."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
