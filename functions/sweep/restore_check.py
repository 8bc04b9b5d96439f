"""Alert about what would stop a restore, and order a pass when a rehearsal is due."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.control_planes.rehearsal import texts
from functions.control_planes.rehearsal.rules import is_too_soon, why_due
from functions.control_planes.restore.observe_readiness import has_restores, read_readiness
from functions.control_planes.restore.obstacles import obstacles
from functions.domain.alerts.messages import Finding
from functions.domain.objects.requests import ALL_CONTROL_PLANES, QueuedRequest, ReconcileRequest
from functions.reconcile.cluster_snapshot import ClusterSnapshot, restrictions_of
from functions.reconcile.notify import notify_if_lasting, notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep_rules import sweep_blocker

_EVERY_MIN = 5
# Two checks in a row must see an obstacle, because AWS's lists lag behind its writes.
_MUST_LAST = timedelta(minutes=4)
_OVERDUE_AFTER = timedelta(hours=2)
_SEEN_AGAIN_WITHIN = timedelta(minutes=3 * _EVERY_MIN)


def check_restore(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    # Other checks of the sweep come at the full and the half hour.
    if now.minute % _EVERY_MIN != 3 or not has_restores(cluster.groups, settings):
        return
    if sweep_blocker(cluster):
        return
    policy, ready = settings.policy, read_readiness(cluster.groups, ports, settings, now=now)
    acts = policy.is_protected or policy.heals_control_planes(cluster.groups)
    stored, due = ready.rehearsals, why_due(ready, settings, now) if acts else None
    if stored.open or (due and not is_too_soon(stored, now)):
        request = ReconcileRequest(ALL_CONTROL_PLANES, f"the sweep: {due or 'a rehearsal is open'}")
        ports.queues.enqueue_now(QueuedRequest(request, f"rehearsal-{now.isoformat()}"))
    found = [one for one in obstacles(ready, settings) if one.alert]
    if not acts or not (found or due):
        return
    # An upgrade pauses the cluster, and changes the image before the snapshot.
    if restrictions_of(cluster, settings.cluster, policy, ports.store.pauses(), now).pause():
        return
    for obstacle in found:
        finding = Finding(texts.obstacle(settings.cluster, obstacle), must_last=_MUST_LAST)
        notify_of(ports, finding, now=now)
    if due and not found:
        message = texts.overdue(settings.cluster, due, stored)
        notify_if_lasting(
            ports, message, now=now, lasting=_OVERDUE_AFTER, recurs_within=_SEEN_AGAIN_WITHIN
        )
