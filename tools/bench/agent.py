"""Measure how fast the agent on a machine repairs a fault.

If the agent cannot repair the fault, the Node gets a condition. The time until then is measured.
"""

from __future__ import annotations

import time

from kubernetes import client, config

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.process_faults import await_part, signal_part
from lab.drills.helpers.stolen_token import run_in
from tools.bench import Say

REPAIRED_WITHIN_S = 240.0
REPORTED_WITHIN_S = 600.0
SETTLED_S = 35.0
"""The pause between two faults.

The agent restarts nothing for half a minute after a restart. This must not count for the next
figure.
"""

FAULTS = {
    "kubelet_killed": ("kubelet", "SIGKILL"),
    "kubelet_hangs": ("kubelet", "SIGSTOP"),
    "runtime_killed": ("containerd", "SIGKILL"),
    "runtime_hangs": ("containerd", "SIGSTOP"),
}
"""The faults that the agent can repair. Each names a process, and the signal that breaks it."""

_FULL_DISK = """
mount -t tmpfs -o size=8m full /var/lib/etcd && head -c 7900000 /dev/zero > /var/lib/etcd/full
"""
"""Fill a small file system at /var/lib/etcd, a directory that workers have but do not use."""

_WRONG_TIME = """
import fcntl, os, socket, struct, time
if os.fork():
    os._exit(0)
os.setsid()
for number in range(3):
    os.dup2(os.open("/dev/null", os.O_RDWR), number)
service = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
clock = socket.inet_aton("169.254.169.123")
address = struct.pack("16sH2s4s8s", b"lo:1", socket.AF_INET, b"", clock, b"")
fcntl.ioctl(service, 0x8916, address)  # SIOCSIFADDR
service.bind(("169.254.169.123", 123))
while True:
    _, client = service.recvfrom(512)
    now = time.time() + 2_208_988_800 + 30
    stamp = struct.pack(">II", int(now), int(now % 1 * 2**32))
    service.sendto(bytes([0x24, 1]) + bytes(30) + stamp + stamp, client)
"""
"""Run a fake Amazon time service on one machine, which is 30 seconds ahead.

The clock of the machine itself cannot be changed, because it is the clock of the host.
"""


def look_after(cluster: Cluster, say: Say) -> dict[str, float]:
    """Measure how fast the agent repairs or reports each fault.

    First break the disk and the clock of one worker, which only the operator can repair. Wait for
    their reports last, because these take longest.

    The cluster needs two workers in service. The result has seconds, under names such as
    `kubelet_hangs_to_mended_s` and `disk_full_to_reported_s`.
    """
    members, _ = cluster.members()
    in_service = []
    for machine, state in members.items():
        if state == "InService":
            in_service.append(machine)
    broken, worker = sorted(in_service)[:2]
    began_s = time.monotonic()
    run_in(cluster, broken, "sh", "-ec", _FULL_DISK)
    run_in(cluster, broken, "python3", "-c", _WRONG_TIME)
    figures = {}
    for name, (part, signal) in FAULTS.items():
        repaired_s = _repaired_after_s(cluster, worker, part, signal)
        figures[f"{name}_to_mended_s"] = repaired_s
        say(f"{name}: repaired after {repaired_s} s")
        time.sleep(SETTLED_S)
    figures |= _hanging_scheduler(cluster, say)
    conditions = {"disk_full": "DiskAlmostFull", "clock_wrong": "ClockSkewed"}
    for name, condition in conditions.items():
        reported_s = _reported_after_s(cluster, broken, condition, began_s)
        figures[f"{name}_to_reported_s"] = reported_s
        say(f"{name}: reported after {reported_s} s")
    return figures


def _hanging_scheduler(cluster: Cluster, say: Say) -> dict[str, float]:
    """Stop the scheduler's process. The agent reports it, and the kubelet's probes restart it."""
    control_planes = cluster.group(cluster.control_plane_group)["Instances"]
    machine = control_planes[0]["InstanceId"]
    part = "kube-scheduler"
    began_s = time.monotonic()
    signal_part(cluster, machine, part, "SIGSTOP")
    reported_s = _reported_after_s(cluster, machine, "StaticPodUnhealthy", began_s)
    await_part(cluster, machine, part, within_s=REPORTED_WITHIN_S)
    repaired_s = round(time.monotonic() - began_s, 1)
    say(f"scheduler_hangs: reported after {reported_s} s, repaired after {repaired_s} s")
    return {"scheduler_hangs_to_reported_s": reported_s, "scheduler_hangs_to_mended_s": repaired_s}


def _repaired_after_s(cluster: Cluster, machine: str, part: str, signal: str) -> float:
    """Send a signal to a program on the machine, and return the seconds until it works again.

    `part` is the name of the program's process, such as kubelet.
    """
    began = time.monotonic()
    signal_part(cluster, machine, part, signal)
    await_part(cluster, machine, part, within_s=REPAIRED_WITHIN_S)
    return round(time.monotonic() - began, 1)


def _reported_after_s(cluster: Cluster, machine: str, condition: str, began_s: float) -> float:
    """Return the seconds from `began_s` until the Node got this condition.

    `began_s` is a value of `time.monotonic()`. The end is the condition's transition time, which
    has whole seconds. So the result is right even if the Node got the condition long before this
    call.
    """
    api = config.new_client_from_config(str(cluster.kubeconfig))
    core = client.CoreV1Api(api)
    began_at = time.time() - (time.monotonic() - began_s)
    reported_at: list[float] = []

    def is_reported() -> bool:
        """Return whether the condition is true. If it is, note its transition time."""
        node = core.read_node(machine)
        conditions = {state.type: state for state in node.status.conditions}
        reported = conditions.get(condition)
        if reported is None or reported.status != "True":
            return False
        reported_at.append(reported.last_transition_time.timestamp())
        return True

    wait_for(f"{machine} says {condition}", is_reported, within_s=REPORTED_WITHIN_S, every_s=1)
    return round(reported_at[0] - began_at, 1)
