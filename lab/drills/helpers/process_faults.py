"""Stop or kill a program on a machine, such as its kubelet, as a fault does it.

Regrow's agent on the machine normally notices that and repairs it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from lab.cluster import Cluster
from lab.drills.helpers.stolen_token import run_in
from lab.paths import WorldError

AGENT = "regrow-watch"
_SIGNAL = """
import os, pathlib, signal, sys
for process in pathlib.Path("/proc").glob("[0-9]*"):
    try:
        program = (process / "cmdline").read_text().partition(chr(0))[0]
    except OSError:  # it has just ended
        continue
    if os.path.basename(program) == sys.argv[1]:
        os.kill(int(process.name), signal.Signals[sys.argv[2]])
        print(program)
"""
_AWAIT = """
import sys, time
sys.path.insert(0, "/opt/regrow")
from node.actions import on_this_machine
from node.agent.probes import questions
from node.agent.services import ServiceState
machine, _ = on_this_machine()
ask = questions(machine.identity.address, machine.image.cri_socket)[sys.argv[1]]
deadline = time.monotonic() + float(sys.argv[2])
while ask().state is not ServiceState.WELL:
    if time.monotonic() > deadline:
        sys.exit(sys.argv[1] + " is not well in time")
    time.sleep(0.1)
"""


def signal_part(cluster: Cluster, machine: str, part: str, signal: str) -> None:
    """Send a signal, such as SIGSTOP, to all processes with the name `part`.

    Raise WorldError if there is none.
    """
    signalled = run_in(cluster, machine, "python3", "-c", _SIGNAL, part, signal)
    if not signalled:
        raise WorldError(f"{machine} runs no {part} that could get {signal}.")


def await_part(cluster: Cluster, machine: str, part: str, *, within_s: float) -> None:
    """Wait until the agent's own check finds that this part works.

    Raise WorldError after `within_s` seconds.
    """
    run_in(cluster, machine, "python3", "-c", _AWAIT, part, str(within_s))


@contextmanager
def without_agent(cluster: Cluster, machine: str) -> Iterator[None]:
    """Stop the machine's agent while the block runs, so that only Regrow's functions can help."""
    run_in(cluster, machine, "systemctl", "stop", AGENT)
    try:
        yield
    finally:
        # The machine may not exist any more.
        with suppress(WorldError):
            run_in(cluster, machine, "systemctl", "start", AGENT)
