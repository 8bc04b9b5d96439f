"""The drill of the run-book "Go back after a bad change", with a volume that has moved since."""

from __future__ import annotations

import time
from datetime import UTC, datetime

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.quorum_outage import Outage, outage, pod_processes, regrow
from lab.drills.helpers.restore_setup import await_frequent_snapshot, await_regular_snapshot
from lab.drills.helpers.volume_setup import VOLUME, Ledger, ledger, storage_driver, writer_of
from lab.drills.workers.volume import judge_one_writer
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept, judge_reported_loss


def go_back(drill: DrillContext) -> DrillResult:
    cluster = drill.cluster
    await_regular_snapshot(cluster)
    with storage_driver(cluster), ledger(cluster) as volume, outage(drill) as lost:
        cluster.kubectl("create", "configmap", "precious")
        lost.await_writes()
        good = await_frequent_snapshot(cluster)
        written = [
            one for one in lost.planes.writer.confirmed() if _wall_s(one.ended_s) < good["at_s"]
        ]
        at = ("--at", f"{datetime.now(UTC):%F %T}")
        cluster.kubectl("delete", "configmap", "precious")
        _move(cluster, volume)
        unmoved = sorted(set(lost.processes_before) & set(pod_processes(cluster)))
        await_frequent_snapshot(cluster)
        # Only for the reader. Its exit code is 1 with a single control plane.
        regrow(drill, "etcd")
        lost.findings += (
            regrow(drill, "snapshots"),
            regrow(drill, "restore", *at, "--dry-run"),
        )
        if not all(finding.kept for finding in lost.findings):
            return DrillResult("", tuple(lost.findings))
        lost.findings.append(
            regrow(drill, "pause", "--for", "4h", "--reason", "going back", "--yes")
        )
        lost.fail(cluster.world.control_planes(), lost.planes.kill)
        lost.expect("the restore succeeds", lambda: regrow(drill, "restore", *at, "--yes").kept)
        lost.findings.append(regrow(drill, "resume", "--yes"))
        _fetch_back(lost, volume)
        # The volume's pod has moved on purpose.
        lost.processes_before = unmoved
        if lost.await_recovery():
            found = cluster.kubectl(
                "get", "configmap", "precious", "--ignore-not-found", "-o", "name"
            )
            cluster.kubectl("delete", "configmap", "precious", "--ignore-not-found")
            lost.findings += (
                Finding("the deleted object is back", bool(found), found.strip()),
                judge_kept("every write before the snapshot's time exists", written, lost.found),
                judge_reported_loss(lost.written_before, lost.found, good["revision"]),
                judge_one_writer(volume.lines()),
            )
        return lost.result()


def _wall_s(monotonic_s: float) -> float:
    return time.time() - (time.monotonic() - monotonic_s)


def _move(cluster: Cluster, volume: Ledger) -> None:
    writer, machine = writer_of(cluster)
    cluster.kubectl("cordon", machine)
    cluster.kubectl("delete", "pod", VOLUME)
    wait_for("the volume's move", lambda: volume.lines()[-1].writer != writer, every_s=1.0)
    cluster.kubectl("uncordon", machine)


def _fetch_back(lost: Outage, volume: Ledger) -> None:
    """The restored data has the pod on its old machine, but the new one still has the volume."""
    cluster, holder = lost.drill.cluster, volume.attached_to() or ""
    wait_for("the API", lambda: bool(lost.written_after))
    writer, machine = writer_of(cluster)
    mounts = f"grep -c {VOLUME} /proc/1/mounts || true"
    lost.expect(
        "the other machine unmounts the volume",
        lambda: not int(cluster.world.shell(holder, mounts)),
    )
    stays = holder != machine and volume.lines()[-1].writer != writer
    lost.findings.append(Finding("the moved volume is not taken from its machine", stays, holder))
    # `aws ec2 detach-volume` does this.
    (volume.directory / "attached-to").unlink()
    cluster.kubectl("delete", "volumeattachment", "--all", "--wait=false")
    lost.expect("the pod writes again", lambda: volume.lines()[-1].writer == writer)
