"""CoreDNS gets a budget and a second machine, by the real kubectl and API server."""

from __future__ import annotations

import subprocess
from itertools import count

import pytest
from kubernetes import client

from infra.node.joining.init_cluster import MANIFESTS
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.dns import BUDGET, CoreDns

pytestmark = pytest.mark.before_release
SYSTEM, LABELS = "kube-system", {"k8s-app": "kube-dns"}
POD = {"containers": [{"name": "coredns", "image": "coredns"}]}


def test_one_pod_moves_once_another_node_accepts_it_and_one_budget_covers_them(new_plane):
    # This also writes admin.conf.
    new_plane.apply(MANIFESTS)
    core, policy = client.CoreV1Api(new_plane.admin), client.PolicyV1Api(new_plane.admin)
    numbers, scheduled = count(), ["first", "second"]

    def start_pod(node: str) -> None:
        name = f"coredns-{next(numbers)}"
        pod = {"metadata": {"name": name, "labels": LABELS}, "spec": POD | {"nodeName": node}}
        core.create_namespaced_pod(SYSTEM, pod)
        ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
        core.patch_namespaced_pod_status(name, SYSTEM, ready)

    def run(script: str) -> str:
        output = subprocess.check_output(["sh", "-c", script], text=True)
        if " delete pod " in script:
            start_pod(scheduled.pop(0))
        return output

    def protect() -> tuple[list[str], list[str]]:
        kubeconfig = f"--kubeconfig={new_plane.authority.folder}/admin.conf"
        CoreDns(run, print, [f"{new_plane.programs}/kubectl", kubeconfig], within_s=0).protect()
        pods = core.list_namespaced_pod(SYSTEM).items
        budgets = policy.list_namespaced_pod_disruption_budget(SYSTEM).items
        nodes = [pod.spec.node_name for pod in pods if not pod.metadata.deletion_timestamp]
        return nodes, [budget.metadata.name for budget in budgets]

    assert protect() == ([], [])
    selector = {"selector": {"matchLabels": LABELS}}
    spec = {"replicas": 2, "template": {"metadata": {"labels": LABELS}, "spec": POD}, **selector}
    deployment = {"metadata": {"name": "coredns"}, "spec": spec}
    client.AppsV1Api(new_plane.admin).create_namespaced_deployment(SYSTEM, deployment)
    core.create_namespaced_service_account(SYSTEM, {"metadata": {"name": "default"}})
    for node, key in (("first", "node-role.kubernetes.io/control-plane"), ("second", "gpu")):
        core.create_node({"metadata": {"name": node}})
        core.patch_node(node, {"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}})
    start_pod("first")
    assert protect() == (["first"], [BUDGET])

    core.patch_node("second", {"spec": {"taints": []}})
    with pytest.raises(DeploymentError, match="waiting for 2 Ready pods"):
        protect()
    start_pod("first")
    with pytest.raises(DeploymentError, match="same Node again"):
        protect()
    assert protect() == (["first", "second"], [BUDGET])

    own = {"metadata": {"name": "own"}, "spec": {"minAvailable": 1, **selector}}
    policy.create_namespaced_pod_disruption_budget(SYSTEM, own)
    assert protect() == (["first", "second"], ["own"])
