"""All processes of the functions end with the process that runs the local AWS."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lab.cloud.functions.local_aws import eventually

# This program starts two environments: one sleeps in its handler, and the other is warm. The thread
# that starts the emulators keeps running.
PROGRAM = """
import sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from lab.building.emulator import ensure
from lab.cloud.functions.emulation import Environment

starter = ThreadPoolExecutor(1)
def made():
    variables = {"PATH": "/usr/bin:/bin"}
    code = Path(sys.argv[1])
    environment = Environment(ensure(), "app.handler", code, variables, 60, lambda _: None)
    starter.submit(environment.start).result()
    return environment
warm, busy = made(), made()
warm.invoke(b'{"sleep_s": 0}', "00000000-0000-0000-0000-000000000001")
asked = b'{"sleep_s": 50}', "00000000-0000-0000-0000-000000000002"
threading.Thread(target=busy.invoke, args=asked).start()
print("ready", flush=True)
time.sleep(60)
"""
APP = "import time\ndef handler(event, context): time.sleep(event['sleep_s'])\n"


def processes_in(directory: Path) -> list[int]:
    """Return the IDs of all processes that have this working directory."""
    found = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdecimal() and (entry / "cwd").readlink() == directory:
                found.append(int(entry.name))
        except OSError:
            continue
    return found


@pytest.mark.usefixtures("emulator")
def test_all_emulators_and_functions_end_with_a_killed_aws_process(tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(APP)
    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(tmp_path)],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": "."},
    )
    assert process.stdout is not None
    assert process.stdout.readline() == b"ready\n"
    # Each environment has three processes: unshare, the emulator and Python.
    eventually(lambda: len(processes_in(tmp_path)) == 6)
    process.send_signal(signal.SIGKILL)
    process.wait()
    process.stdout.close()
    eventually(lambda: not processes_in(tmp_path))
