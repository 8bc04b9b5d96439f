"""Kubernetes: what a pod belongs to, where it and its volumes may run, and its PDBs."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from functions.clients.evictions import budgets_of, list_budgets, selects
from functions.clients.kubernetes_api import ApiError, KubernetesApi
from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import NodeSelector, Requirement
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Pod, Toleration
from functions.domain.objects.workload import controlled_by
from functions.errors import ConfigurationError

FINISHED_PHASES = frozenset({"Succeeded", "Failed"})
# The CSI drivers and the in-tree sources of EBS, EFS, FSx and NFS.
_REMOTE_DRIVERS = frozenset({
    "ebs.csi.aws.com", "ebs.csi.eks.amazonaws.com", "efs.csi.aws.com", "fsx.csi.aws.com",
    "fsx.openzfs.csi.aws.com", "nfs.csi.k8s.io",
})  # fmt: skip
_REMOTE_SOURCES = frozenset({"awsElasticBlockStore", "nfs"})
# Nearly all pods have the same two tolerations.
_shared_toleration = lru_cache(maxsize=256)(Toleration)


def pods_in(api: KubernetesApi, namespace: str) -> Iterator[dict[str, Any]]:
    return api.list("list Pods", "CoreV1Api", "list_namespaced_pod", namespace=namespace)


def controller_of(pod: dict[str, Any]) -> dict[str, Any]:
    owners = pod["metadata"].get("ownerReferences", [])
    return next((owner for owner in owners if owner.get("controller")), {})


def condition(raw: dict[str, Any], kind: str) -> dict[str, Any]:
    conditions: list[dict[str, Any]] = raw.get("status", {}).get("conditions", [])
    for one in conditions:
        if one["type"] == kind:
            return one
    return {}


def workload_of(pod: dict[str, Any]) -> str | None:
    """Return NAMESPACE/NAME of the pod's workload, if that replaces the pod on any Node."""
    metadata, controller = pod["metadata"], controller_of(pod)
    kind, name = controller.get("kind", ""), controller.get("name", "")
    workload = controlled_by(metadata["namespace"], kind, name, metadata.get("labels", {}))
    return str(workload) if workload.is_replicated else None


def selectors_of(spec: dict[str, Any]) -> tuple[NodeSelector, ...]:
    """Return the nodeSelector and the required node affinity of a pod, if it has them."""
    labels, affinity = spec.get("nodeSelector"), spec.get("affinity", {}).get("nodeAffinity", {})
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
    return (
        *([NodeSelector.of_labels(labels)] if labels else ()),
        *([_node_selector(required)] if required else ()),
    )


def _node_selector(raw: dict[str, Any]) -> NodeSelector:
    return NodeSelector(
        tuple(
            tuple(
                Requirement(one["key"], one["operator"], tuple(one.get("values", ())))
                for one in (*term.get("matchExpressions", ()), *term.get("matchFields", ()))
            )
            for term in raw.get("nodeSelectorTerms") or ()
        )
    )


def toleration(raw: dict[str, Any]) -> Toleration:
    value = raw.get("value", "") if raw.get("operator", "Equal") == "Equal" else None
    return _shared_toleration(
        raw.get("key", ""), raw.get("effect", ""), raw.get("tolerationSeconds"), value
    )


def volumes(api: KubernetesApi) -> tuple[Volume, ...]:
    """Return the bound PersistentVolumes with a node affinity. A 403 raises ConfigurationError."""
    return tuple(filter(None, map(volume_of, list_volumes(api))))


def list_volumes(api: KubernetesApi) -> Iterator[dict[str, Any]]:
    try:
        yield from api.list("list PersistentVolumes", "CoreV1Api", "list_persistent_volume")
    except ApiError as error:
        if error.code == 403:
            raise ConfigurationError(str(error), kind=error.kind) from error
        raise


def may_list_volumes(api: KubernetesApi) -> bool:
    """Ask for one PersistentVolume, and return False if RBAC forbids that."""
    try:
        api.ask("list PersistentVolumes", "CoreV1Api", "list_persistent_volume", limit=1)
    except ApiError as error:
        if error.code == 403:
            return False
        raise
    return True


