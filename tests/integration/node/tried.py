"""Perform the agent's operations on a machine.

test_unit.py runs this script instead of the agent, in the agent's unit under a real systemd.
"""

import json
import subprocess
import time
from datetime import timedelta
from pathlib import Path

from infra.node.agent import collectors, scheduler
from infra.node.agent.timeouts import Checks
from infra.node.base import function_credentials, machine, service_restarts
from infra.node.base.metadata import Identity


def main_process() -> str:
    asked = ["systemctl", "show", "--property=MainPID", "--value", "kubelet"]
    return subprocess.run(asked, capture_output=True, text=True, check=True).stdout.strip()


machine.write_secret("tried.pem", "kept from others")
machine.log("it speaks")
read = collectors.read(
    Checks(),
    {
        "a": collectors.processor,
        "b": collectors.memory,
        "c": collectors.disks,
        "d": collectors.network,
    },
)
before = main_process()
service_restarts.restart("kubelet")
here = machine.Machine(
    Identity("i-0a", "us-east-1a", "us-east-1", "10.77.1.5"),
    machine.Image(),
    "t",
    "10.77.0.10:6443",
)
issued = function_credentials.Issuer().certificate(here, "mint", timedelta(days=1))
said = {
    "unread": read.unread,
    "kubelet": [before, main_process()],
    "status": Path("/proc/self/status").read_text(),
    "issued": sorted(issued),
}
scheduler.tell_systemd("READY=1")
written = Path("/run/regrow/said.new")
written.write_text(json.dumps(said))
written.rename("/run/regrow/said.json")
while True:
    time.sleep(5)
    scheduler.tell_systemd("WATCHDOG=1")
