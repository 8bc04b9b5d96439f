"""The messages on the queues. Each says which machine needs a pass, and why.

The pass itself reads everything else. So a lost or repeated message never changes what Regrow does,
only when.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import InstanceId, instance_id
from functions.errors import PermanentError

# Delayed requests are due at multiples of this time. So SQS can drop repeated requests.
TICK = timedelta(seconds=2)
# Requests with this delay or a longer one are due at multiples of their delay.
# Otherwise each sweep would start its own series of requests, because it runs at another second.
COARSE_TICK_FROM = timedelta(seconds=10)
# Lambda takes at most ten messages at once from a FIFO queue.
BATCH_SIZE = 10
# With this limit, warm functions handle most of a burst of events.
# That is faster, because a cold start takes longer than a batch.
BATCHES_AT_ONCE = 5
# With a request in this field of its payload, `remediate` only cordons the machine.
CORDON_FIELD = "cordon"
_URGENCY = (Cause.SPOT, Cause.MAINTENANCE, Cause.REBALANCE, None)

ALL_CONTROL_PLANES = InstanceId("control-plane")
"""Requests have this name instead of an instance id, because all control planes share one pass."""
ALL_LEASES = InstanceId("leases")
"""A request with this name asks for a check of all Leases, and not for a pass."""
ALL_RENEWALS = InstanceId("renewals")
"""All groups share one renewal pass, because only one of them is renewed at a time."""
ALL_ZONES = InstanceId("zones")
"""One pass decides about all zones, because at most one of them counts as impaired."""


@dataclass(frozen=True)
class ReconcileRequest:
    """A request for a pass.

    `attempts` counts the passes in a row that learned nothing. `notice` is the latest notice of
    AWS.

    `due_s` is when a delayed request is due, in seconds since the epoch. Any pass at that time or
    later answers the request. Without `due_s`, only its own pass does.
    """

    instance: InstanceId
    reason: str
    attempts: int = 0
    due_s: int | None = None
    notice: Notice | None = None

    @property
    def message_group(self) -> str:
        """Return the message group of the FIFO queue.

        Each machine has its own group, and all control planes share one. SQS delivers the messages
        of a group one after another, so two passes never work on the same machine.
        """
        return self.instance

    def to_json(self) -> str:
        """Return the body of the queue message. `from_json` reads it."""
        return json.dumps(
            {
                "machine": self.instance,
                "reason": self.reason,
                "tries": self.attempts,
                "due_s": self.due_s,
                "notice": self.notice.to_json() if self.notice else None,
            }
        )

    @classmethod
    def from_json(cls, body: str) -> ReconcileRequest:
        """Read the body of a queue message. Raise PermanentError if it is not a valid request."""
        try:
            content = json.loads(body)
        except (ValueError, RecursionError) as error:
            raise PermanentError(f"the message is not JSON ({error}): {body[:200]!r}") from error
        if not isinstance(content, dict):
            raise PermanentError(f"the message is not an object: {body[:200]!r}")
        name = content.get("machine")
        is_shared = name in (ALL_CONTROL_PLANES, ALL_LEASES, ALL_RENEWALS, ALL_ZONES)
        machine = InstanceId(str(name)) if is_shared else instance_id(name)
        if machine is None:
            raise PermanentError(f"the message names no instance: {body[:200]!r}")
        attempts = content.get("tries", 0)
        due_s = content.get("due_s")
        if not isinstance(attempts, int) or attempts < 0 or not isinstance(due_s, int | None):
            raise PermanentError(
                f"the message's tries or due_s is not a whole number: {body[:200]!r}"
            )
        # An invalid notice is ignored, because the request is useful without it.
        notice = Notice.from_json(content.get("notice"))
        reason = str(content.get("reason", ""))
        return cls(machine, reason, attempts, due_s, notice)


@dataclass(frozen=True)
class QueuedRequest:
    """A request for a pass now.

    SQS drops a second message with the same id within five minutes. So each request that needs its
    own pass must have its own id.
    """

    request: ReconcileRequest
    deduplication_id: str


def merge_requests(
    requests: Iterable[ReconcileRequest],
) -> dict[ReconcileRequest, list[ReconcileRequest]]:
    """Merge the requests for the same machine, because one pass sees everything that has happened.

    Requests with notices of different causes stay separate. But a Spot interruption replaces a
    rebalance recommendation. Of several notices with the same cause, the latest stays.

    Return each merged request with those that it stands for, the most urgent first.
    """
    causes: defaultdict[InstanceId, set[Cause | None]] = defaultdict(set)
    # Each list in `groups` becomes one request. An unnecessary request joins the machine's first
    # list, which is its most urgent one.
    first_of_machine: dict[InstanceId, list[ReconcileRequest]] = {}
    groups: list[list[ReconcileRequest]] = []
    for request in sorted(requests, key=_priority):
        instance = request.instance
        cause = request.notice.cause if request.notice else None
        if _is_covered(cause, causes[instance]):
            first_of_machine[instance].append(request)
            continue
        causes[instance].add(cause)
        groups.append([request])
        first_of_machine.setdefault(instance, groups[-1])
    return {_merge(group): group for group in groups}


def _is_covered(cause: Cause | None, earlier: Collection[Cause | None]) -> bool:
    """Return whether the machine's more urgent requests make one with this cause unnecessary."""
    if cause is None:
        return bool(earlier)
    if cause in earlier:
        return True
    return cause is Cause.REBALANCE and Cause.SPOT in earlier


def _merge(group: Sequence[ReconcileRequest]) -> ReconcileRequest:
    """Return one request that stands for all of these.

    It is due when the last of them is due. If one of them has no due time, it has none either. It
    has the fewest attempts, so that a new event is retried as often as if it had come alone.
    """
    ticks = [request.due_s for request in group if request.due_s is not None]
    due_s = max(ticks) if len(ticks) == len(group) else None
    return replace(group[0], due_s=due_s, attempts=min(request.attempts for request in group))


def _priority(request: ReconcileRequest) -> tuple[int, float]:
    """Return the sort key of a request: the most urgent cause first, then the latest announcement.

    Equal requests keep their order.
    """
    if request.notice is None:
        return _URGENCY.index(None), 0
    latest_first = -request.notice.received_at.timestamp()
    return _URGENCY.index(request.notice.cause), latest_first


def next_tick(now: datetime, after: timedelta) -> datetime:
    """Return when a request with this delay is due. Equal requests get the same time.

    A short delay ends at the next multiple of TICK since the epoch. A delay of COARSE_TICK_FROM or
    more ends at a multiple of itself. It then lasts between half and one and a half of its length.
    For example, a request at 12:00:40 with a delay of 60 s is due at 12:02:00.
    """
    if after < COARSE_TICK_FROM:
        tick_s = TICK.total_seconds()
        earliest = now + after
    else:
        tick_s = after.total_seconds()
        earliest = now + after / 2
    # The minus signs round up.
    ticks = -(earliest.timestamp() // -tick_s)
    return datetime.fromtimestamp(ticks * tick_s, tz=now.tzinfo)
