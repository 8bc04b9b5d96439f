"""The drill `own-stale-survivor`: the only survivor's data is older than the snapshot."""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime, timedelta
from functools import partial

from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.existing_clusters.own_cluster import OwnCluster
from lab.drills.helpers.api_writer import writing
from lab.drills.helpers.restore_setup import (
    age_snapshot,
    request_control_plane_pass,
    stored_snapshot,
)
from lab.drills.helpers.stolen_token import run_in
from lab.drills.helpers.target_groups import Targets
from lab.plain_group import GROUP
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept

_BEHIND_S = 45.0
_FIND_ETCD = "grep -lsx etcd /proc/[0-9]*/comm | cut -d/ -f3"


def restore_beside_a_newer_snapshot(cluster: OwnCluster) -> None:
    drill, aws = cluster.drill, cluster.drill.cluster
    drill.regrow("install", "--yes")
    drill.regrow("protect", "--yes")
    cluster.wait("Regrow has a snapshot", lambda: bool(stored_snapshot(aws)))
    survivor = cluster.follower()
    shell = partial(run_in, aws, survivor, "sh", "-ec")
    shell(f"systemctl stop kubelet; kill -9 $({_FIND_ETCD})")
    stopped_at = datetime.now(UTC)
    drill.timeline.note(f"etcd is stopped on {survivor}")
    targets = Targets(aws.client("elbv2"), aws.group(GROUP)["TargetGroupARNs"][0])
    cluster.wait("it gets no requests", lambda: targets.states()[survivor] == "unhealthy")
    with cluster.without_denials(), writing(aws, keeps_each=True) as writer:
        time.sleep(_BEHIND_S)
        saved = writer.confirmed()
        _take_snapshot(cluster, saved[-1].revision)
        # Replacements would only make the drill longer.
        aws.client("autoscaling").suspend_processes(
            AutoScalingGroupName=GROUP, ScalingProcesses=["Launch"]
        )
        kill(aws, [machine for machine in cluster.machines() if machine != survivor])
        drill.timeline.note(f"all but {survivor} are terminated", milestone="terminated")
        cluster.wait("they are gone", lambda: cluster.machines() == [survivor])
        # etcd writes to its files when it starts, so their time says nothing about the data.
        shell("systemctl start kubelet")
        cluster.wait("its etcd runs again", lambda: bool(shell(_FIND_ETCD)))
        cluster.wait("Regrow has a remedy", lambda: cluster.ask("restore", "--dry-run")["remedy"])
        _expect_both_ages(cluster, survivor, stopped_at)
        count = len(writer.confirmed())
        drill.timeline.note(drill.regrow("restore", "--yes"))
        cluster.wait("the cluster takes writes", lambda: len(writer.confirmed()) > count)
    cluster.judge(judge_kept("the writes that only the snapshot had exist", saved, writer.found()))


def _take_snapshot(cluster: OwnCluster, revision: int) -> None:
    aws = cluster.drill.cluster
    age_snapshot(aws, timedelta(minutes=61))
    request_control_plane_pass(aws)
    cluster.wait(
        "Regrow has a newer snapshot",
        lambda: int(stored_snapshot(aws)["revision"]["N"]) >= revision,
    )


def _expect_both_ages(cluster: OwnCluster, survivor: str, stopped_at: datetime) -> None:
    """Without a terminal, the command ends where it would ask."""
    shown = cluster.drill.regrow("restore", may_fail=True)
    cluster.drill.timeline.note(shown)
    ages = re.findall(rf"(?m)^\s*(?:{survivor}|Last verified).* (\S+ \S+) UTC, .+ ago$", shown)
    times = [datetime.fromisoformat(age).replace(tzinfo=UTC) for age in ages]
    promise = "before it asks, `regrow restore` shows the ages of the survivor and the snapshot"
    are_true = len(times) == 2 and times[0] <= stopped_at < times[1]
    cluster.judge(Finding(promise, are_true, f"{ages}; etcd stopped at {stopped_at:%T}"))
