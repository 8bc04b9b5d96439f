"""What drills share that change a cluster's file, as its operator does."""

from __future__ import annotations

import json
import os
from typing import Any

from lab import cluster as local_cluster
from lab.cluster import Cluster, description_file, wait_for
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers.quorum_outage import stored_restore
from lab.drills.helpers.restore_setup import AS_INIT, await_regular_snapshot
from lab.progress import Progress
from lab.versions import PAUSE_IMAGE, UPGRADED_FROM, VARIABLE, chosen
from regrow.checks.findings import Finding


def choose_kubernetes_with_pod_roles() -> None:
    os.environ[VARIABLE] = max(chosen().minor, UPGRADED_FROM.minor)


def empty(name: str, *, delays: str, progress: Progress) -> Cluster:
    return local_cluster.enter(local_cluster.empty_world(name, delays=delays, progress=progress))


def create(drill: ExistingDrill, *lines: str, control_planes: int = 1) -> None:
    """The cluster has one worker and the settings of `regrow init`, but renews without a wait."""
    cluster, progress = drill.cluster, Progress()
    usual = local_cluster.describe(
        cluster, workers=1, worker_groups=1, control_planes=control_planes
    )
    text = "\n".join([*AS_INIT, "settings.REGROW_RENEW_SETTLE_S = 0", *lines, usual])
    local_cluster.create(cluster, text, progress)
    local_cluster.wait_until_ready(cluster, machines=control_planes + 1, progress=progress)
    drill.timeline.note("the cluster is created", milestone="created")


def change(drill: ExistingDrill, old: str, new: str) -> str:
    """Replace a text in the file, and return the output of `regrow create`."""
    file = description_file(drill.cluster)
    file.write_text(file.read_text().replace(old, new))
    return drill.regrow("create", *local_cluster.create_arguments(drill.cluster))


def check_refuses(drill: ExistingDrill, old: str, new: str, words: str) -> None:
    file = description_file(drill.cluster)
    draft = file.with_name("draft.toml")
    draft.write_text(file.read_text().replace(old, new))
    said = drill.regrow("check", str(draft), may_fail=True).strip()
    drill.findings.append(Finding(f"`regrow check` refuses {new!r}", words in said, said))


def lose_all_control_planes(drill: ExistingDrill) -> str:
    """Return the machine on which Regrow has restored the snapshot."""
    cluster = drill.cluster
    await_regular_snapshot(cluster)
    victims = cluster.world.control_planes()
    cluster.client("ec2").terminate_instances(InstanceIds=victims, SkipOsShutdown=True)
    drill.timeline.note("all control planes are terminated")

    def is_restored() -> bool:
        stages = [step["stage"] for step in stored_restore(cluster).get("steps", ())]
        return stages[-1:] == ["done"] and bool(cluster.kubectl("get", "nodes", check=False))

    wait_for("the restore", is_restored, within_s=600, every_s=2)
    return str(stored_restore(cluster)["source"]["machine"])


def run_pod(cluster: Cluster, name: str, image: str = PAUSE_IMAGE, **spec: Any) -> None:
    cluster.kubectl("run", name, f"--image={image}", f"--overrides={json.dumps({'spec': spec})}")


def read(cluster: Cluster, *what: str) -> Any:
    return json.loads(cluster.kubectl("get", *what, "-o", "json"))


def runs(cluster: Cluster, pod: str) -> bool:
    return bool(read(cluster, "pod", pod)["status"]["phase"] == "Running")
