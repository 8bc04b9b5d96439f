"""Availability Zones: an impaired one, zonal shifts, and the majority of etcd. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.etcd.quorum import quorum_size
from functions.domain.objects.resources import Group, InstanceId

# Kubernetes calls a zone partially disrupted at the same share.
_SILENT_PERCENT = 55
_LEAST_SILENT = 2
# After this time, the larger size of a group counts as the operator's choice.
_SURPLUS_SHOWN_FOR = timedelta(days=1)


class ShiftKind(Enum):
    """Who has started a zonal shift. The first two are Regrow's own, by their cause."""

    IMPAIRMENT = "impairment"
    FAILED_LAUNCHES = "failed-launches"
    OPERATOR = "operator"
    AUTOSHIFT = "autoshift"
    PRACTICE_RUN = "practice-run"


@dataclass(frozen=True)
class ZonalShift:
    """`resource` is the ARN of a group or a load balancer. An autoshift has no id and no end.

    Of several shifts of one resource, AWS applies only one.
    """

    resource: str
    zone: str
    kind: ShiftKind
    is_applied: bool = True
    id: str = ""
    until: datetime | None = None

    @property
    def is_own(self) -> bool:
        return self.kind in (ShiftKind.IMPAIRMENT, ShiftKind.FAILED_LAUNCHES)

    @property
    def reports_trouble(self) -> bool:
        """Return whether the operator or AWS says with it that the zone is bad."""
        return self.kind in (ShiftKind.OPERATOR, ShiftKind.AUTOSHIFT)


@dataclass(frozen=True)
class Impairment:
    """A zone whose machines are silent. It is only suspected until a second check confirms it.

    `recovers_since` is when half of its machines were Ready again, or when none was left. Dead
    hosts do not count for that.
    """

    zone: str
    since: datetime
    evidence: str
    is_confirmed: bool = False
    recovers_since: datetime | None = None


@dataclass(frozen=True)
class Swap:
    """A worker leaves standby, and `replacement` is terminated for it.

    `desired` is the capacity that their group has before and afterwards. `replacement` is no
    instance's id until one is chosen. If no replacement has come, Regrow only lowers the capacity,
    and `lowered_from` is the one that it found. It repeats that call only at the same capacity.
    """

    group: str
    worker: InstanceId
    replacement: InstanceId
    desired: int
    at: datetime
    lowered_from: int = 0


@dataclass(frozen=True)
class Surplus:
    """Regrow has given up shrinking a group after a worker's return from standby.

    `desired` is the capacity that the group had before. `reasons` are texts for the alert.
    """

    group: str
    desired: int
    reasons: tuple[str, ...]
    at: datetime

    def lasts_in(self, group: Group, now: datetime) -> bool:
        is_larger = group.name == self.group and group.desired > max(self.desired, group.min_size)
        return is_larger and now - self.at < _SURPLUS_SHOWN_FOR


@dataclass(frozen=True)
class ZoneRecord:
    """What only the zone pass writes.

    - `shifts`: those of the cluster's resources, as they were last read.
    - `standby`: when Regrow asked to put each of these workers into standby.
    - `suspended`: the groups in which Regrow has suspended AZRebalance.
    - `terminated_at`: when Regrow terminated silent standby workers, within the last hour.
    - `swapped_at`: the same for healthy replacements.
    - `outrun`: standby workers whose replacement has ended, but whose room another has taken.
    - `ended_at`: when the last impairment ended.
    - `dead_hosts`: since when each counts as one, for a pass that cannot read the status checks.
    - `not_ready_seen`: when Regrow first saw each of these reports Ready=False of a kubelet.
    - `surpluses`: at most one for each group.
    """

    impairment: Impairment | None = None
    shifts: tuple[ZonalShift, ...] = ()
    standby: Mapping[InstanceId, datetime] = field(default_factory=dict, hash=False)
    swaps: tuple[Swap, ...] = ()
    suspended: tuple[str, ...] = ()
    terminated_at: tuple[datetime, ...] = ()
    ended_at: datetime | None = None
    version: int = 0
    swapped_at: tuple[datetime, ...] = ()
    outrun: tuple[InstanceId, ...] = ()
    dead_hosts: Mapping[InstanceId, datetime] = field(default_factory=dict, hash=False)
    not_ready_seen: Mapping[str, datetime] = field(default_factory=dict, hash=False)
    surpluses: tuple[Surplus, ...] = ()

    @property
    def needs_pass(self) -> bool:
        return bool(self.impairment or self.shifts or self.standby or self.swaps or self.suspended)

    @property
    def impaired_zone(self) -> str | None:
        return self.impairment.zone if self.impairment and self.impairment.is_confirmed else None

    @property
    def is_dark(self) -> bool:
        return self.impairment is not None and self.impairment.recovers_since is None

    def lasting_surpluses(self, groups: Collection[Group], now: datetime) -> tuple[Surplus, ...]:
        return tuple(s for s in self.surpluses if any(s.lasts_in(one, now) for one in groups))

    def applied_shift(self, resource: str) -> ZonalShift | None:
        return next((s for s in self.shifts if s.resource == resource and s.is_applied), None)


def silent_zones(zone_of: Mapping[InstanceId, str], silent: Set[InstanceId]) -> list[str]:
    """Return the zones in which too many machines are silent for a fault of single hosts."""
    sizes = Counter(zone_of.values())
    counts = Counter(zone_of[machine] for machine in silent & zone_of.keys())
    return sorted(
        zone
        for zone, count in counts.items()
        if count >= _LEAST_SILENT and 100 * count >= _SILENT_PERCENT * sizes[zone]
    )


def majority_warnings(zones: Iterable[str], wanted: int = 0) -> list[str]:
    """`zones` has the zone of each control plane. `wanted` counts if some are missing."""
    counts = Counter(zones)
    total = max(wanted, counts.total())
    warnings = (zone_warning(zone, count, total) for zone, count in counts.items() if zone)
    return [warning for warning in warnings if warning]


def zone_warning(zone: str, in_zone: int, control_planes: int) -> str | None:
    """Return a warning if `zone`, with `in_zone` of the control planes, holds their majority.

    Regrow cannot restore etcd while such a zone is away, because its machines may still run.
    """
    if in_zone < quorum_size(control_planes):
        return None
    if control_planes == 1:
        held, advice = "the only control plane", "Use three control planes in three zones."
    else:
        held, advice = (
            f"{in_zone} of {control_planes} control planes",
            "Spread them over three zones.",
        )
    return (
        f"{zone} holds {held}. While that zone is unreachable, etcd has no quorum, and Regrow "
        f"restores nothing. {advice}"
    )
