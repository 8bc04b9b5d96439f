"""Each EC2 action on an instance reaches the real machine, whether a user or EC2 started it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from lab.drills.helpers import aws_notices, host_faults
from tests.lab.cloud.worlds.conftest import Site
from tests.lab.local.worlds.light import eventually

GOODBYE = (
    "date +%N >> /etc/booted; trap 'echo goodbye >> /etc/last; exit' TERM; echo armed; while :; "
    "do sleep 0.1; done"
)
HIBERNATING: dict[str, Any] = {
    "MarketType": "spot",
    "SpotOptions": {"SpotInstanceType": "persistent", "InstanceInterruptionBehavior": "hibernate"},
}


def booted(site: Site, machine: str) -> int:
    """Return how often the machine's user data has run."""
    return len((site.place(machine).written / "etc/booted").read_text().splitlines())


def said(site: Site, machine: str) -> str:
    file = site.place(machine).written / "etc/last"
    return file.read_text() if file.exists() else ""


def boot_id(site: Site, machine: str) -> str:
    # The machine may report that it is ready before its PID file exists.
    eventually(site.cluster.world.place.machine(machine).pid.exists)
    return site.execute(machine, "cat", "/proc/sys/kernel/random/boot_id")


def test_a_stopped_machine_shuts_down_in_order_and_returns_with_its_disk_and_address(
    site: Site,
) -> None:
    machine = site.run(GOODBYE)
    address, first = site.instance(machine)["PrivateIpAddress"], boot_id(site, machine)
    site.ec2("stop_instances", InstanceIds=[machine])
    site.until(machine, "stopped")
    assert not site.place(machine).pid.exists()
    assert said(site, machine) == "goodbye\n"
    site.ec2("start_instances", InstanceIds=[machine])
    site.until(machine, "running")
    assert site.instance(machine)["PrivateIpAddress"] == address
    assert address in site.execute(machine, "ip", "-4", "addr")
    assert boot_id(site, machine) != first
    eventually(lambda: "run at an earlier boot" in site.log(machine), within_s=180)
    assert booted(site, machine) == 1


def test_a_rebooted_machine_stays_in_the_state_running_and_boots_again(site: Site) -> None:
    machine = site.run(GOODBYE)
    first = boot_id(site, machine)
    site.ec2("reboot_instances", InstanceIds=[machine])
    eventually(lambda: "run at an earlier boot" in site.log(machine), within_s=180)
    assert site.state(machine) == "running"
    assert boot_id(site, machine) != first
    assert said(site, machine) == "goodbye\n"


def test_an_interrupted_spot_machine_shuts_down_in_order_and_can_return(site: Site) -> None:
    machine = site.run(GOODBYE, InstanceMarketOptions=HIBERNATING)
    site.inside(aws_notices.interrupt, site.cluster, [machine])
    site.until(machine, "stopped")
    assert said(site, machine) == "goodbye\n"
    site.ec2("start_instances", InstanceIds=[machine])
    site.until(machine, "running")
    assert booted(site, machine) == 1


def test_scheduled_maintenance_reboots_the_machines_on_time(site: Site) -> None:
    machines = [site.run(GOODBYE), site.run(GOODBYE)]
    first = [boot_id(site, machine) for machine in machines]
    site.inside(aws_notices.schedule, site.cluster, machines, "instance-reboot", datetime.now(UTC))
    eventually(
        lambda: all("run at an earlier boot" in site.log(machine) for machine in machines),
        within_s=180,
    )
    assert not {boot_id(site, machine) for machine in machines} & set(first)


def status(site: Site, machine: str) -> tuple[str, str]:
    """Return the results of EC2's system status check and instance status check."""
    (found,) = site.ec2("describe_instance_status", InstanceIds=[machine])["InstanceStatuses"]
    return found["SystemStatus"]["Status"], found["InstanceStatus"]["Status"]


def test_a_machine_on_a_dead_host_ends_at_once_and_leaves_nothing_after_termination(
    site: Site,
) -> None:
    machine = site.run(GOODBYE)
    site.inside(host_faults.host_dies, site.cluster, machine)
    assert not site.place(machine).pid.exists()
    assert said(site, machine) == ""
    eventually(lambda: status(site, machine) == ("impaired", "impaired"))
    assert site.state(machine) == "running"
    site.ec2("terminate_instances", InstanceIds=[machine])
    site.until(machine, "terminated")
    eventually(lambda: not site.place(machine).disk.exists())


def test_a_machine_on_a_dead_host_starts_on_another_host_with_its_disk(site: Site) -> None:
    machine = site.run(GOODBYE)
    site.inside(host_faults.host_dies, site.cluster, machine)
    site.ec2("stop_instances", InstanceIds=[machine], Force=True, SkipOsShutdown=True)
    site.until(machine, "stopped")
    site.ec2("start_instances", InstanceIds=[machine])
    site.until(machine, "running")
    eventually(lambda: status(site, machine) == ("ok", "ok"))
    eventually(lambda: "run at an earlier boot" in site.log(machine), within_s=180)
    assert booted(site, machine) == 1


def test_a_machine_without_network_keeps_running_and_a_reboot_does_not_restore_it(
    site: Site,
) -> None:
    machine = site.run(GOODBYE)
    first = boot_id(site, machine)
    site.inside(host_faults.network_fails, site.cluster, machine)
    eventually(lambda: status(site, machine) == ("ok", "impaired"))
    assert boot_id(site, machine) == first
    site.ec2("reboot_instances", InstanceIds=[machine])
    eventually(lambda: site.log(machine).count("ready for cloud-init") == 2, within_s=180)
    assert boot_id(site, machine) != first
    assert status(site, machine) == ("ok", "impaired")
    site.inside(host_faults.host_is_mended, site.cluster, machine)
    eventually(lambda: status(site, machine) == ("ok", "ok"))
