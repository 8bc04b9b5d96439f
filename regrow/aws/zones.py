"""Chooses the Availability Zones of a network."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from regrow.basics.errors import DeploymentError

LEAST = 2
MOST = 3
"""If the file gives no number of zones, a network gets MOST zones, and needs LEAST."""


def zones_of(subnets: Sequence[str], ec2: Any) -> tuple[str, ...]:
    """Return the zone of each subnet, in the same order."""
    answer = ec2.describe_subnets(SubnetIds=list(subnets))
    described = answer["Subnets"]
    zones = {subnet["SubnetId"]: subnet["AvailabilityZone"] for subnet in described}
    return tuple(zones[subnet] for subnet in subnets)


def choose_zones(
    has: tuple[str, ...],
    instance_types: Sequence[str],
    wanted: int | None,
    ec2: Any,
) -> tuple[str, ...]:
    """Return the zones that a network `has`, and more zones that offer all these instance types.

    Existing zones come first and always stay, even if there are more than `wanted`. New zones
    follow in alphabetical order.

    Without a wanted number there are three zones, or two if the region has no third suitable zone.
    Raises DeploymentError if too few zones are suitable.
    """
    most = wanted or MOST
    least = wanted or LEAST
    if len(has) >= most:
        return has
    suitable = _offering(instance_types, ec2)
    new = [zone for zone in suitable if zone not in has]
    zones = (*has, *new)[:most]
    if len(zones) < least:
        offered = ", ".join(suitable) or "no zone"
        type_names = " and ".join(instance_types)
        raise DeploymentError(
            f"network.zones is {least}, but {type_names} are offered together "
            f"in {offered}: use other instance types, fewer zones or another region"
        )
    return zones


def _offering(instance_types: Sequence[str], ec2: Any) -> list[str]:
    """Return the region's zones that offer all of these instance types, without Local Zones."""
    usual = [
        {"Name": "zone-type", "Values": ["availability-zone"]},
        {"Name": "state", "Values": ["available"]},
    ]
    zones = ec2.describe_availability_zones(Filters=usual)["AvailabilityZones"]
    by_zone = types_by_zone(instance_types, ec2)
    names = {zone["ZoneName"] for zone in zones}
    suitable = []
    for name in names:
        offered = by_zone[name]
        if offered.issuperset(instance_types):
            suitable.append(name)
    return sorted(suitable)


def types_by_zone(instance_types: Sequence[str], ec2: Any) -> defaultdict[str, set[str]]:
    """Return which of these instance types each zone offers, by the zone's name.

    Looking up a zone that offers none of them gives an empty set.
    """
    of_types = [{"Name": "instance-type", "Values": list(instance_types)}]
    paginator = ec2.get_paginator("describe_instance_type_offerings")
    pages = paginator.paginate(LocationType="availability-zone", Filters=of_types)
    by_zone = defaultdict(set)
    for page in pages:
        for offering in page["InstanceTypeOfferings"]:
            location = offering["Location"]
            by_zone[location].add(offering["InstanceType"])
    return by_zone
