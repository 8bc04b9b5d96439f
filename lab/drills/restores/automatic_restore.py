"""Drills in which Regrow brings back a lost etcd quorum, one for each remedy.

They keep Regrow's default waits. The time limits count from the end of these waits.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import control_planes
from lab.drills.helpers.host_faults import host_dies
from lab.drills.helpers.quorum_outage import Outage, outage, regrow
from lab.drills.helpers.restore_setup import (
    await_regular_snapshot,
    resize_control_planes,
)
from lab.drills.helpers.stolen_token import run_in
from lab.drills.helpers.volume_setup import Ledger, ledger, storage_driver
from lab.drills.workers.volume import judge_one_writer, silence_s
from lab.paths import WorldError
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept, judge_reported_loss

WRITES_WITHIN_S = 60.0
WRITES_FROM_SNAPSHOT_WITHIN_S = 120.0
_LONGEST_PAUSE_S = 10.0
HOST_FAILED_FOR = timedelta(minutes=5)
"""Regrow moves an instance only after its system status check has failed for this long."""


def let_hosts_return(drill: DrillContext) -> DrillResult:
    """Let the hosts of a majority die. Then shrink the group to one machine, and do it again.

    The second time, the command spares the wait.
    """
    return _in_turn(drill, lose_hosts, "single", _lose_the_only_host)


def restore_from_the_first(drill: DrillContext) -> DrillResult:
    """Leave only the oldest control plane, twice.

    Regrow restores by itself only once in 24 hours, so the second time needs the command.
    """
    return _in_turn(drill, lose_all_but_one, "rebooted", partial(lose_all_but_one, reboots=True))


def lose_hosts(drill: DrillContext, *, by_command: bool = False) -> DrillResult:
    cluster = drill.cluster

    def let_die(machines: Sequence[str]) -> None:
        for machine in machines:
            host_dies(cluster, machine)
            drill.timeline.note(f"the host of {machine} has died")

    with outage(drill) as lost:
        planes = lost.planes
        victims = [*planes.leaders(), *planes.followers()][: planes.wanted // 2 + 1]
        lost.fail(victims, let_die)
        wait_for("a failed status check", lambda: bool(_impaired_since(cluster, victims)))
        waited_until = min(_impaired_since(cluster, victims)) + HOST_FAILED_FOR
        if by_command:
            lost.findings.append(regrow(drill, "restore", "--yes"))
        if not lost.await_recovery():
            return lost.result()
        lost.findings += (
            judge_kept("no confirmed write is lost", lost.written_before, lost.found),
            lost.judge_cluster_id(changes=False),
        )
        return lost.result(lost.may_begin_at() if by_command else waited_until, WRITES_WITHIN_S)


def lose_all_but_one(drill: DrillContext, *, reboots: bool = False) -> DrillResult:
    """The survivor is the first control plane, to which a restore could give its old cluster id."""
    with outage(drill) as lost:
        survivor, *victims = drill.cluster.world.control_planes()
        lost.fail(victims, lost.planes.kill)
        applied = lost.planes.etcd.applied_revision(survivor)
        if reboots:
            _reboot(drill, survivor)
            lost.expect(
                "Regrow refused a second automatic restore",
                lambda: bool(drill.alerts.heard("begins no other")),
            )
            lost.findings.append(regrow(drill, "restore", "--yes"))
        if not lost.await_recovery():
            return lost.result()
        return judge_survivor(lost, applied)


def judge_survivor(lost: Outage, applied: int) -> DrillResult:
    """`applied` is the revision of the survivor's etcd after it had lost its quorum."""
    writes = [write for write in lost.written_before if write.revision <= applied]
    lost.findings += (
        judge_kept("every write that the survivor had applied exists", writes, lost.found),
        lost.judge_cluster_id(changes=True),
    )
    _expect_report(lost)
    return lost.result(lost.may_begin_at(), WRITES_WITHIN_S)


