"""The answers to requests that change something."""

from typing import TypedDict


class ActionAnswer(TypedDict, total=False):
    """A dry run has `would` in place of `did`. The other fields depend on the request."""

    did: str
    would: str
    at: str
    # A termination or an admission.
    machine: str
    group: str
    how: str
    warning: str
    risks: list[str]
    # A pause or its end.
    of: str
    until: str
    reason: str
    still_paused: str
    # The number of the last restore that does not answer the request.
    after: int


class DeadLetterReport(TypedDict):
    queue: str
    id: str
    machines: list[str]
    sent_at: str
    # This also counts how often `dead-letters` has read the message.
    received: int
    body: str
    # Why the message cannot return to its queue.
    stays: str | None


class DeadLetters(TypedDict, total=False):
    """The answer to `put-back` divides the `dead_letters` into `put_back` and `left`."""

    did: str
    dead_letters: list[DeadLetterReport]
    put_back: list[DeadLetterReport]
    left: list[DeadLetterReport]
