"""Tell the renewal pass that something has changed."""

from __future__ import annotations

from functions.domain.objects.requests import ALL_RENEWALS, QueuedRequest, ReconcileRequest
from functions.reconcile.ports import Ports


def wake(reason: str, key: str, ports: Ports) -> None:
    """Request a renewal pass. SQS drops further requests with this key for five minutes."""
    request = ReconcileRequest(ALL_RENEWALS, reason)
    ports.queues.enqueue_now(QueuedRequest(request, f"{ALL_RENEWALS}-{key}"))
