"""A host failure affects the machine on it. EC2 reveals it only through its status checks."""

from __future__ import annotations

import dataclasses
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from lab.cloud.delays import Delays
from lab.cluster import Cluster
from lab.drills.helpers.host_faults import (
    host_dies,
    host_ends_slowly,
    host_is_mended,
    network_fails,
)
from lab.paths import WorldError, WorldPaths
from lab.worlds.world import World
from tests.lab.cloud.machines.fleet import checks
from tests.lab.cloud.machines.rig import QUICK, Aws, Session, eventually, never

IMPAIRED = {
    kind: [{"Name": f"{kind}.status", "Values": ["impaired"]}]
    for kind in ("system-status", "instance-status", "attached-ebs-status")
}


@pytest.fixture
def cluster(aws: Aws, tmp_path: Path) -> Cluster:
    return Cluster(World(WorldPaths(tmp_path, "t"), 0), Session(aws))


def found(aws: Aws, **asked: Any) -> set[str]:
    pages = aws.client("ec2").get_paginator("describe_instance_status").paginate(**asked)
    return {status["InstanceId"] for page in pages for status in page["InstanceStatuses"]}


def all_ok(aws: Aws, machine: str) -> bool:
    return set(checks(aws, machine).values()) == {"ok"}


def test_a_dead_host_fails_both_checks_while_ec2_says_running(aws: Aws, cluster: Cluster) -> None:
    dead, alive = aws.run(), aws.run()
    assert all_ok(aws, dead)
    # EC2 reports times in whole seconds.
    died_at = datetime.now(UTC).replace(microsecond=0)
    host_dies(cluster, dead)
    assert dead not in aws.machines.running()
    eventually(lambda: checks(aws, dead)["SystemStatus"] == "impaired")
    assert checks(aws, dead) == {
        "SystemStatus": "impaired",
        "InstanceStatus": "impaired",
        "AttachedEbsStatus": "ok",
    }
    assert aws.state(dead) == "running"
    assert all_ok(aws, alive)
    status = aws.client("ec2").describe_instance_status(InstanceIds=[dead])["InstanceStatuses"][0]
    (detail,) = status["SystemStatus"]["Details"]
    assert (detail["Name"], detail["Status"]) == ("reachability", "failed")
    assert died_at <= detail["ImpairedSince"] <= datetime.now(UTC)
    assert "ImpairedSince" not in status["AttachedEbsStatus"]["Details"][0]


def test_a_cut_network_fails_only_the_instance_check_until_it_is_restored(
    aws: Aws, cluster: Cluster
) -> None:
    machine = aws.run()
    network_fails(cluster, machine)
    eventually(lambda: checks(aws, machine)["InstanceStatus"] == "impaired")
    assert checks(aws, machine)["SystemStatus"] == "ok"
    assert machine in aws.machines.running()
    host_is_mended(cluster, machine)
    eventually(lambda: all_ok(aws, machine))


def test_a_machine_boots_when_its_host_is_repaired(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    host_dies(cluster, machine)
    host_is_mended(cluster, machine)
    assert machine in aws.machines.running()
    assert [call[0] for call in aws.machines.calls] == ["start", "kill", "start"]


def test_each_filter_finds_only_machines_that_fail_its_check_page_by_page(
    aws: Aws, cluster: Cluster
) -> None:
    dead, cut, _, stopped = aws.run(), aws.run(), aws.run(), aws.run()
    more = [aws.run() for _ in range(6)]
    aws.client("ec2").stop_instances(InstanceIds=[stopped])
    for machine in (dead, *more):
        host_dies(cluster, machine)
    network_fails(cluster, cut)
    paged = {"PaginationConfig": {"PageSize": 5}}
    system, instance, ebs = IMPAIRED.values()
    eventually(lambda: found(aws, Filters=system, **paged) == {dead, *more})
    eventually(lambda: found(aws, Filters=instance, **paged) == {dead, cut, *more})
    assert found(aws, Filters=ebs) == set()
    assert found(aws, Filters=[*system, *instance]) == {dead, *more}
    assert found(aws, Filters=instance, InstanceIds=[cut]) == {cut}
    assert found(aws, Filters=[{"Name": "instance-status.reachability", "Values": ["failed"]}]) == {
        dead,
        cut,
        *more,
    }
    eventually(lambda: aws.state(stopped) == "stopped")
    none = [{"Name": "system-status.status", "Values": ["not-applicable"]}]
    assert found(aws, Filters=none) == set()
    assert found(aws, Filters=none, IncludeAllInstances=True) == {stopped}


def test_a_reboot_on_a_dead_host_is_accepted_but_has_no_effect(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    host_dies(cluster, machine)
    aws.client("ec2").reboot_instances(InstanceIds=[machine])
    never(lambda: ("reboot", machine, QUICK.reboot_grace_s) in aws.machines.calls)
    assert aws.state(machine) == "running"


def test_a_dead_host_is_terminated_like_any_other(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    host_dies(cluster, machine)
    eventually(lambda: checks(aws, machine)["SystemStatus"] == "impaired")
    aws.client("ec2").terminate_instances(InstanceIds=[machine])
    eventually(lambda: ("remove", machine) in aws.machines.calls)
    assert aws.state(machine) == "terminated"
    assert found(aws, Filters=IMPAIRED["system-status"], IncludeAllInstances=True) == set()


def test_a_slow_end_keeps_only_its_own_instance_shutting_down(aws: Aws, cluster: Cluster) -> None:
    slow, usual = aws.run(), aws.run()
    host_ends_slowly(cluster, slow, 3600)
    aws.client("ec2").terminate_instances(InstanceIds=[slow, usual], SkipOsShutdown=True)
    eventually(lambda: aws.state(usual) == "terminated")
    eventually(lambda: slow not in aws.machines.running())
    never(lambda: aws.state(slow) != "shutting-down")


def test_a_slow_end_is_over_after_its_time(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    host_ends_slowly(cluster, machine, 1)
    began = time.monotonic()
    aws.client("ec2").terminate_instances(InstanceIds=[machine])
    eventually(lambda: aws.state(machine) == "terminated")
    assert time.monotonic() - began >= 1


def test_only_running_machines_can_be_broken(aws: Aws, cluster: Cluster) -> None:
    machine = aws.run()
    aws.client("ec2").terminate_instances(InstanceIds=[machine])
    eventually(lambda: aws.state(machine) == "terminated")
    for name in (machine, "i-0123456789abcdef0", "nonsense"):
        with pytest.raises(WorldError, match="EC2 refuses"):
            host_dies(cluster, name)


class TestWithTimeToLook:
    @pytest.fixture
    def delays(self) -> Delays:
        return dataclasses.replace(QUICK, status_check_s=0.5)

    def test_one_failed_check_alone_is_not_reported(self, aws: Aws, cluster: Cluster) -> None:
        machine = aws.run()
        before = aws.machines.status_checks
        host_dies(cluster, machine)
        eventually(lambda: checks(aws, machine)["SystemStatus"] == "impaired")
        assert aws.machines.status_checks >= before + 2
