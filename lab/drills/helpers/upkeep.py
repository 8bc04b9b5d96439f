"""What the drills of certificates and of a full etcd share."""

from __future__ import annotations

import json

from lab.cluster import Cluster
from lab.drills.context import DrillContext
from regrow.checks.findings import Finding


def forget_dates(cluster: Cluster) -> None:
    """Delete Regrow's record, because it would ask the machines again only after an hour."""
    key = {"pk": {"S": "control-plane"}, "sk": {"S": "upkeep"}}
    cluster.client("dynamodb").delete_item(TableName=f"regrow-{cluster.name}", Key=key)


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
