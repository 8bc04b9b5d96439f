"""The zones that a group of workers names, and what they mean for volumes and for a lost zone."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from functions.domain.objects.printable import excerpt, quoted
from regrow.basics.errors import DeploymentError

_ZONE = re.compile(r"[a-z]|[a-z][a-z0-9-]{1,60}[0-9][a-z]")


def read_zones(path: str, given: object, wrong: list[str]) -> tuple[str, ...]:
    """Return the zones as typed, in lower case. Add each mistake to `wrong`."""
    entries = given.split(",") if isinstance(given, str) else given
    if isinstance(entries, list) and all(isinstance(entry, str) for entry in entries):
        zones = tuple(entry.strip().lower() for entry in entries)
        if zones and all(map(_ZONE.fullmatch, zones)):
            return zones
    wrong.append(
        f'{path} is {quoted(given)}; it must be a list of zones, such as ["a", "b"] or '
        '["us-east-1a"]. Without this field, the group uses all zones of the cluster'
    )
    return ()


def full_names(
    group: str, typed: Sequence[str], of_cluster: Sequence[str], region: str
) -> tuple[str, ...]:
    """Return the zones in the cluster's order, so that another spelling changes no stack."""
    zones = [region + zone if len(zone) == 1 else zone for zone in typed]
    for zone in zones:
        if zone not in of_cluster:
            raise DeploymentError(
                f"workers.{group}.zones has {excerpt(zone)}, where the cluster has no subnet; "
                f"its zones are {', '.join(of_cluster)}"
            )
        if zones.count(zone) > 1:
            raise DeploymentError(f"workers.{group}.zones has {zone} twice; name each zone once")
    return tuple(zone for zone in of_cluster if zone in zones)


@dataclass(frozen=True)
class Spread:
    """Where a group may have workers. `parameters` are those of its stack, with defaults."""

    name: str
    zones: tuple[str, ...]
    parameters: Mapping[str, str]
    is_autoscaled: bool

    @property
    def fewest(self) -> int:
        return int(self.parameters["Minimum" if self.is_autoscaled else "DesiredCount"])

    @property
    def most(self) -> int:
        return int(self.parameters["Maximum" if self.is_autoscaled else "DesiredCount"])

    @property
    def serves_each_zone(self) -> bool:
        """Auto Scaling launches in the emptiest zone, and AZRebalance evens out the rest.

        The Cluster Autoscaler cannot choose among a group's zones.
        """
        return (self.most if len(self.zones) == 1 else self.fewest) >= len(self.zones)

    @property
    def blocking_taints(self) -> set[str]:
        taints = filter(None, self.parameters["NodeTaints"].split(","))
        return {taint for taint in taints if not taint.endswith(":PreferNoSchedule")}


def volume_warnings(groups: Sequence[Spread]) -> Iterator[str]:
    """Name each group whose pods can make a volume in a zone that may later have no worker."""
    for group in groups:
        served = {
            zone
            for other in groups
            if other.serves_each_zone and other.blocking_taints <= group.blocking_taints
            for zone in other.zones
        }
        unserved = [zone for zone in group.zones if zone not in served]
        if group.most and unserved:
            size = "minimum" if group.is_autoscaled else "count"
            yield (
                f"workers.{group.name} has {size} = {group.fewest} for {len(group.zones)} zones. "
                f"So a renewal or a death can leave {' or '.join(unserved)} without a worker, and "
                "a pod with an EBS volume there stays Pending. Give each such zone a group with "
                f'count = 1 and zones = ["{unserved[0]}"], or raise {size} to {len(group.zones)}: '
                "see `regrow runbook docs/workloads.md`."
            )


def lost_zone_warning(groups: Sequence[Spread]) -> str | None:
    """Return a warning if `survive_zones` cannot make up for the workers of a lost zone."""
    used = [group for group in groups if group.most]
    growing = {zone for group in used if group.is_autoscaled for zone in group.zones}
    if not used or len(growing) > 1 or any(len(group.zones) > 1 for group in used):
        return None
    return (
        "Each group that has workers has only one zone. So despite survive_zones, no other zone "
        "replaces the workers of a lost one. Keep room for their pods, or add a group with "
        "several zones."
    )
