"""What the pods of the pod network need on a new machine: container images and tolerations."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from functions.domain.printable import excerpt
from infra.cluster.manifests import Manifest
from infra.deployment.errors import DeploymentError
from infra.image.spec import CONTAINER_IMAGE

_WORKLOADS = ("DaemonSet", "Deployment", "StatefulSet")
_LOADER = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
"""It reads each value as text, so it accepts all values that Kubernetes does."""


def container_images(manifest: Manifest) -> tuple[str, ...]:
    """Pods with `imagePullSecrets` are left out, because the builder has no credentials."""
    names = {
        _text(container, "image")
        for pod in _pods(manifest, *_WORKLOADS)
        if not _entries(pod, "imagePullSecrets")
        for container in _entries(pod, "initContainers") + _entries(pod, "containers")
    }
    return tuple(sorted(filter(CONTAINER_IMAGE.fullmatch, names)))


def refuse_untolerated_taints(manifest: Manifest, workers: Mapping[str, Mapping[str, str]]) -> None:
    """Refuse a group only if no DaemonSet may run there, because some of them may be optional."""
    pods = list(_pods(manifest, "DaemonSet"))
    for group, given in workers.items():
        taints = list(filter(None, given.get("NodeTaints", "").split(",")))
        missing = [[taint for taint in taints if _repels(taint, pod)] for pod in pods]
        if missing and all(missing):
            taint = min(missing, key=len)[0]
            key, _, effect = _parts(taint)
            raise DeploymentError(
                f"workers.{group}.taints has {taint}, which the DaemonSet of {manifest.source} "
                "does not tolerate, so no Node of this group would become Ready. Remove the "
                f"taint, or add {{key: {key}, operator: Exists, effect: {effect}}} to the "
                "tolerations in a copy of the manifest, and name that with path"
            )


def _parts(taint: str) -> list[str]:
    return taint.replace("=", ":").split(":")


def _repels(taint: str, pod: object) -> bool:
    """The rules are those of Kubernetes' `Toleration.ToleratesTaint`."""
    key, value, effect = _parts(taint)
    # Kubernetes manages these taints, and adds tolerations for them to the pods of a DaemonSet.
    if effect == "PreferNoSchedule" or key.startswith("node.kubernetes.io/"):
        return False
    return not any(
        _text(toleration, "effect") in ("", effect)
        and _text(toleration, "key") in ("", key)
        and (_text(toleration, "operator") == "Exists" or _text(toleration, "value") == value)
        for toleration in _entries(pod, "tolerations")
    )


def _pods(manifest: Manifest, *kinds: str) -> Iterator[object]:
    """Yield the pod's `spec` of each such workload, unless it is for Windows."""
    try:
        documents = list(yaml.load_all(manifest.content, _LOADER))
    except yaml.MarkedYAMLError as error:
        problem = excerpt(str(error.problem))
        raise DeploymentError(f"{manifest.source} is not valid YAML: {problem}") from error
    for document in documents:
        for workload in _entries(document, "items") or [document]:
            pod = _at(workload, "spec", "template", "spec")
            is_for_windows = _text(pod, "nodeSelector", "kubernetes.io/os") == "windows"
            if _text(workload, "kind") in kinds and not is_for_windows:
                yield pod


def _at(value: Any, *path: str) -> Any:
    """Return None where the form differs, because Kubernetes itself refuses such an object."""
    for key in path:
        if not isinstance(value, dict):
            return None
        merged = value.get("<<", [])
        inherited = (_at(one, key) for one in (merged if isinstance(merged, list) else [merged]))
        value = value[key] if key in value else next(filter(None, inherited), None)
    return value


def _text(value: object, *path: str) -> str:
    found = _at(value, *path)
    return found if isinstance(found, str) and found not in ("null", "~") else ""


def _entries(value: object, key: str) -> list[object]:
    found = _at(value, key)
    return found if isinstance(found, list) else []
