"""Kubernetes: set the condition Ready of pods, and find Ready pods of the same workload."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from itertools import compress, islice
from threading import Event
from typing import Any

from functions.clients.kubernetes_api import PARALLEL, KubernetesApi, NotFoundError
from functions.clients.workloads import controller_of
from functions.domain.pod_marks import MARK_REASON
from functions.domain.resources import Pod
from functions.errors import ConflictError, RetryableError

# ReplicaSets, DaemonSets and StatefulSets give all pods of a revision one of these labels.
_REVISION_LABELS = ("pod-template-hash", "rollouts-pod-template-hash", "controller-revision-hash")
_MOST_SEARCHED = 300


def condition(raw: dict[str, Any], kind: str) -> dict[str, Any]:
    conditions = raw.get("status", {}).get("conditions", [])
    return next((one for one in conditions if one["type"] == kind), {})


def containers_ready(raw: dict[str, Any]) -> bool:
    """Return whether the kubelet itself would call the pod Ready."""
    gates = [gate["conditionType"] for gate in raw.get("spec", {}).get("readinessGates", [])]
    return all(condition(raw, kind).get("status") == "True" for kind in ("ContainersReady", *gates))


def set_ready(api: KubernetesApi, pods: Iterable[Pod], *, ready: bool, at: datetime) -> None:
    wanted = {
        "type": "Ready",
        "status": str(ready),
        "reason": None if ready else MARK_REASON,
        "message": None if ready else "The host does not answer Regrow's probes.",
        "lastTransitionTime": f"{at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}",
    }

    def patch(pod: Pod) -> None:
        body = {
            "metadata": {"resourceVersion": pod.resource_version},
            "status": {"conditions": [wanted]},
        }
        # The pod is gone, or somebody has reported on it since it was read.
        with suppress(NotFoundError, ConflictError):
            method = "patch_namespaced_pod_status"
            api.ask("patch the status of a Pod", "CoreV1Api", method, pod.name, pod.namespace, body)

    _for_each(patch, pods)


def ready_elsewhere(api: KubernetesApi, pods: Collection[Pod], silent: Set[str]) -> frozenset[str]:
    by_owner = {pod.owner: pod for pod in pods if pod.owner}
    answers = _for_each(partial(_has_ready_sibling, api, silent), by_owner.values())
    return frozenset(compress(by_owner, answers))


def _for_each(call: Callable[[Pod], object], pods: Iterable[Pod]) -> list[object]:
    """Make the calls in parallel. None begins after a failure, so that timeouts do not add up."""
    failed = Event()

    def unless_failed(pod: Pod) -> object:
        try:
            return None if failed.is_set() else call(pod)
        except RetryableError:
            failed.set()
            raise

    with ThreadPoolExecutor(max_workers=PARALLEL) as pool:
        return list(pool.map(unless_failed, pods))


def _has_ready_sibling(api: KubernetesApi, silent: Set[str], pod: Pod) -> bool:
    selector = ",".join(f"{key}={pod.labels[key]}" for key in _REVISION_LABELS if key in pod.labels)
    others = api.list(
        "list Pods",
        "CoreV1Api",
        "list_namespaced_pod",
        most_a_page=5 if selector else 50,
        namespace=pod.namespace,
        label_selector=selector,
    )
    return any(
        controller_of(other).get("uid") == pod.owner
        and other["spec"].get("nodeName") not in silent
        and condition(other, "Ready").get("status") == "True"
        and "deletionTimestamp" not in other["metadata"]
        for other in islice(others, _MOST_SEARCHED)
    )
