"""Tests of the machine operations that the local EC2 relies on."""

from __future__ import annotations

import os
import socket
import subprocess
import threading
import time
from pathlib import Path

import pytest

from lab.linux.cgroups import Cgroup, hierarchies
from lab.machines.machines import MachineError
from lab.network.bridge import cable
from lab.worlds.first_process import OWN_GROUP
from tests.lab.local.worlds.light import LightWorld, Machine, eventually

SERVER = "exec python3 -m http.server 8000"


def groups(machine: Machine) -> list[Path]:
    name = Cgroup.of(machine.light.world.place.group, machine.instance_id).name
    return [tree.mount / name for tree in hierarchies() if (tree.mount / name).exists()]


def cables(light: LightWorld) -> str:
    return light.inside.submit(lambda: str(socket.if_nameindex())).result()


def test_aws_gets_most_of_a_processor_that_a_machine_wants_too(light: LightWorld) -> None:
    machine = light.machine().start()
    world, processor = light.world.place.group, min(os.sched_getaffinity(0))
    busy = f"exec taskset --cpu-list {processor} timeout 3 sha256sum /dev/zero"
    entries = (
        Cgroup.of(world, OWN_GROUP).entering(),
        Cgroup.of(world, machine.instance_id).entering(settled=True),
    )
    pids = [os.posix_spawnp("sh", ["sh", "-ec", f"{one} {busy}"], os.environ) for one in entries]
    of_aws, of_machine = (os.wait4(pid, 0)[2].ru_utime for pid in pids)
    assert of_aws > 4 * of_machine > 0


def test_user_data_runs_as_root_at_the_first_boot_and_never_again(light: LightWorld) -> None:
    machine = light.machine("id -un; date +%N >> /etc/booted").start()
    assert machine.logs("user data ended with exit code 0")
    assert "root" in machine.log("cloud-init-output.log")
    machine.call("shutdown", grace_s=120)
    machine.start()
    assert machine.logs("run at an earlier boot")
    assert len(machine.run("cat", "/etc/booted").splitlines()) == 1


def test_a_script_for_each_boot_runs_until_it_is_deleted(
    light: LightWorld,
) -> None:
    each = "/var/lib/cloud/scripts/per-boot"
    left = (
        f"mkdir -p {each}; printf '#!/bin/sh\\necho again; rm $0\\n' > {each}/left; chmod 700 "
        f"{each}/left"
    )
    machine = light.machine(left).start()
    assert machine.logs("user data ended with exit code 0")
    assert "again" not in machine.log("cloud-init-output.log")
    machine.call("shutdown", grace_s=120)
    machine.start()
    assert machine.logs("left ended with exit code 0")
    assert machine.log("cloud-init-output.log").count("again") == 1
    assert not machine.run("ls", each)


def test_user_data_that_is_not_a_script_is_ignored(light: LightWorld) -> None:
    machine = light.machine()
    machine.user_data = "touch /etc/executed"
    machine.start()
    assert machine.logs("no script in the user data")
    assert machine.run("ls", "/etc/regrow").strip() == "image.json"


def test_a_failed_script_is_reported_with_its_exit_code(light: LightWorld) -> None:
    assert light.machine("exit 7").start().logs("user data ended with exit code 7")


def test_a_machines_console_can_be_read_after_its_end(light: LightWorld) -> None:
    machine = light.machine("echo could not join; exit 1").start()
    assert machine.logs("user data ended with exit code 1")
    machine.call("remove")
    whole = machine.call("console", most_bytes=65536)
    assert "could not join\n" in whole
    assert machine.call("console", most_bytes=10) == whole[-10:]
    assert light.machine().call("console", most_bytes=10) == ""


def test_a_killed_machine_ends_at_once_and_leaves_only_its_disk(light: LightWorld) -> None:
    machine = light.machine("echo kept > /etc/mark; setsid sleep 12345 & exec sleep 12345").start()
    eventually(lambda: "sleep" in machine.run("ps", "ax"))
    assert groups(machine)
    started_s = time.monotonic()
    machine.call("kill")
    # Without the kill, the machine's program would run for hours.
    assert time.monotonic() - started_s < 100
    assert not machine.runs
    assert groups(machine) == []
    assert cable(machine.instance_id) not in cables(light)
    assert (machine.place.written / "etc/mark").read_text() == "kept\n"
    # Killing a machine that has already ended is not an error.
    machine.call("kill")


