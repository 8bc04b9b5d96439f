"""Start the work that has waited for the end of a pause."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from functions.domain.objects.requests import ALL_ZONES, QueuedRequest, ReconcileRequest
from functions.reconcile.cluster_snapshot import read_cluster, with_memory
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep_rules import find_work


def request_waiting_passes(ports: Ports, settings: Settings, *, now: datetime) -> None:
    """Request the passes that the next sweep would request. Each of them checks the pauses."""
    cluster = with_memory(read_cluster(ports, settings.cluster, now=now), ports, now=now)
    work = find_work(
        cluster, settings.cluster, settings.policy, max_in_flight=settings.max_in_flight, now=now
    )
    zones = [ReconcileRequest(ALL_ZONES, "")] if cluster.zones.needs_pass else []
    queued = [
        QueuedRequest(
            replace(request, reason="a pause has ended"),
            f"resume-{request.instance}-{now.isoformat()}",
        )
        for request in (*work.requests, *zones)
    ]
    if queued:
        ports.queues.enqueue_now(*queued)
