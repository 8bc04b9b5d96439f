"""The workload that a pod belongs to: its top controller, as people name it. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from functions.domain.objects.resources import Pod

# These controllers name each of their ReplicaSets NAME-HASH, and give its pods the hash as a label.
_HASH_LABELS = {"pod-template-hash": "Deployment", "rollouts-pod-template-hash": "Rollout"}
# Only these controllers are known to start an evicted pod again on another Node.
_REPLICATING = frozenset(
    {"ReplicaSet", "StatefulSet", "ReplicationController", *_HASH_LABELS.values()}
)


@dataclass(frozen=True, order=True)
class Workload:
    """A Deployment, a StatefulSet, a Job or the like. A pod without a controller has the kind Pod.

    `str()` gives NAMESPACE/NAME.
    """

    namespace: str
    name: str
    kind: str

    @property
    def is_replicated(self) -> bool:
        """Return whether its controller replaces a lost pod on any Node, and keeps it running."""
        return self.kind in _REPLICATING

    @property
    def is_job(self) -> bool:
        return self.kind == "Job"

    @property
    def is_bare_pod(self) -> bool:
        return self.kind == "Pod"

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


def workload_of(pod: Pod) -> Workload:
    """Return the pod's workload. It needs no call, because the pod itself says enough."""
    if pod.is_static or not pod.controller_kind:
        return Workload(pod.namespace, pod.name, "Pod")
    return controlled_by(pod.namespace, pod.controller_kind, pod.controller_name, pod.labels)


def controlled_by(namespace: str, kind: str, name: str, labels: Mapping[str, str]) -> Workload:
    """Return the workload of a pod with this controller and these labels.

    All ReplicaSets of a Deployment give the Deployment. A CronJob's pods give each their Job,
    because they do not name the CronJob.
    """
    for label, parent in _HASH_LABELS.items():
        if kind == "ReplicaSet" and label in labels and name.endswith(f"-{labels[label]}"):
            return Workload(namespace, name.removesuffix(f"-{labels[label]}"), parent)
    return Workload(namespace, name, kind)
