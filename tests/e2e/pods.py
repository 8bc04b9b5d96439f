"""Create pods that exist only in the API server.

Their Node has no instance and no kubelet, so only the API server ends them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from kubernetes import client

from functions.clients.kubernetes import KubernetesClient
from functions.clients.parameters import read_credentials
from lab.cluster import wait_for
from tests.e2e.scene import Scene

NAME = "e2e-leaving"
NAMESPACE = "e2e-evictions"


@contextmanager
def node_of_no_machine(core: Any) -> Iterator[Any]:
    """Create a Node without an instance, and a namespace for the pods."""
    core.create_node({"metadata": {"name": NAME}})
    with namespace_of_pods(core):
        try:
            yield core
        finally:
            core.delete_collection_namespaced_pod(NAMESPACE, grace_period_seconds=0)
            core.delete_node(NAME)


@contextmanager
def namespace_of_pods(core: Any) -> Iterator[None]:
    with_namespace(core, NAMESPACE)
    try:
        yield
    finally:
        core.delete_namespace(NAMESPACE)
        wait_for("the end of the test's namespace", lambda: NAMESPACE not in namespaces(core))


def edge_of(scene: Scene) -> KubernetesClient:
    """Return a Kubernetes client with the credentials published for `remediate`."""
    parameter = f"/regrow/{scene.cluster.name}/kubeconfig/remediate"
    return KubernetesClient(lambda: read_credentials(scene.client("ssm"), parameter))


def namespaces(core: Any) -> set[str]:
    return {namespace.metadata.name for namespace in core.list_namespace().items}


def with_namespace(core: Any, name: str) -> None:
    core.create_namespace({"metadata": {"name": name}})
    wait_for(
        "the namespace's default account, without which no pod is let in",
        lambda: bool(core.list_namespaced_service_account(name).items),
    )


def run(core: Any, name: str, *, phase: str = "Running", **how: Any) -> None:
    """Create a pod, and set its status to Ready and to the given phase."""
    core.create_namespaced_pod(NAMESPACE, pod_json(name, **how))
    ready = {"phase": phase, "conditions": [{"type": "Ready", "status": "True"}]}
    core.patch_namespaced_pod_status(name, NAMESPACE, {"status": ready})


def pod_json(
    name: str,
    *,
    app: str = "any",
    grace_period_s: int = 0,
    annotations: dict[str, str] | None = None,
    owners: Sequence[dict[str, Any]] = (),
    **spec: Any,
) -> dict[str, Any]:
    metadata = {
        "name": name,
        "labels": {"app": app},
        "annotations": annotations or {},
        "ownerReferences": [*owners],
    }
    return {
        "metadata": metadata,
        "spec": {
            "nodeName": NAME,
            "terminationGracePeriodSeconds": grace_period_s,
            "containers": [{"name": "one", "image": "registry.k8s.io/pause:3.10.2"}],
            "automountServiceAccountToken": False,
            # Tolerate every taint, so that only the test ends the pod.
            "tolerations": [{"operator": "Exists"}],
            **spec,
        },
    }


def budget(core: Any, name: str, app: str, *, min_available: int) -> None:
    """Create a PodDisruptionBudget, and wait until its controller has counted all pods of `app`.

    The controller may notice late that the pods are running.
    """
    policy = client.PolicyV1Api(core.api_client)
    spec = {"minAvailable": min_available, "selector": {"matchLabels": {"app": app}}}
    policy.create_namespaced_pod_disruption_budget(
        NAMESPACE, {"metadata": {"name": name}, "spec": spec}
    )
    pods = len(core.list_namespaced_pod(NAMESPACE, label_selector=f"app={app}").items)

    def counted() -> bool:
        return bool(
            policy.read_namespaced_pod_disruption_budget(name, NAMESPACE).status.current_healthy
            == pods
        )

    wait_for(f"a budget that counts {pods} pods", counted)