def test_machines_share_their_storage_and_it_outlives_them(
    light: LightWorld,
) -> None:
    one, other = light.machine().start(), light.machine().start()
    one.run("sh", "-c", "echo kept > /opt/regrow/storage/mark")
    one.call("remove")
    assert other.run("cat", "/opt/regrow/storage/mark") == "kept\n"
    assert (light.world.place.storage / "mark").read_text() == "kept\n"


def test_a_shutdown_lets_every_program_end_in_order(light: LightWorld) -> None:
    machine = light.machine(
        "trap 'echo goodbye > /etc/last; exit' TERM; echo armed; while :; do sleep 0.1; done"
    )
    machine.start()
    assert machine.logs("armed")
    machine.call("shutdown", grace_s=120)
    assert not machine.runs
    assert (machine.place.written / "etc/last").read_text() == "goodbye\n"
    assert machine.logs("powered off")


def test_a_machine_can_be_shut_down_from_its_first_moment(light: LightWorld) -> None:
    machine = light.machine().start()
    started_s = time.monotonic()
    machine.call("shutdown", grace_s=120)
    assert time.monotonic() - started_s < 120
    assert machine.logs("powered off")


def test_a_program_that_exceeds_the_shutdown_time_is_killed(light: LightWorld) -> None:
    machine = light.machine("trap '' TERM; echo armed; while :; do sleep 0.1; done").start()
    assert machine.logs("armed")
    started_s = time.monotonic()
    machine.call("shutdown", grace_s=0.5)
    # Without the grace period's limit, the shutdown would never end.
    assert 0.5 <= time.monotonic() - started_s < 100
    assert not machine.runs


def test_a_kill_interrupts_a_shutdown(light: LightWorld) -> None:
    machine = light.machine("trap '' TERM; echo armed; while :; do sleep 0.1; done").start()
    assert machine.logs("armed")
    ending = threading.Thread(target=machine.call, args=("shutdown",), kwargs={"grace_s": 250})
    ending.start()
    eventually(lambda: "shutting down" in machine.log())
    machine.call("kill")
    ending.join(timeout=100)
    assert not ending.is_alive()
    assert not machine.runs


def test_a_reboot_keeps_disk_and_address_and_restarts_all_programs(light: LightWorld) -> None:
    machine = light.machine("touch /etc/mark /run/mark").start()
    assert machine.logs("user data ended")
    first = machine.run("cat", "/proc/sys/kernel/random/boot_id")
    machine.call("reboot", grace_s=1)
    assert machine.run("cat", "/proc/sys/kernel/random/boot_id") != first
    assert machine.run("ls", "/etc/mark").strip() == "/etc/mark"
    assert "mark" not in machine.run("ls", "/run")


def test_a_machine_that_powers_itself_off_is_not_running_and_can_be_started(
    light: LightWorld,
) -> None:
    machine = light.machine().start()
    assert machine.logs("no script")
    power_off = light.world.machine_command(machine.instance_id, ["systemctl", "poweroff"])
    # The shutdown may kill this command before it exits successfully.
    subprocess.run(power_off, check=False)
    eventually(lambda: not machine.runs)
    assert groups(machine) == []
    machine.start()
    assert machine.runs


def test_a_removed_machine_has_no_disk_but_still_its_log(light: LightWorld) -> None:
    machine = light.machine("echo hello").start()
    assert machine.logs("hello")
    machine.call("remove")
    assert not machine.place.disk.exists()
    assert "hello" in machine.log()


