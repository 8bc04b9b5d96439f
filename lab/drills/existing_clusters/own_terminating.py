"""The drill `own-terminating`: etcd is restored on a machine that its group terminates."""

from __future__ import annotations

from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.existing_clusters.own_cluster import OwnCluster
from lab.drills.helpers.api_writer import writing
from regrow.checks.findings import Finding


def restore_on_a_terminating_survivor(cluster: OwnCluster) -> None:
    """Follow the run-book's section "The restored machine is terminating"."""
    drill = cluster.drill
    cluster.heal()
    alerts, survivor = cluster.subscribe(), cluster.follower()
    with cluster.without_denials(), writing(drill.cluster, keeps_each=True) as writer:
        cluster.wait("ten writes are confirmed", lambda: len(writer.confirmed()) >= 10)
        kill(drill.cluster, [machine for machine in cluster.machines() if machine != survivor])
        cluster.terminate_by_group(survivor)
        cluster.await_lost_quorum()
        written, applied = writer.confirmed(), cluster.etcd.applied_revision(survivor)
        drill.timeline.note(drill.regrow("restore", "--yes"))
        cluster.wait("the report arrives", lambda: bool(alerts.heard(name="restore-finished")))
        (report,) = alerts.heard(name="restore-finished")
        promise = "the report says that the restored machine is terminating"
        cluster.judge(Finding(promise, report.says(f"terminates {survivor}"), report.subject))
        cluster.wait("the cluster takes writes", lambda: len(writer.confirmed()) > len(written))
        cluster.wait(
            "three new control planes vote, and the survivor has left",
            lambda: survivor not in cluster.machines() and cluster.is_whole(),
            within_s=600,
        )
    cluster.judge_restored_writes(writer, before=len(written), applied=applied)
    cluster.await_whole(after_alert=True)
