"""List messages that failed five times, and return them to their queues.

A request returns with a new deduplication id, because SQS drops a repeated id for five minutes.
Messages that Regrow does not understand stay, because they would only fail again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum
from typing import Protocol

from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.errors import ConfigurationError, PermanentError, RetryableError
from functions.events.parse import IgnoredEvent, read_message
from functions.reconcile.ports import Queues


class Source(Enum):
    """The queue in which a message failed."""

    PASSES = "pass"
    INBOX = "inbox"


@dataclass(frozen=True)
class DeadLetter:
    """A message in a dead-letter queue.

    `receipt` is its receipt handle. SQS needs it to delete the message or to make it visible again.

    `source` is the queue in which it failed. `received` is how often SQS has delivered it, by its
    own approximate count.
    """

    source: Source
    id: str
    body: str
    sent_at: datetime
    received: int
    receipt: str


class DeadLetters(Protocol):
    """The dead-letter queues. SQS hides received messages for a minute.

    `release` makes them visible again at once.
    """

    def receive(self) -> tuple[DeadLetter, ...]: ...

    def release(self, letters: Sequence[DeadLetter]) -> None: ...

    def delete(self, letter: DeadLetter) -> None: ...

    def send_to_inbox(self, body: str) -> None: ...


@dataclass(frozen=True)
class InspectedLetter:
    """A dead letter with the machines that it is about.

    `rejection` says why it cannot return to its queue. It is None if it can.
    """

    letter: DeadLetter
    machines: tuple[str, ...] = ()
    rejection: str | None = None


def inspect(letter: DeadLetter) -> InspectedLetter:
    """Find out which machines a dead letter is about. This never raises an error.

    A letter of the pass queue must be a request. A letter of the inbox is a delayed request or an
    event of AWS. Any other letter gets a `rejection`.
    """
    try:
        request = ReconcileRequest.from_json(letter.body)
        if letter.source is Source.PASSES or request.due_s is not None:
            return InspectedLetter(letter, (request.instance,))
    except PermanentError as error:
        if letter.source is Source.PASSES:
            return InspectedLetter(letter, rejection=str(error))
    requests = read_message(letter.body)
    if isinstance(requests, IgnoredEvent):
        return InspectedLetter(letter, rejection=requests.reason)
    machines = tuple(queued.request.instance for queued in requests)
    return InspectedLetter(letter, machines)


def list_letters(letters: DeadLetters) -> tuple[InspectedLetter, ...]:
    """Return the dead letters. They stay visible for the next reader."""
    received = letters.receive()
    letters.release(received)
    return tuple(inspect(letter) for letter in received)


def redrive(
    letters: DeadLetters, queues: Queues, *, now: datetime
) -> tuple[tuple[InspectedLetter, ...], tuple[InspectedLetter, ...]]:
    """Send the dead letters to their queues again. Return those that were sent and those that stay.

    Each letter is sent first and deleted afterwards. If it is sent twice, this only causes one more
    pass. If it were lost, no pass would run.
    """
    sent: list[InspectedLetter] = []
    remaining: list[InspectedLetter] = []
    for letter in letters.receive():
        inspected = inspect(letter)
        if inspected.rejection is None:
            try:
                _send(letter, letters, queues, now)
                letters.delete(letter)
            except (RetryableError, ConfigurationError) as error:
                inspected = replace(inspected, rejection=f"it could not be put back: {error}")
        if inspected.rejection is None:
            sent.append(inspected)
        else:
            remaining.append(inspected)
    letters.release([inspected.letter for inspected in remaining])
    return tuple(sent), tuple(remaining)


def _send(letter: DeadLetter, letters: DeadLetters, queues: Queues, now: datetime) -> None:
    """Send a dead letter to the queue in which it failed.

    A message of the inbox returns unchanged. A request for a pass begins again with no attempts.
    """
    if letter.source is Source.INBOX:
        letters.send_to_inbox(letter.body)
        return
    failed = ReconcileRequest.from_json(letter.body)
    request = replace(failed, attempts=0)
    deduplication_id = f"put-back-{letter.id}-{now:%Y%m%dT%H%M%S}"
    queues.enqueue_now(QueuedRequest(request, deduplication_id))
