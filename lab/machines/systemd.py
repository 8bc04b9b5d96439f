"""Run the real systemd as a machine's first process, without letting it change the host.

Source: systemd, "The Container Interface".
"""

from __future__ import annotations

import os
import signal
import subprocess
import tty
import uuid
from pathlib import Path

from lab.linux.cgroups import Cgroup
from lab.linux.namespaces import bind

MEMORY_MIB = 2048
POWER_OFF = signal.SIGRTMIN + 4
ENVIRONMENT = {"container": "regrow"}
COMMAND = (
    "/usr/bin/setpriv",
    "--bounding-set=-sys_module,-sys_time,-sys_rawio,-sys_boot,-syslog,-wake_alarm,-mac_admin,"
    "-audit_control,-audit_read",
    "/usr/lib/systemd/systemd",
    # Without this, systemd refuses a host with cgroup v1.
    "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1",
)


def limit_memory(machine: Cgroup) -> None:
    for tree in machine.trees:
        if tree.unified or "memory" in tree.controllers.split(","):
            limit = "memory.max" if tree.unified else "memory.limit_in_bytes"
            (tree.mount / machine.name / limit).write_text(f"{MEMORY_MIB}M")


def mount_hardware(root: Path) -> None:
    """Show an EC2 instance with MEMORY_MIB below `root`, and hide the kernel's log."""
    hardware = root / "run/hardware"
    (hardware / "sys/hypervisor").mkdir(parents=True)
    # cloud-init asks for a session token only if it recognises EC2 (its DataSourceEc2.py).
    (hardware / "sys/hypervisor/uuid").write_text(f"ec2{str(uuid.uuid4())[3:]}\n")
    for name in ("block", "bus", "class", "dev", "devices", "fs", "kernel"):
        (hardware / "sys" / name).mkdir()
        bind(root / "sys" / name, hardware / "sys" / name)
    bind(hardware / "sys", root / "sys", read_only=True)
    # The kubelet reads the capacity here, and the use from the machine's control group.
    sizes = [f"Mem{name}: {MEMORY_MIB * 1024} kB\n" for name in ("Total", "Free", "Available")]
    (hardware / "meminfo").write_text("".join(sizes) + "SwapTotal: 0 kB\nSwapFree: 0 kB\n")
    bind(hardware / "meminfo", root / "proc/meminfo", read_only=True)
    bind(Path(os.devnull), root / "dev/kmsg")


def connect_console(log: int) -> None:
    """Make /dev/console a terminal whose output goes to `log`. Call this inside the machine."""
    screen, terminal = os.openpty()
    tty.setraw(terminal)
    console = Path("/dev/console")
    console.touch(exist_ok=False)
    bind(Path(os.ttyname(terminal)), console)
    # Reading fails as soon as no process has the terminal open, so `cat` keeps it open.
    subprocess.Popen(["/usr/bin/cat"], stdin=screen, stdout=log, pass_fds=[terminal])
