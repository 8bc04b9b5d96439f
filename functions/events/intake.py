"""Read the inbox, and put a reconcile request for each machine into the queue of passes.

The inbox receives events from AWS, and delayed reconcile requests when they are due. A manual
invoke carries one such message, and gets neither more nor less trust.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from hashlib import sha256

from functions.domain.objects.requests import QueuedRequest, ReconcileRequest, merge_requests
from functions.errors import ConfigurationError, PermanentError, RefusedError, RetryableError
from functions.events.parse import IgnoredEvent, Outcome, read_message
from functions.reconcile.ports import Journal, Queues


@dataclass(frozen=True)
class Intake:
    """The passes that some messages have requested, and why the other messages need none."""

    passes: tuple[ReconcileRequest, ...]
    ignored: tuple[str, ...]

    def to_data(self) -> dict[str, object]:
        passes = [{"machine": one.instance, "reason": one.reason} for one in self.passes]
        return {"passes": passes, "ignored": list(self.ignored)}


def bodies_of(payload: object) -> list[str]:
    """Return the messages of the inbox's batch, or the payload of a manual invoke as one message.

    Raises RefusedError if the payload is neither.
    """
    match payload:
        case {"Records": list(records)} if all(map(_has_body, records)):
            return [record["body"] for record in records]
        case {"Records": _}:
            problem = "each of the Records needs a string as its body"
        case {"do": _}:
            problem = 'a request with "do" belongs to the function drill'
        case dict() if payload:
            return [json.dumps(payload)]
        case _:
            problem = "the payload is empty, or no JSON object"
    raise RefusedError(
        f"{problem}. intake takes an event such as events/ec2-terminated.json, or a batch such as "
        "events/inbox-batch.json"
    )


def _has_body(record: object) -> bool:
    return isinstance(record, dict) and isinstance(record.get("body"), str)


def enqueue_passes(
    bodies: Sequence[str],
    queues: Queues,
    journal: Journal,
    cordon: Callable[[ReconcileRequest], None] | None = None,
) -> Intake:
    """Request a pass for each machine that a message is about.

    If a message needs no pass, log the reason and drop the message.

    If all messages are about one machine that must be drained now, `cordon` it first. Several
    machines only go through the queue, so that none waits here and all cordons precede evictions.

    If the queue refuses a request, try the others and then raise RetryableError. SQS delivers the
    whole batch again then. The queue recognises the accepted requests by their deduplication ids.
    """
    requests: list[QueuedRequest] = []
    ignored: list[str] = []
    starts_drain = False
    for body in bodies:
        if delayed := _parse_delayed_request(body):
            requests.append(delayed)
            continue
        outcome = _read_events(body, journal)
        if isinstance(outcome, IgnoredEvent):
            ignored.append(outcome.reason)
            continue
        for event in outcome:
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
    return Intake(tuple(one.request for one in merged), tuple(ignored))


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


def _read_events(body: str, journal: Journal) -> Outcome:
    """Return a request for each machine of an event. Log and count it, also if it is ignored."""
    outcome = read_message(body)
    if isinstance(outcome, IgnoredEvent):
        journal.info("event_dropped", reason=outcome.reason)
        journal.count(outcome.metric)
        return outcome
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
