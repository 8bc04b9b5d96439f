"""Restarts the kubelet or the container runtime. Pods keep running meanwhile.

Regrow uses this for an unhealthy machine, and the machine's own agent uses it too. Each restart is
recorded, so that neither repeats what the other has just done.

As a program, it takes one action and prints one JSON object for Regrow. The object names the
restarted service, or it is {"error": ...} with exit code 1.
"""

from __future__ import annotations

import fcntl
import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .failures import NodeError
from .machine import SECRETS_FOLDER, run

KUBELET = "kubelet"
RUNTIME = "containerd"
UNITS = {"restart-kubelet": KUBELET, "restart-runtime": RUNTIME}
"""The systemd unit that each action restarts, by the name of the action."""
IN_ORDER_S = 15.0
"""systemd waits for 90 s before it kills a service that does not stop (systemd-system.conf)."""
ONCE_ENDED_S = 20.0
"""The time limit for the second restart, after the service was killed."""
KEPT = 50
"""The number of restarts that the log keeps."""

Run = Callable[..., str]
"""A function that runs a program and returns its output, as `machine.run` does."""


@dataclass(frozen=True)
class Restart:
    """A restart. `at_s` is monotonic time, which no correction of the clock changes."""

    part: str
    at_s: float


@dataclass(frozen=True)
class RestartLog:
    """The restarts since the machine booted. The log is in memory, because the disk may be full."""

    path: Path = SECRETS_FOLDER / "restarts.json"

    def read(self) -> tuple[Restart, ...]:
        """Return the last `KEPT` restarts, the oldest first.

        The result is empty if the file cannot be read, or is not a JSON list of pairs.
        """
        try:
            entries = json.loads(self.path.read_text())
            return tuple(Restart(part, at_s) for part, at_s in entries)
        except (OSError, TypeError, ValueError):
            return ()

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Hold the lock, so that no other call restarts anything meanwhile."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock_file = self.path.with_suffix(".lock")
        with lock_file.open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def add(self, part: str, at_s: float, *, to: Sequence[Restart] | None = None) -> None:
        """Add a restart to the log. If `to` is given, it replaces the earlier entries.

        The caller holds the lock of `alone`. Readers need no lock, because the file is replaced as
        a whole.
        """
        before = self.read() if to is None else to
        earlier = [(restart.part, restart.at_s) for restart in before]
        entries = [*earlier, (part, at_s)]
        newest = entries[-KEPT:]
        file = self.path.with_suffix(".new")
        file.write_text(json.dumps(newest))
        file.replace(self.path)


def restart(part: str, run: Run = run, ledger: RestartLog | None = None) -> None:
    """Restart the kubelet or the runtime, and return when it runs. Raise NodeError if it does not.

    A program that does not stop is killed. If another call has restarted it meanwhile, this one
    does nothing.
    """
    ledger = ledger or RestartLog()
    requested_s = time.monotonic()
    with ledger.alone():
        before = ledger.read()
        restart_times_s = [other.at_s for other in before if other.part == part]
        if any(at_s >= requested_s for at_s in restart_times_s):
            return
        # The log fails if the memory is full. The hanging service must be restarted all the same.
        with suppress(OSError):
            ledger.add(part, time.monotonic())
        try:
            _restart_unit(part, run)
        finally:
            # Replace the entry by one with the present time. A call that asked for the same restart
            # meanwhile then sees that it is done.
            with suppress(OSError):
                ledger.add(part, time.monotonic(), to=before)


def _restart_unit(unit: str, run: Run) -> None:
    """Restart a systemd unit. If that fails or takes too long, kill the unit and try once more."""
    try:
        run(["systemctl", "restart", unit], timeout_s=IN_ORDER_S)
    except NodeError:
        # The process may already be gone.
        with suppress(NodeError):
            # Kill only the main process, because the shims of all pods are in the same control
            # group.
            run(
                ["systemctl", "kill", "--kill-who=main", "--signal=SIGKILL", unit],
                timeout_s=IN_ORDER_S,
            )
        run(["systemctl", "restart", unit], timeout_s=ONCE_ENDED_S)


def main(
    given: Sequence[str] | None = None, run: Run = run, ledger: RestartLog | None = None
) -> int:
    """Restart the service that the one argument names, print JSON, and return the exit code."""
    if given is None:
        given = sys.argv[1:]
    try:
        unit = _unit_of(given)
        restart(unit, run, ledger)
    except NodeError as problem:
        end_of_message = str(problem)[-2000:]
        print(json.dumps({"error": end_of_message}))
        return 1
    print(json.dumps({"restarted": unit}))
    return 0


def _unit_of(arguments: Sequence[str]) -> str:
    """Return the systemd unit that the command line asks to restart.

    Raises NodeError unless there is exactly one argument, and it is an action of `UNITS`.
    """
    if len(arguments) != 1 or arguments[0] not in UNITS:
        actions = ", ".join(UNITS)
        raise NodeError(f"no such action; there are {actions}, without arguments")
    return UNITS[arguments[0]]


if __name__ == "__main__":
    sys.exit(main())