def volume_of(raw: dict[str, Any]) -> Volume | None:
    claim, affinity = raw["spec"].get("claimRef"), raw["spec"].get("nodeAffinity", {})
    if not claim or "required" not in affinity or raw.get("status", {}).get("phase") != "Bound":
        return None
    name = printable(f"{claim.get('namespace')}/{claim.get('name')}")
    driver = raw["spec"].get("csi", {}).get("driver")
    is_remote = driver in _REMOTE_DRIVERS or not _REMOTE_SOURCES.isdisjoint(raw["spec"])
    return Volume(name, _node_selector(affinity["required"]), is_remote)


def exhausted_budgets(api: KubernetesApi) -> Mapping[str, frozenset[str]]:
    """Return the PDBs for which the API server refuses an eviction, each with those pods' Nodes.

    Pods are read only in namespaces that have a PDB without room, or several PDBs.
    """
    by_namespace = defaultdict(list)
    for budget in list(list_budgets(api)):
        by_namespace[budget["metadata"]["namespace"]].append(budget)
    found: dict[str, set[str]] = {}
    for namespace, budgets in by_namespace.items():
        if len(budgets) == 1 and _allowed(budgets[0]):
            continue
        for pod in pods_in(api, namespace):
            labels = pod["metadata"].get("labels", {})
            own = [one for one in budgets if selects(one["spec"].get("selector"), labels)]
            if keep(own, pod):
                for budget in own:
                    found.setdefault(_name(budget), set()).add(pod["spec"]["nodeName"])
    return {name: frozenset(nodes) for name, nodes in found.items()}


def keep(own: Sequence[dict[str, Any]], pod: dict[str, Any]) -> bool:
    """Return whether the PDBs that select the pod keep a drain from evicting it now."""
    if not own or not _needs_budget(pod):
        return False
    is_ready = condition(pod, "Ready").get("status") == "True"
    return len(own) > 1 or (not _allowed(own[0]) and _counts(own[0], is_ready=is_ready))


def budget_obstacle(api: KubernetesApi, pods: Iterable[Pod]) -> str | None:
    """Return why the PDBs would not let all these pods be evicted together."""
    budgets = list(list_budgets(api))
    needed: Counter[str] = Counter()
    for pod in pods:
        own = budgets_of(pod, budgets)
        if len(own) > 1:
            return f"{pod} has several PDBs, so Kubernetes never evicts it"
        for budget in (one for one in own if _counts(one, is_ready=pod.ready)):
            needed[_name(budget)] += 1
            if needed[_name(budget)] > _allowed(budget):
                return f"the PDB {_name(budget)} does not let all such pods go at once"
    return None


def _name(budget: dict[str, Any]) -> str:
    return f"{budget['metadata']['namespace']}/{budget['metadata']['name']}"


def _allowed(budget: dict[str, Any]) -> int:
    return int(budget.get("status", {}).get("disruptionsAllowed", 0))


def _counts(budget: dict[str, Any], *, is_ready: bool) -> bool:
    """Return whether an eviction needs room in the PDB (Kubernetes, pod/storage/eviction.go)."""
    status = budget.get("status", {})
    is_healthy = status.get("currentHealthy", 0) >= status.get("desiredHealthy", 0) > 0
    always_allows = budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow"
    return is_ready or not (always_allows or is_healthy)


def with_budget(api: KubernetesApi, pods: Iterable[Pod]) -> frozenset[str]:
    """Return the uids of those pods that a PDB selects."""
    budgets = list(list_budgets(api))
    return frozenset(pod.uid for pod in pods if budgets_of(pod, budgets))


def _needs_budget(pod: dict[str, Any]) -> bool:
    """Return whether a drain evicts the pod, and the API server then checks its budget.

    The source is `canIgnorePDB` in Kubernetes' pod/storage/eviction.go.
    """
    is_ignored = pod.get("status", {}).get("phase") in (*FINISHED_PHASES, "Pending")
    # A Node owns the mirror of a static pod.
    stays = controller_of(pod).get("kind") in ("DaemonSet", "Node")
    is_bound = "nodeName" in pod["spec"]
    return is_bound and not (is_ignored or stays or "deletionTimestamp" in pod["metadata"])
