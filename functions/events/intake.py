"""Read the inbox, and put a reconcile request for each machine into the queue of passes.

The inbox receives events from AWS, and delayed reconcile requests when they are due.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from hashlib import sha256

from functions.domain.objects.requests import QueuedRequest, ReconcileRequest, merge_requests
from functions.errors import ConfigurationError, PermanentError, RetryableError
from functions.events.parse import EventRequest, IgnoredEvent, read_message
from functions.reconcile.ports import Journal, Queues


def enqueue_passes(
    bodies: Sequence[str],
    queues: Queues,
    journal: Journal,
    cordon: Callable[[ReconcileRequest], None] | None = None,
) -> None:
    """Request a pass for each machine that a message is about.

    If a message needs no pass, log the reason and drop the message.

    If all messages are about one machine that must be drained now, `cordon` it first. Several
    machines only go through the queue, so that none waits here and all cordons precede evictions.

    If the queue refuses a request, try the others and then raise RetryableError. SQS delivers the
    whole batch again then. The queue recognises the accepted requests by their deduplication ids.
    """
    requests: list[QueuedRequest] = []
    starts_drain = False
    for body in bodies:
        if delayed := _parse_delayed_request(body):
            requests.append(delayed)
            continue
        for event in _read_events(body, journal):
            requests.append(QueuedRequest(event.request, f"event-{event.event_id}"))
            starts_drain |= event.starts_drain
    merged = _merge(requests)
    if cordon and starts_drain and len(merged) == 1:
        request = merged[0].request
        try:
            cordon(request)
        except (RetryableError, ConfigurationError) as error:
            journal.info("early_cordon_failed", machine=request.instance, reason=str(error))
    if merged:
        queues.enqueue_now(*merged)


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


def _read_events(body: str, journal: Journal) -> tuple[EventRequest, ...]:
    """Return a request for each machine of an event. Log and count it, also if it is ignored."""
    outcome = read_message(body)
    if isinstance(outcome, IgnoredEvent):
        journal.info("event_dropped", reason=outcome.reason)
        journal.count(outcome.metric)
        return ()
    for event in outcome:
        request = event.request
        journal.info(
            "event", machine=request.instance, reason=request.reason, event_id=event.event_id
        )
        journal.count("event")
    return outcome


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
