"""What the drills of certificates and of a full etcd share."""

from __future__ import annotations

import json
import subprocess

from lab.cluster import Cluster
from lab.drills.context import DrillContext
from lab.drills.findings import Finding
from lab.paths import WorldError


def shell(cluster: Cluster, machine: str, script: str) -> str:
    command = cluster.world.machine_command(machine, ["sh", "-ec", script])
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode:
        raise WorldError(f"A command has failed in {machine}: {done.stderr.strip()}")
    return done.stdout


def members_of(cluster: Cluster) -> set[str]:
    return {one["InstanceId"] for group in cluster.groups() for one in group["Instances"]}


def judge_untouched(cluster: Cluster, before: set[str]) -> Finding:
    changed = sorted(before ^ members_of(cluster))
    return Finding("no machine was replaced", not changed, ", ".join(changed) or "none")


def judge_new_deployment(drill: DrillContext, name: str) -> Finding:
    """Writes alone would not show a scheduler or a controller manager that the API refuses."""

    def kubectl(*words: str) -> str:
        return drill.cluster.kubectl(*words, "--namespace=kube-public", check=False)

    def runs() -> bool:
        found = kubectl("get", "deployment", name, "--output=json")
        if not found:
            kubectl("create", "deployment", name, "--image=registry.k8s.io/pause:3.10.2")
        return bool(found and json.loads(found)["status"].get("readyReplicas"))

    finding = drill.expect(f"a new Deployment runs ({name})", runs, within_s=420)
    kubectl("delete", "deployment", name)
    return finding
