"""Faults of functions that a drill or a test causes.

They come from outside the local cluster, as root on the host.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path


def kill_function(world: Path, function: str) -> int:
    """Kill every environment of the function, both busy and warm, and return their number.

    `world` is the directory of the local cluster. The running invocations end halfway, and Lambda
    starts the next invocation cold.
    """
    name = f"AWS_LAMBDA_FUNCTION_NAME={function}".encode()
    code = f"LAMBDA_TASK_ROOT={world}/functions/".encode()
    environments = [pid for pid in _processes() if _is_first_of_environment(pid, name, code)]
    killed = 0
    for pid in environments:
        with suppress(ProcessLookupError):
            # The process may have ended by itself.
            os.kill(pid, signal.SIGKILL)
            killed += 1
    return killed


def _processes() -> list[int]:
    """Return the ids of all processes that /proc shows."""
    entries = Path("/proc").iterdir()
    return [int(entry.name) for entry in entries if entry.name.isdecimal()]


def _is_first_of_environment(pid: int, name: bytes, code: bytes) -> bool:
    """Return whether this is the `unshare` process of one of the function's environments.

    The process must have the environment variable `name`, and a variable that begins with `code`.
    Both are in the form `NAME=value`.
    """
    process = Path(f"/proc/{pid}")
    try:
        command = (process / "cmdline").read_bytes().split(b"\0")
        variables = (process / "environ").read_bytes().split(b"\0")
    except OSError:
        # The process has ended in the meantime.
        return False
    if command[0] != b"unshare" or name not in variables:
        return False
    return any(variable.startswith(code) for variable in variables)
