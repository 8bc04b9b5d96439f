"""The answers to requests that change something."""

from typing import TypedDict


class ActionAnswer(TypedDict, total=False):
    """A dry run has `would` in place of `did`. The other fields depend on the request."""

    did: str
    would: str
    at: str
    # The instance that is terminated or admitted.
    machine: str
    group: str
    # Whether it is drained before its termination.
    how: str
    warning: str
    # In a dry run: what the termination would do to its pods.
    risks: list[str]
    # What a pause or its end is about.
    of: str
    # When the pause or the admission ends.
    until: str
    reason: str
    # The pauses that remain.
    still_paused: str
    # The number of the last restore that does not answer the request.
    after: int


class DeadLetterReport(TypedDict):
    queue: str
    id: str
    machines: list[str]
    sent_at: str
    # How often the message was received. This also counts the reads by `dead-letters`.
    received: int
    # Stable. The message, up to its first 1,000 characters.
    body: str
    # Why the message cannot return to its queue.
    stays: str | None


class DeadLetters(TypedDict, total=False):
    """The answer to `put-back` divides the `dead_letters` into `put_back` and `left`."""

    did: str
    dead_letters: list[DeadLetterReport]
    put_back: list[DeadLetterReport]
    left: list[DeadLetterReport]
