"""The drill `own-quorum-lost`: two of three control planes die that join by their own script."""

from __future__ import annotations

import time
from uuid import uuid4

from lab import plain_group
from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.existing_clusters.own_cluster import OwnCluster, play_scenes, snapshots, uninstall
from lab.drills.helpers.api_writer import writing
from lab.drills.helpers.scratch_etcd import read_from_snapshot
from regrow.checks.findings import Finding

_LEFT_ALONE_S = 45.0
"""Where Regrow restores by itself, it records that within this time of noticing the loss."""
_WHOLE_WITHIN_S = 420.0


def lose_the_quorum(drill: ExistingDrill) -> None:
    play_scenes(drill, _scenes)


def _scenes(cluster: OwnCluster) -> None:
    drill = cluster.drill
    mark = str(uuid4())
    drill.cluster.kubectl("create", "configmap", "mark", f"--from-literal=mark={mark}")
    drill.regrow("install", "--yes")
    _interrupt(cluster, "save", "protect")
    _restore_in_scratch_etcd(cluster, mark)
    _interrupt(cluster, "heal", "heal", plain_group.GROUP)
    cluster.await_whole()
    with cluster.without_denials():
        _lose_two(cluster)
    uninstall(cluster)


def _interrupt(cluster: OwnCluster, stage: str, *command: str) -> None:
    kills = cluster.drill.kill_at_each_step(*command, "--yes")
    plan = cluster.drill.regrow(*command, "--dry-run")
    is_done = "There is nothing to change." in plan
    promise = f"`regrow {command[0]}` finishes its work after a kill at each step"
    cluster.judge(Finding(promise, kills > 0 and is_done, f"{kills} kills" if is_done else plan))
    cluster.expect_stage(stage, f"after `regrow {command[0]}`")


def _restore_in_scratch_etcd(cluster: OwnCluster, mark: str) -> None:
    drill = cluster.drill
    cluster.wait("the bucket has a snapshot", lambda: bool(snapshots(drill)))
    key = snapshots(drill)[-1]
    file = drill.cluster.world.place.directory / "snapshot.db"
    stored = drill.cluster.client("s3").get_object(Bucket=drill.cluster.snapshot_bucket(), Key=key)
    file.write_bytes(stored["Body"].read())
    value = read_from_snapshot(file, "/registry/configmaps/default/mark", drill.cluster.environment)
    promise = "a scratch etcd restores that snapshot, with a ConfigMap of the cluster"
    cluster.judge(Finding(promise, mark.encode() in value, key))


def _lose_two(cluster: OwnCluster) -> None:
    drill, etcd = cluster.drill, cluster.etcd
    survivor, before = cluster.follower(), cluster.state()
    with writing(drill.cluster, keeps_each=True) as writer:
        cluster.wait("ten writes are confirmed", lambda: len(writer.confirmed()) >= 10)
        kill(drill.cluster, [machine for machine in cluster.machines() if machine != survivor])
        drill.timeline.note(f"all but {survivor} are terminated", milestone="terminated")
        cluster.await_lost_quorum()
        written, applied = writer.confirmed(), etcd.applied_revision(survivor)
        time.sleep(_LEFT_ALONE_S)
        members = {member.id for member in etcd.members_on_disk(survivor)}
        restore = cluster.ask("restore", "--dry-run")["restore"]
        later = len(writer.confirmed()) - len(written)
        cluster.judge(
            Finding(
                "Regrow changes nothing by itself",
                members == before.ids and restore is None and not later,
                f"{len(members)} members, {later} writes, restore: {restore}",
            )
        )
        drill.timeline.note(drill.regrow("restore", "--yes"))
        cluster.wait("the cluster takes writes", lambda: len(writer.confirmed()) > len(written))
        drill.timeline.note("etcd is back", milestone="writes")
        cluster.wait("both replacements have joined", cluster.is_whole, within_s=_WHOLE_WITHIN_S)
    cluster.judge_restored_writes(writer, before=len(written), applied=applied)
    cluster.await_whole()
