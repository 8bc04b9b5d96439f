"""Decide when too many machines are unhealthy at once. Pure functions.

The cause is then probably a zone, the network or the API server, and replacing machines would make
it worse. So an open circuit breaker stops all repairs. It closes by itself. Regrow still cleans up
machines that EC2 reports as terminated or stopped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Set
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import itemgetter

from functions import setting_defaults as rows
from functions.domain.objects.resources import Group, InstanceId, Role
from functions.domain.policy.repair_policy import RepairRecord

# A circuit breaker stays open for this time after its reason was last seen.
# The time is long enough for kubelets that recover one after another.
OPEN_FOR = timedelta(minutes=3)
LEASES_SCOPE = "kubelets"
# With this number of unhealthy machines or fewer, a zone does not count as failed.
# The node lifecycle controller of Kubernetes also needs at least three.
_SMALL_ZONE = 2
GIVEN_UP_AFTER = timedelta(hours=1)
# Failures that begin so far apart are no sign of a common cause.
_UNRELATED_AFTER = timedelta(minutes=15)


@dataclass(frozen=True)
class InstanceHealth:
    """The health of one machine that should be in service.

    `is_unhealthy` means that it runs but has a problem. `is_unavailable` means that its group lacks
    it now, because it is unhealthy, leaving, dead or not in service yet. `is_given_up` means that
    it has been unhealthy for an hour, or that a reboot has not helped.
    """

    instance: InstanceId
    group: str
    zone: str
    is_unhealthy: bool = False
    is_unavailable: bool = False
    unhealthy_since: datetime | None = None
    is_given_up: bool = False
    role: Role | None = field(default=Role.WORKER, compare=False)


@dataclass(frozen=True)
class Limits:
    """How many machines may be unhealthy at once while Regrow still repairs them.

    - `group_percent`: the limit for a group.
    - `group_floor`: this many machines of a group may always be unavailable. Otherwise small groups
      could not be repaired. Karpenter's limit of 20 % blocked pools of 3 to 5 (karpenter issue
      2134).
    - `zone_percent`: a circuit breaker opens at this share, as in Kubernetes (55 % of a zone).
    - `cluster_percent`: the same for the cluster, as in Gardener's dependency-watchdog (60 % of all
      leases).
    - `replaced_an_hour`: how many machines of a group Regrow replaces within an hour.
    """

    group_percent: int = rows.MAX_UNAVAILABLE_PERCENT.default
    group_floor: int = rows.MAX_UNAVAILABLE_COUNT.default
    zone_percent: int = 55
    cluster_percent: int = 60
    replaced_an_hour: int = rows.REPLACED_AN_HOUR.default

    def max_unavailable(self, size: int) -> int:
        """Return how many machines of a group of this size may be unavailable at once."""
        by_percent = self.group_percent * size // 100
        return max(self.group_floor, by_percent)


@dataclass(frozen=True)
class ClusterHealth:
    """The facts about other machines that can stop the repair of one machine.

    `repair_records` has the records of all machines. `instance_refresh_running` is about the group
    of the one machine.
    """

    open_breakers: tuple[CircuitBreaker, ...] = ()
    repair_records: tuple[RepairRecord, ...] = ()
    instance_refresh_running: bool = False
    machines: tuple[InstanceHealth, ...] = ()
    # The workers that a renewal drains, and those that report the same condition as the one
    # machine.
    renewed: frozenset[InstanceId] = frozenset()
    alike: frozenset[InstanceId] = frozenset()


@dataclass(frozen=True)
class CircuitBreaker:
    """An open circuit breaker. Regrow repairs no machine in its scope.

    The scope is `cluster`, `kubelets`, `zone NAME` or `group NAME`. It stays open at least until
    `until`. The record of the zones gives the scopes `impaired ZONE` and `shifted ZONE GROUP`.
    """

    scope: str
    reason: str
    until: datetime

    @property
    def closes_when(self) -> str:
        """Return the end of a sentence such as "repairs continue when …"."""
        if self.is_about_avoided_zone:
            return "the zone is used again"
        condition = "fewer machines are unavailable"
        if self.scope == LEASES_SCOPE:
            condition = "the API server says again which kubelets are alive"
        return f"{condition}, at {self.until:%T} UTC at the earliest"

    @property
    def is_about_avoided_zone(self) -> bool:
        return self.scope.startswith(("impaired ", "shifted "))

    def applies_to(self, group: str | None, zone: str, at: datetime) -> bool:
        """Return whether the circuit breaker stops repairs in this group or zone at this time."""
        scopes = ("cluster", LEASES_SCOPE, f"zone {zone}", f"group {group}")
        avoided = (f"impaired {zone}", f"shifted {zone} {group}")
        return at < self.until and self.scope in (*scopes, *avoided)


def exceeded_limit(
    affected: Set[InstanceId], group: Group, machines: Iterable[InstanceHealth], limits: Limits
) -> int | None:
    """Return the limit that so many machines exceed: in this group, or among all of its role.

    Otherwise a cause that reaches one machine of each zone's group would look like three accidents.
    """
    of_role = [one for one in machines if one.role is group.role]
    for scope in ([one for one in of_role if one.group == group.name], of_role):
        limit = limits.max_unavailable(len(scope))
        if sum(one.instance in affected for one in scope) > limit:
            return limit
    return None


def leases_unreadable(at: datetime) -> CircuitBreaker:
    """Return the circuit breaker that opens if the API server returns no Leases.

    Kubelets may have been unable to renew their Leases. Then they seem silent although they work.
    """
    reason = "the API server could not say which kubelets are alive"
    return CircuitBreaker(LEASES_SCOPE, reason, at + OPEN_FOR)


def find_open_breakers(
    machines: Collection[InstanceHealth], limits: Limits, at: datetime
) -> tuple[CircuitBreaker, ...]:
    """Return each circuit breaker that must open, the one with the widest scope first.

    - The cluster's breaker opens if at least 2 machines and `cluster_percent` of all are unhealthy.
    - A zone's breaker opens if at least 3 machines and `zone_percent` of the zone are unhealthy.
    - A group's breaker opens if the group has an unhealthy machine, and more than `max_unavailable`
      machines are unavailable.

    For the cluster and the zones, only machines in service count. A machine that has ended or is
    new is silent for another reason. Machines that were given up long before the next failure
    count apart from it, so that they do not stop all later repairs.
    """
    waves = _waves(machines)
    breakers: dict[str, CircuitBreaker] = {}
    for wave in waves:
        apart = set().union(*waves) - wave
        counted = [one for one in machines if one.instance not in apart]
        breakers |= {one.scope: one for one in _open_breakers(counted, limits, at)}
    return tuple(breakers.values())


def _waves(machines: Iterable[InstanceHealth]) -> list[set[InstanceId]]:
    """Return the unhealthy machines that may share a cause, the earliest first."""
    failures = [(one.unhealthy_since, one) for one in machines if one.unhealthy_since]
    waves: list[set[InstanceId]] = [set()]
    last, are_given_up = None, True
    for since, machine in sorted(failures, key=itemgetter(0)):
        if last and are_given_up and since - last >= _UNRELATED_AFTER:
            waves.append(set())
        waves[-1].add(machine.instance)
        last, are_given_up = since, are_given_up and machine.is_given_up
    return waves


def _open_breakers(
    machines: Collection[InstanceHealth], limits: Limits, at: datetime
) -> tuple[CircuitBreaker, ...]:
    until = at + OPEN_FOR
    breakers: list[CircuitBreaker] = []
    unhealthy = [machine for machine in machines if machine.is_unhealthy]
    serving = [
        machine for machine in machines if machine.is_unhealthy or not machine.is_unavailable
    ]
    count = len(unhealthy)
    reaches_cluster_limit = 100 * count >= limits.cluster_percent * len(serving)
    if count > 1 and reaches_cluster_limit:
        reason = (
            f"{count} of {len(serving)} machines are unhealthy at once, so the cause is "
            "probably the API server or the network"
        )
        breakers.append(CircuitBreaker("cluster", reason, until))

    zone_sizes = Counter(machine.zone for machine in serving)
    unhealthy_by_zone = Counter(machine.zone for machine in unhealthy)
    for zone, count in sorted(unhealthy_by_zone.items()):
        size = zone_sizes[zone]
        reaches_zone_limit = 100 * count >= limits.zone_percent * size
        if count > _SMALL_ZONE and reaches_zone_limit:
            reason = (
                f"{count} of {size} machines in {zone} are unhealthy at once, so the cause is "
                "probably the zone"
            )
            scope = f"zone {zone}"
            breakers.append(CircuitBreaker(scope, reason, until))

    group_sizes = Counter(machine.group for machine in machines)
    unavailable_by_group = Counter(machine.group for machine in machines if machine.is_unavailable)
    for group in sorted({machine.group for machine in unhealthy}):
        size = group_sizes[group]
        count = unavailable_by_group[group]
        limit = limits.max_unavailable(size)
        if count > limit:
            reason = (
                f"{count} of {size} machines of {group} are unavailable, which is more than the "
                f"limit of {limit}"
            )
            scope = f"group {group}"
            breakers.append(CircuitBreaker(scope, reason, until))
    return tuple(breakers)
