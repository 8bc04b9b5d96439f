"""EC2's limits on the rate of requests, for one account in one Region. Pure: it takes the time.

The numbers are those of the EC2 Developer Guide, "Request throttling for the Amazon EC2 API". Each
action has a token bucket of its own. Auto Scaling throttles too, but publishes no numbers.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass


@dataclass(frozen=True)
class Limit:
    """A token bucket, which is full at first."""

    capacity: int
    refill_per_s: float

    def allowed_within(self, seconds: float) -> float:
        """Return the most tokens that callers can take in this time."""
        return self.capacity + self.refill_per_s * seconds


NON_MUTATING = Limit(100, 20)
UNFILTERED = Limit(50, 10)
MUTATING = Limit(50, 5)

_NON_MUTATING_VERBS = ("Describe", "List", "Search", "Get")
_LIMITED_IF_UNFILTERED = (
    "DescribeInstances",
    "DescribeInstanceStatus",
    "DescribeNetworkInterfaces",
    "DescribeSecurityGroups",
    "DescribeSnapshots",
    "DescribeSpotInstanceRequests",
    "DescribeVolumes",
)
# The guide's "uncategorized actions", as far as a local cluster uses them.
_OWN_LIMITS = {
    "CreateLaunchTemplateVersion": Limit(100, 5),
    "CreateNetworkInterface": Limit(100, 5),
    "CreateTags": Limit(100, 10),
    "CreateVolume": Limit(100, 5),
    "DeleteNetworkInterface": Limit(100, 5),
    "DeleteTags": Limit(100, 10),
    "DeleteVolume": Limit(100, 5),
    "ModifyLaunchTemplate": Limit(100, 5),
    "RunInstances": Limit(5, 2),
    "StartInstances": Limit(5, 2),
    "TerminateInstances": Limit(100, 5),
}
# These actions also take one token for each instance, from a second bucket.
_INSTANCE_LIMITS = {
    "RunInstances": Limit(1000, 2),
    "StartInstances": Limit(1000, 2),
    "StopInstances": Limit(1000, 20),
    "TerminateInstances": Limit(1000, 20),
}


def limit_of(action: str, *, filtered: bool = True) -> Limit:
    """Return the limit on requests of an action, such as `DescribeInstances`.

    A request is `filtered` if it has a filter, ids or pagination.
    """
    if not filtered and action in _LIMITED_IF_UNFILTERED:
        return UNFILTERED
    if action.startswith(_NON_MUTATING_VERBS):
        return NON_MUTATING
    return _OWN_LIMITS.get(action, MUTATING)


class Throttle:
    """The buckets of all actions. `calls` counts every request, and `throttled` the refused."""

    def __init__(self) -> None:
        self.calls: Counter[str] = Counter()
        self.throttled: Counter[str] = Counter()
        self._buckets: dict[tuple[str, Limit], _Bucket] = {}

    def admit(
        self, action: str, now_s: float, *, filtered: bool = True, instances: int = 1
    ) -> bool:
        """Take the request's tokens. Return False, and take none, if EC2 would refuse it."""
        costs = {limit_of(action, filtered=filtered): 1}
        if action in _INSTANCE_LIMITS:
            costs[_INSTANCE_LIMITS[action]] = instances
        needed = [(self._bucket(action, limit, now_s), cost) for limit, cost in costs.items()]
        self.calls[action] += 1
        if any(bucket.tokens < cost for bucket, cost in needed):
            self.throttled[action] += 1
            return False
        for bucket, cost in needed:
            bucket.tokens -= cost
        return True

    def _bucket(self, action: str, limit: Limit, now_s: float) -> _Bucket:
        bucket = self._buckets.setdefault((action, limit), _Bucket(limit.capacity, now_s))
        if now_s > bucket.filled_at_s:
            refill = (now_s - bucket.filled_at_s) * limit.refill_per_s
            bucket.tokens = min(limit.capacity, bucket.tokens + refill)
            bucket.filled_at_s = now_s
        return bucket


@dataclass
class _Bucket:
    tokens: float
    filled_at_s: float