def lose_all(drill: DrillContext) -> DrillResult:
    """Terminate all control planes, some writes after a regular snapshot."""
    cluster = drill.cluster
    with storage_driver(cluster), ledger(cluster) as volume, outage(drill) as lost:
        attached_ns = (volume.directory / "attached-to").lstat().st_ctime_ns
        lost.await_writes()
        await_regular_snapshot(cluster)
        lost.fail(cluster.world.control_planes(), lost.planes.kill)
        if not lost.await_recovery():
            return lost.result()
        revision = lost.restore["source"]["revision"]
        lost.findings += (
            judge_reported_loss(lost.written_before, lost.found, revision),
            *_judge_untouched(volume, attached_ns),
            lost.judge_cluster_id(changes=True),
        )
        _expect_report(lost)
        return lost.result(lost.may_begin_at(), WRITES_FROM_SNAPSHOT_WITHIN_S)


def _judge_untouched(volume: Ledger, attached_ns: int) -> tuple[Finding, ...]:
    lines, link = volume.lines(), volume.directory / "attached-to"
    pause_s = max(silence_s(lines) or 0, time.time() - lines[-1].at_ns / 1e9)
    kept_writing = pause_s < _LONGEST_PAUSE_S and len({line.writer for line in lines}) == 1
    is_same = link.is_symlink() and link.lstat().st_ctime_ns == attached_ns
    return (
        judge_one_writer(lines),
        Finding(
            "the StatefulSet's pod kept writing", kept_writing, f"longest pause {pause_s:.1f} s"
        ),
        Finding("its volume was attached once", is_same, volume.attached_to() or "nowhere"),
    )


def _in_turn(
    drill: DrillContext,
    first: Callable[[DrillContext], DrillResult],
    name: str,
    second: Callable[[DrillContext], DrillResult],
) -> DrillResult:
    """Play two outages. The findings and figures of the second one begin with `name`."""
    one = first(drill)
    if not one.has_api:
        return one
    two = second(drill)
    findings = [replace(finding, promise=f"{name}: {finding.promise}") for finding in two.findings]
    figures = {f"{name}_{figure}": value for figure, value in two.figures.items()}
    return DrillResult(
        one.machine, (*one.findings, *findings), one.figures | figures, has_api=two.has_api
    )


def _lose_the_only_host(drill: DrillContext) -> DrillResult:
    with control_planes(drill) as planes:
        before = planes.wanted
        _resize(drill, replace(planes, wanted=1).judge_whole, 1)
    alone = lose_hosts(drill, by_command=True)
    if alone.has_api:
        with control_planes(drill) as planes:
            _resize(drill, replace(planes, wanted=before).judge_whole, before)
    return alone


def _resize(drill: DrillContext, judge: Callable[[], tuple[Finding, ...]], count: int) -> None:
    drill.timeline.note(f"the group of control planes gets the size {count}")
    resize_control_planes(drill.cluster, count)
    findings = drill.until(judge, within_s=2 * drill.healed_within_s, every_s=2.0)
    if broken := [f"{one.promise}: {one.seen}" for one in findings if not one.kept]:
        raise WorldError(f"The control planes did not become {count}: {'; '.join(broken)}.")


def _impaired_since(cluster: Cluster, machines: Sequence[str]) -> list[datetime]:
    answer = cluster.client("ec2").describe_instance_status(InstanceIds=list(machines))
    return [
        detail["ImpairedSince"]
        for status in answer["InstanceStatuses"]
        for detail in status["SystemStatus"]["Details"]
        if "ImpairedSince" in detail
    ]


def _reboot(drill: DrillContext, machine: str) -> None:
    """Return when its etcd runs again. Without a quorum, that etcd then serves no client."""
    cluster = drill.cluster
    read_boot_id = "cat /proc/sys/kernel/random/boot_id"
    before = run_in(cluster, machine, "sh", "-c", read_boot_id)
    cluster.client("ec2").reboot_instances(InstanceIds=[machine])

    def runs_etcd_again() -> bool:
        script = f"grep -qsx etcd /proc/[0-9]*/comm && {read_boot_id}"
        # The script fails while the machine is off, or has no etcd.
        with suppress(WorldError):
            return run_in(cluster, machine, "sh", "-c", script) != before
        return False

    wait_for(f"the reboot of {machine}", runs_etcd_again, every_s=1.0)
    drill.timeline.note(f"{machine} has rebooted")


def _expect_report(lost: Outage) -> None:
    revision = f"revision {lost.restore['source']['revision']}"
    lost.expect(
        "the operator got a report with the restored revision",
        lambda: bool(lost.drill.alerts.heard(revision, name="restore-finished")),
    )
