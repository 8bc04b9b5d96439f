"""Which Ready pods a machine has lost, and when. Pure. Times are seconds since the epoch.

A pod is lost when Kubernetes no longer calls it Ready, or when its deletion begins, because
Services stop using it then. A pod that was broken before is not lost.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from functions.domain.objects.history import LostPod
from functions.domain.objects.resources import Pod
from functions.domain.objects.workload import Workload, workload_of

# These labels name an application, so a rollout or a failover does not change them.
_NAMING_LABELS = (
    "app", "k8s-app", "job-name", "app.kubernetes.io/name", "app.kubernetes.io/instance",
    "app.kubernetes.io/component",
)  # fmt: skip
# A kubelet runs at most 110 pods by default. This many fit into an item of the table.
MOST_PODS = 250
_LONGEST_NAME = 253
_SHUTDOWN_WITHIN = timedelta(minutes=5)


def removed_pods(removals: Iterable[tuple[Pod, datetime]]) -> list[LostPod]:
    """Return those that were Ready, of the pods that were evicted, deleted or marked then."""
    found = (_lost(pod, at) for pod, at in removals if pod.ready or _has_stopped(pod, at))
    return list(filter(None, found))[:MOST_PODS]


def stopped_pods(pods: Iterable[Pod], now: datetime) -> list[LostPod]:
    """Return the pods of a Node in trouble that are lost without a step of Regrow.

    A pod without a controller is left out unless it ends, because it may become Ready again.
    """
    stopped = (pod for pod in pods if _has_stopped(pod, now))
    return removed_pods((pod, now) for pod in stopped if pod.is_terminating or _is_kept(pod))


def ready_period(pod: Pod, now: datetime) -> tuple[int, int | None] | None:
    """Return from when until when the pod has been Ready. None as the end means that it still is.

    The kubelet writes these times by its own clock, so they are kept within the pod's life.
    """
    if pod.ready and not (pod.is_terminating or pod.finished):
        return _ready_at(pod, now), None
    if _has_stopped(pod, now) or (pod.is_terminating and _was_ready_when_deleted(pod)):
        return _ready_at(pod, now), _lost_at(pod, now)
    return None


def workload_in(lost: LostPod) -> Workload:
    return Workload(lost["namespace"], lost["workload"], lost["kind"])


def _has_stopped(pod: Pod, now: datetime) -> bool:
    """Return whether an eviction or a fault of its Node has ended the pod's readiness."""
    if pod.is_evicted:
        return _was_ready_when_deleted(pod)
    if pod.finished:
        # A graceful node shutdown fails pods that never finish by themselves.
        since = pod.unready_since
        return not pod.may_finish and since is not None and now - since < _SHUTDOWN_WITHIN
    # Marks and the node controller change only the condition Ready.
    return not pod.ready and pod.containers_ready


def _was_ready_when_deleted(pod: Pod) -> bool:
    unready, deleted = pod.unready_since, pod.deleted_at
    return pod.ready or pod.containers_ready or bool(unready and deleted and unready >= deleted)


def _is_kept(pod: Pod) -> bool:
    return not (pod.may_finish or workload_of(pod).is_bare_pod)


def _ready_at(pod: Pod, now: datetime) -> int:
    return int(min(max(_seconds(pod.ready_since, pod.created_at), default=0), now.timestamp()))


def _lost_at(pod: Pod, at: datetime) -> int:
    return int(min(_seconds(at, pod.unready_since, pod.deleted_at)))


def _seconds(*times: datetime | None) -> Iterator[float]:
    return (time.timestamp() for time in times if time)


def _lost(pod: Pod, at: datetime) -> LostPod | None:
    """Return None for a pod that belongs to its Node, or whose controller cannot exist.

    A pod with a negative priority is left out too, because it exists to give way to others.
    """
    workload = workload_of(pod)
    names = f"{workload.kind}{workload.name}{pod.owner}"
    is_possible = names.isascii() and names.isprintable() and len(names) < 2 * _LONGEST_NAME
    # Escapes would double the size of the entry.
    is_possible &= set(names).isdisjoint('"\\')
    # The uid goes into a field selector, and a refused request stops the reads for all workloads.
    is_possible &= set(pod.owner or "").isdisjoint(",=")
    if pod.is_daemonset or pod.is_static or pod.priority < 0 or not is_possible:
        return None
    labels = (f"{key}={pod.labels[key]}" for key in _NAMING_LABELS if key in pod.labels)
    return {
        "namespace": workload.namespace,
        "workload": workload.name,
        "kind": workload.kind,
        "is_kept": _is_kept(pod),
        "uid": pod.uid,
        "owner": pod.owner or "",
        "selector": ",".join(labels),
        "ready_at": _ready_at(pod, at),
        "lost_at": _lost_at(pod, at),
    }
