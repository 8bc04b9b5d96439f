"""Order a zone pass while it has work, and send the alerts about zones that need no such pass."""

from __future__ import annotations

from datetime import datetime

from functions.domain.machine.facts import Unknown
from functions.domain.objects.requests import ALL_ZONES, QueuedRequest, ReconcileRequest
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.zones.findings import majority_findings
from functions.zones.leftovers import leftover_findings
from functions.zones.zone_pass import read_shifts


def check_zones(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    has_work = cluster.zones.needs_pass or any(n.is_only_shifted for n in cluster.nodes.values())
    # The pass forgets a surplus that is over, so that a later scale-out does not look like it.
    has_work |= cluster.zones.lasting_surpluses(cluster.groups, now) != cluster.zones.surpluses
    if not has_work:
        shifts = read_shifts(cluster, ports, settings, now=now)
        has_work = not isinstance(shifts, Unknown) and bool(shifts)
    if has_work:
        request = ReconcileRequest(ALL_ZONES, "the sweep: a zone is impaired or avoided")
        ports.queues.enqueue_now(QueuedRequest(request, f"sweep-zones-{now:%Y%m%dT%H%M}"))
    leftovers = leftover_findings(cluster, settings.policy, now)
    for finding in (*majority_findings(cluster, now), *leftovers):
        notify_of(ports, finding, now=now)