def test_of_two_simultaneous_starts_only_one_succeeds(light: LightWorld) -> None:
    machine = light.machine(SERVER)
    outcomes: list[str] = []

    def start() -> None:
        try:
            machine.start()
            outcomes.append("started")
        except MachineError as error:
            outcomes.append(str(error))

    threads = [threading.Thread(target=start) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(outcomes) == [f"{machine.instance_id} is already running."] * 2 + ["started"]
    assert eventually(lambda: light.fetch(machine.address, 8000)) == 200


def test_a_cut_network_passes_no_data_until_it_is_restored(light: LightWorld) -> None:
    machine = light.machine(SERVER).start()
    assert eventually(lambda: light.fetch(machine.address, 8000)) == 200
    machine.call("cut")
    assert light.fetch(machine.address, 8000, timeout_s=0.5) is None
    assert machine.runs
    machine.call("mend")
    assert eventually(lambda: light.fetch(machine.address, 8000, timeout_s=1)) == 200


def test_a_reboot_does_not_restore_a_cut_network_but_a_new_start_does(light: LightWorld) -> None:
    machine = light.machine().start()
    machine.call("cut")
    machine.call("reboot", grace_s=1)
    assert machine.runs
    assert machine.instance_id not in light.call("reachable")
    assert light.fetch(machine.address, 22, timeout_s=0.5) is None
    machine.call("shutdown", grace_s=120)
    machine.start()
    assert machine.instance_id in light.call("reachable")


def test_a_frozen_machine_does_nothing_until_it_is_unfrozen(light: LightWorld) -> None:
    machine = light.machine(SERVER).start()
    assert eventually(lambda: light.fetch(machine.address, 8000)) == 200
    machine.call("freeze")
    assert light.fetch(machine.address, 8000, timeout_s=0.5) is None
    assert machine.runs
    machine.call("thaw")
    assert eventually(lambda: light.fetch(machine.address, 8000, timeout_s=1)) == 200


def test_a_frozen_machine_can_be_killed(light: LightWorld) -> None:
    machine = light.machine(SERVER).start()
    machine.call("freeze")
    started_s = time.monotonic()
    machine.call("kill")
    # Without the kill, the machine's program would run for hours.
    assert time.monotonic() - started_s < 100
    assert groups(machine) == []


def test_machines_reach_each_other_and_each_others_pods(light: LightWorld) -> None:
    one, other = light.machine().start(), light.machine(SERVER).start()
    assert eventually(lambda: light.fetch(other.address, 8000)) == 200
    # Add a pod's address in the place where a pod network would add it.
    number = other.address.rsplit(".", 1)[1]
    other.run("python3", "-c", _ADD_TO_LOOPBACK.format(address=f"10.201.{number}.9"))
    fetch = (
        f"import urllib.request as r; print(r.urlopen('http://10.201.{number}.9:8000', "
        "timeout=60).status)"
    )
    assert one.run("python3", "-c", fetch).strip() == "200"


_ADD_TO_LOOPBACK = """
import fcntl, socket, struct
address = socket.inet_aton("{address}")
request = struct.pack("16sH2s4s8s", b"lo:1", socket.AF_INET, b"", address, b"")
fcntl.ioctl(socket.socket(socket.AF_INET, socket.SOCK_DGRAM), 0x8916, request)
"""


def test_a_machine_sees_itself_alone(light: LightWorld) -> None:
    other = light.machine("exec sleep 54321").start()
    machine = light.machine().start()
    assert machine.run("hostname").strip() == f"host-{machine.instance_id}"
    assert "54321" not in machine.run("ps", "ax")
    state = str(light.world.place.state)
    assert other.instance_id not in machine.run(
        "sh", "-c", f"ls -R {state} /root /home 2>&1 || true"
    )
    assert machine.instance_id in machine.run("cat", "/etc/hosts")


@pytest.mark.parametrize(
    "name", ["kernel/panic", "kernel/panic_on_oops", "vm/overcommit_memory", "vm/swappiness"]
)
def test_a_machine_cannot_change_the_hosts_kernel(light: LightWorld, name: str) -> None:
    setting = Path("/proc/sys", name)
    before = setting.read_text()
    machine = light.machine().start()
    machine.run("sh", "-c", f"! echo 3 > {setting}")
    assert setting.read_text() == before


def test_a_machine_can_change_the_settings_of_its_own_network(light: LightWorld) -> None:
    machine = light.machine().start()
    machine.run("sh", "-c", "echo 0 > /proc/sys/net/ipv4/ip_forward")
    assert machine.run("cat", "/proc/sys/net/ipv4/ip_forward").strip() == "0"


def test_a_command_runs_inside_a_machine_when_aws_sends_it(light: LightWorld) -> None:
    machine = light.machine().start()
    argv = machine.call("exec_command", argv=["hostname"])
    done = subprocess.run(light.world.command(argv), capture_output=True, text=True, check=True)
    assert done.stdout.strip() == f"host-{machine.instance_id}"


@pytest.mark.parametrize("call", ["cut", "mend", "freeze", "thaw", "reboot"])
def test_operations_on_a_stopped_machine_report_that_it_does_not_run(
    light: LightWorld, call: str
) -> None:
    arguments = {"grace_s": 1} if call == "reboot" else {}
    with pytest.raises(MachineError, match="does not run"):
        light.machine().call(call, **arguments)


def test_a_start_that_fails_gives_its_reason_and_leaves_nothing(light: LightWorld) -> None:
    machine = light.machine()
    # Linux allows 64 characters in a host name.
    with pytest.raises(MachineError, match="Linux refuses the host name"):
        machine.call("start", address=machine.address, hostname="h" * 65, user_data="")
    assert groups(machine) == []
    assert cable(machine.instance_id) not in cables(light)
    assert machine.start().runs
