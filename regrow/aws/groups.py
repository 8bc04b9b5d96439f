"""Reads Auto Scaling groups, as DescribeAutoScalingGroups returns them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from regrow.aws import names
from regrow.aws.lookups import listed

Group = dict[str, Any]


def group_named(name: str, autoscaling: Any) -> Group | None:
    answer = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    return next(iter(answer["AutoScalingGroups"]), None)


def groups_with(filters: dict[str, list[str]], autoscaling: Any) -> list[Group]:
    """A filter has a name such as `tag:regrow:cluster`. Without any, this reads all groups."""
    return listed(autoscaling, "describe_auto_scaling_groups", "AutoScalingGroups[]", filters)


def control_planes(
    cluster: str, autoscaling: Any, states: Collection[str] = ("InService",)
) -> list[str]:
    """Return the instance ids in these lifecycle states, for a cluster of `regrow create`."""
    group = group_named(names.group(cluster), autoscaling)
    members = group["Instances"] if group else ()
    return [one["InstanceId"] for one in members if one["LifecycleState"] in states]
