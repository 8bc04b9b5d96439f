"""Order a pass when the upkeep of the control planes is due, and warn of what will expire."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.control_planes.upkeep.findings import upkeep_findings
from functions.domain.etcd.upkeep import YEAR
from functions.domain.objects.requests import ALL_CONTROL_PLANES, QueuedRequest, ReconcileRequest
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep_rules import sweep_blocker

_TRIED_EVERY = timedelta(minutes=5)


def check_upkeep(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    policy = settings.policy
    if not policy.asks_control_planes(cluster.groups):
        return
    upkeep, machines = ports.store.upkeep(), control_planes(cluster)
    reason = None
    if upkeep is None:
        reason = "no control plane has reported its certificates"
    elif upkeep.due_at <= now:
        reason = f"the upkeep is due since {upkeep.due_at:%T} UTC"
    # A circuit breaker is open then, so nothing else orders a pass.
    elif machines and all(machine in cluster.unhealthy for machine in machines):
        reason = "no control plane reports, so etcd may be full"
    is_due = reason and not sweep_blocker(cluster)
    if is_due and ports.store.acquire_once(f"upkeep#{reason}", now=now, within=_TRIED_EVERY):
        request = ReconcileRequest(ALL_CONTROL_PLANES, f"the sweep: {reason}")
        ports.queues.enqueue_now(QueuedRequest(request, f"upkeep-due-{now.isoformat()}"))
    if upkeep:
        for finding in upkeep_findings(upkeep, cluster, policy, now, authorities_ahead=YEAR):
            notify_of(ports, finding, now=now)
