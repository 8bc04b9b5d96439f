"""Order a pass when a snapshot of etcd is due, and alert if none comes, whatever the cause."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, sentence
from functions.domain.alerts.messages import (
    FAILING_FOR,
    THE_CLUSTER,
    WARNING,
    AlertMessage,
    Finding,
    Recurrence,
)
from functions.domain.etcd.frequent_snapshots import is_current
from functions.domain.etcd.lasting_snapshots import lasting_due
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.snapshots import SnapshotDue, awaits_authorities, snapshot_due
from functions.domain.objects.requests import ALL_CONTROL_PLANES, QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import Role
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep_rules import sweep_blocker

# Each attempt loads etcd, also one that fails.
_TRIED_EVERY = timedelta(minutes=10)
_SCHEDULED_FOR = timedelta(hours=1)


def check_snapshot(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    has_group = any(group.role is Role.CONTROL_PLANE for group in cluster.groups)
    if not has_group and not settings.policy.is_protected:
        return
    every = settings.snapshot_every
    newest = ports.store.stored_snapshot()
    regular = snapshot_due(newest, cluster.static_pods, every, now)
    due = regular or lasting_due(newest, ports.store.lasting_snapshot(), now)
    if due is None:
        _hasten_authorities(newest, cluster, ports, settings, now)
        return
    # No event tells of `regrow protect` or of a new version, so each starts the attempts again.
    is_unfit = due.age is not None and due.age < every
    key = f"snapshot-{'unfit' if is_unfit else 'due'}#{settings.policy.protection.value}"
    if newest and not regular:
        key = f"snapshot-lasting#{newest.key}"
    if not sweep_blocker(cluster) and ports.store.acquire_once(key, now=now, within=_TRIED_EVERY):
        request = ReconcileRequest(ALL_CONTROL_PLANES, f"the sweep: {due.reason}")
        ports.queues.enqueue_now(QueuedRequest(request, f"snapshot-due-{now.isoformat()}"))
    wait = max(FAILING_FOR, 2 * every - (due.age or timedelta(0)))
    notify_of(ports, Finding(_overdue(settings.cluster, due), must_last=wait), now=now)


def _hasten_authorities(
    newest: StoredSnapshot | None,
    cluster: ClusterSnapshot,
    ports: Ports,
    settings: Settings,
    now: datetime,
) -> None:
    """Order a pass if the CAs are not saved yet, as after an upgrade. It saves them early."""
    if not (settings.authorities_key and awaits_authorities(newest)) or sweep_blocker(cluster):
        return
    if ports.store.acquire_once("authorities-due", now=now, within=_TRIED_EVERY):
        request = ReconcileRequest(ALL_CONTROL_PLANES, "the sweep: the CAs are not saved")
        ports.queues.enqueue_now(QueuedRequest(request, f"authorities-due-{now.isoformat()}"))


def check_frequent_snapshots(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """The schedule expires, so a cluster without the setting needs no call to end it."""
    every = settings.policy.frequent_snapshot_every
    has_group = any(group.role is Role.CONTROL_PLANE for group in cluster.groups)
    if every is None or not (has_group and settings.policy.heals_control_planes(cluster.groups)):
        return
    ports.store.schedule_snapshots(every, settings.snapshot_bucket, until=now + _SCHEDULED_FOR)
    newest = ports.store.frequent_snapshots(until=now, count=1)
    if cluster.kubernetes_unreadable or (newest and is_current(newest[0], now, every)):
        return
    message = _stopped(settings.cluster, ports.store.frequent_snapshot_error())
    notify_of(ports, Finding(message, must_last=every + FAILING_FOR), now=now)


def _stopped(cluster: str, error: str) -> AlertMessage:
    cause = sentence(f"The last attempt has failed on {error}")
    if not error:
        cause = (
            "None reports an error. If their image is too old for this, run `regrow create FILE "
            "--new-image` and `regrow renew`. "
        )
    text = (
        f"The control planes store no frequent snapshots. {cause}Regrow goes on with the regular "
        "snapshots, so a restore would lose more.\n"
        "To see more, run on a control plane: journalctl -u regrow-snapshots"
    )
    subject = f"etcd of {cluster} gets no frequent snapshots"
    recurrence = Recurrence(THE_CLUSTER, FAILING_FOR)
    return AlertMessage("frequent-snapshots-stopped", subject, text, DAY, WARNING, recurrence)


def _overdue(cluster: str, due: SnapshotDue) -> AlertMessage:
    text = (
        sentence(f"A restore could fail or lose more than it should, because {due.reason}")
        + "Regrow keeps trying. It needs a quorum, Systems Manager on a control plane, and the "
        "bucket. In a cluster from `regrow create`, it must also heal the control planes.\n"
        "To see what is missing, run: regrow etcd"
    )
    subject = f"etcd of {cluster} has no current snapshot"
    recurrence = Recurrence(THE_CLUSTER, FAILING_FOR)
    return AlertMessage("snapshot-overdue", subject, text, DAY, WARNING, recurrence)
