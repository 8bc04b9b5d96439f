"""Read the inbox, and put a reconcile request for each machine into the queue of passes.

The inbox receives events from AWS, and delayed reconcile requests when they are due.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from hashlib import sha256

from functions.domain.requests import QueuedRequest, ReconcileRequest, merge_requests
from functions.errors import PermanentError
from functions.events.parse import IgnoredEvent, read_message
from functions.reconcile.ports import Journal, Queues


def enqueue_passes(bodies: Sequence[str], queues: Queues, journal: Journal) -> None:
    """Request a pass for each machine that a message is about.

    If a message needs no pass, log the reason and drop the message.

    If the queue refuses a request, try the others and then raise RetryableError. SQS delivers the
    whole batch again then. The queue recognises the accepted requests by their deduplication ids.
    """
    requests = [request for body in bodies for request in _read(body, journal)]
    if requests:
        queues.enqueue_now(*_merge(requests))


def _merge(requests: Sequence[QueuedRequest]) -> list[QueuedRequest]:
    """Merge the requests for the same machine.

    A merged request has a deduplication id that comes from all their ids. With the id of only one
    request, SQS could drop it as a duplicate.
    """
    ids_of: defaultdict[ReconcileRequest, set[str]] = defaultdict(set)
    for queued in requests:
        ids_of[queued.request].add(queued.deduplication_id)
    merged = []
    for request, parts in merge_requests(ids_of).items():
        ids = sorted(set().union(*(ids_of[part] for part in parts)))
        digest = sha256(" ".join(ids).encode()).hexdigest()
        merged.append(QueuedRequest(request, ids[0] if len(ids) == 1 else f"all-{digest}"))
    return merged


def _read(body: str, journal: Journal) -> Iterator[QueuedRequest]:
    """Yield the requests that one message of the inbox causes.

    A delayed request is passed on as it is. An event gives one request for each of its machines.
    Each event is logged and counted, also if it is ignored.
    """
    if delayed := _parse_delayed_request(body):
        yield delayed
        return
    outcome = read_message(body)
    if isinstance(outcome, IgnoredEvent):
        journal.info("event_dropped", reason=outcome.reason)
        journal.count(outcome.metric)
        return
    for event in outcome:
        request = event.request
        journal.info(
            "event", machine=request.instance, reason=request.reason, event_id=event.event_id
        )
        journal.count("event")
        yield QueuedRequest(request, f"event-{event.event_id}")


def _parse_delayed_request(body: str) -> QueuedRequest | None:
    """Read a delayed reconcile request that is due now. Return None for any other message.

    All requests for the same machine and tick get the same deduplication id, so that SQS keeps only
    one. A request with an announcement of AWS gets its own id.
    """
    try:
        request = ReconcileRequest.from_json(body)
    except PermanentError:
        # The message is not a reconcile request. It may be an event.
        return None
    if request.due_s is None:
        return None
    deduplication_id = f"later-{request.instance}-{request.due_s}"
    if request.notice:
        deduplication_id += f"-{request.notice.cause.value}"
    return QueuedRequest(request, deduplication_id)
