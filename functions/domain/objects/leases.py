"""Find out for how long each kubelet has not renewed its Lease. Pure.

The time in a Lease comes from its machine, whose clock may be wrong. So Regrow only asks whether a
Lease has changed, and measures by its own clock. Each change gives the Lease a resourceVersion
above all earlier ones (Kubernetes, "API concepts"). So Regrow needs to remember only the highest
version of each reading, however many Nodes there are.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.objects.resources import InstanceId

CHECK_EVERY = timedelta(seconds=10)
# By default, a kubelet renews its Lease every 10 s. So it has missed two renewals by then.
SILENT_AFTER = timedelta(seconds=25)
# Kubernetes itself evicts the pods of an unreachable Node after this time.
DEFAULT_TOLERATION = timedelta(minutes=5)
_DEFAULT_DURATION = timedelta(seconds=40)
# After a longer gap between two readings, the API server may have been away for the kubelets too.
_LONGEST_GAP = timedelta(seconds=35)


@dataclass(frozen=True)
class Lease:
    """The Lease of a Node. The kubelet renews it four times within its `duration`."""

    node_name: str
    version: int
    renewed_at: datetime
    duration: timedelta = _DEFAULT_DURATION

    @property
    def silent_after(self) -> timedelta:
        return SILENT_AFTER * max(1, self.duration / _DEFAULT_DURATION)


@dataclass(frozen=True)
class LeaseReading:
    """At this time, no Lease had a higher version."""

    at: datetime
    version: int


@dataclass(frozen=True)
class LateLease:
    """A Lease that has missed a renewal."""

    lease: Lease
    unchanged_for: timedelta

    @property
    def silent_in(self) -> timedelta:
        return self.lease.silent_after - self.unchanged_for

    @property
    def is_silent(self) -> bool:
        return self.silent_in <= timedelta(0)

    @property
    def is_recent(self) -> bool:
        """Return False once Kubernetes is about to evict the pods itself."""
        return self.unchanged_for < DEFAULT_TOLERATION


def add_reading(
    earlier: Sequence[LeaseReading], leases: Collection[Lease], at: datetime
) -> tuple[LeaseReading, ...]:
    """Return the readings to keep, oldest first.

    They begin anew after a gap, and if the versions have fallen, as after a restore of etcd.
    """
    new = LeaseReading(at, max((lease.version for lease in leases), default=0))
    if not earlier or at - earlier[-1].at > _LONGEST_GAP or new.version < earlier[-1].version:
        return (new,)
    kept_since = at - DEFAULT_TOLERATION - _LONGEST_GAP
    return (*(reading for reading in earlier if reading.at >= kept_since), new)


def late_leases(
    leases: Collection[Lease], readings: Sequence[LeaseReading], at: datetime
) -> tuple[LateLease, ...]:
    """Return the late Leases. `at` is the time just before they were read."""
    late = []
    for lease in leases:
        seen = (reading.at for reading in readings if reading.version >= lease.version)
        unchanged_for = at - next(seen, at)
        if unchanged_for >= lease.silent_after / 2:
            late.append(LateLease(lease, unchanged_for))
    return tuple(late)


def unreachable_key(machine: InstanceId, renewed_at: datetime) -> str:
    """Return the key of the flag which says that two witnesses have found a machine silent.

    The key has the time of the Lease, so that the flag ends with the next renewal.
    """
    return f"unreachable#{machine}#{renewed_at.isoformat()}"
