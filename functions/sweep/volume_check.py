"""Alert about stranded volumes. PersistentVolumes are read only while a pod with a claim waits."""

from __future__ import annotations

from datetime import datetime

from functions.domain.alerts.messages import MUST_LAST, Finding
from functions.domain.disruption.stranded_volumes import stranded_alerts, waiting_pods
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Pod
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports


def read_pending_pods(cluster: ClusterSnapshot, ports: Ports) -> tuple[Pod, ...] | Unknown:
    if cluster.kubernetes_error:
        return cluster.kubernetes_error
    pending = read_or_unknown(ports.kubernetes.pending_pods)
    if isinstance(pending, Unknown):
        ports.log.info("pods_unread", reason=pending.reason)
    return pending


def check_volumes(
    cluster: ClusterSnapshot, pending: tuple[Pod, ...] | Unknown, ports: Ports, *, now: datetime
) -> None:
    pods = [] if isinstance(pending, Unknown) else waiting_pods(pending, now)
    volumes = ports.kubernetes.volumes() if pods else ()
    for message in stranded_alerts(pods, volumes, cluster.all_nodes, now):
        # A new Node gets the labels of its storage driver some seconds after it has joined.
        notify_of(ports, Finding(message, must_last=MUST_LAST), now=now)
