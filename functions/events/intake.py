"""Read the inbox, and put a reconcile request for each machine into the queue of passes.

The inbox receives events from AWS, and delayed reconcile requests when they are due.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from hashlib import sha256

from functions.domain.notice import Cause
from functions.domain.requests import QueuedRequest, ReconcileRequest
from functions.domain.resources import InstanceId
from functions.errors import PermanentError
from functions.events.parse import IgnoredEvent, read_message
from functions.reconcile.ports import Journal, Queues

_URGENCY = (Cause.SPOT, Cause.MAINTENANCE, Cause.REBALANCE, None)


def enqueue_passes(bodies: Sequence[str], queues: Queues, journal: Journal) -> None:
    """Request a pass for each machine that a message is about.

    If a message needs no pass, log the reason and drop the message.

    If the queue refuses a request, try the others and then raise RetryableError. SQS delivers the
    whole batch again then. The queue recognises the accepted requests by their deduplication ids.
    """
    requests = [request for body in bodies for request in _read(body, journal)]
    if requests:
        queues.enqueue_now(*_merge_requests(requests))


def _merge_requests(requests: Sequence[QueuedRequest]) -> list[QueuedRequest]:
    """Merge the requests for the same machine, because one pass sees everything that has happened.

    Requests with notices of different causes stay separate. But a Spot interruption replaces a
    rebalance recommendation. Of several notices with the same cause, the latest stays. The result
    has the most urgent requests first.
    """
    causes: defaultdict[InstanceId, set[Cause | None]] = defaultdict(set)
    # Each list in `merged` becomes one request. An unnecessary request joins the machine's first
    # list, which is its most urgent one.
    first_of_machine: dict[InstanceId, list[QueuedRequest]] = {}
    merged: list[list[QueuedRequest]] = []
    for queued in sorted(requests, key=_priority):
        instance = queued.request.instance
        notice = queued.request.notice
        cause = notice.cause if notice else None
        if _is_covered(cause, causes[instance]):
            first_of_machine[instance].append(queued)
            continue
        causes[instance].add(cause)
        merged.append([queued])
        first_of_machine.setdefault(instance, merged[-1])
    return [_merge(group) for group in merged]


def _is_covered(cause: Cause | None, earlier: Collection[Cause | None]) -> bool:
    """Return whether the machine's more urgent requests make one with this cause unnecessary."""
    if cause is None:
        return bool(earlier)
    if cause in earlier:
        return True
    return cause is Cause.REBALANCE and Cause.SPOT in earlier


def _merge(group: Sequence[QueuedRequest]) -> QueuedRequest:
    """Return one request that stands for all of these.

    Its deduplication id comes from all their ids. With the id of only one request, SQS could drop
    the merged request as a duplicate.

    It is due when the last of them is due. If one of them has no due time, it has none either.
    """
    ids = sorted({queued.deduplication_id for queued in group})
    if len(ids) == 1:
        return group[0]
    due_times = [queued.request.due_s for queued in group]
    ticks = [due_s for due_s in due_times if due_s is not None]
    all_have_due_time = len(ticks) == len(group)
    due_s = max(ticks) if all_have_due_time else None
    request = replace(group[0].request, due_s=due_s)
    joined_ids = " ".join(ids)
    digest = sha256(joined_ids.encode()).hexdigest()
    return QueuedRequest(request, f"all-{digest}")


def _priority(queued: QueuedRequest) -> tuple[int, float]:
    """Return the sort key of a request: the most urgent cause first, then the latest announcement.

    Equal requests keep their order.
    """
    notice = queued.request.notice
    if notice is None:
        return _URGENCY.index(None), 0
    latest_first = -notice.received_at.timestamp()
    return _URGENCY.index(notice.cause), latest_first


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
