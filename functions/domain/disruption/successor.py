"""What Regrow can know about the worker that a group launches in place of another. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.disruption.other_workers import lasting_taints
from functions.domain.disruption.outdated import Launches, why_outdated
from functions.domain.objects.node_selectors import HOSTNAME_LABEL
from functions.domain.objects.resources import Group, Instance, InstanceId, Node

# A group that has not begun a launch by then has failed to.
LAUNCHED_WITHIN = timedelta(minutes=1)
_JOINS_WITHIN = timedelta(minutes=10)
# Drivers remove their taints from a new Node, and report its devices, within this time.
_SETTLES_WITHIN = timedelta(minutes=2)
_ZONE_LABELS = {
    "topology.kubernetes.io/zone",
    "topology.ebs.csi.aws.com/zone",
    "failure-domain.beta.kubernetes.io/zone",
}
_OF_EACH_LAUNCH = {
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
}


def is_joining(
    group: Group,
    own: InstanceId,
    instances: Mapping[InstanceId, Instance],
    nodes: Mapping[InstanceId, Node],
    now: datetime,
) -> bool:
    """Return whether another machine of the group is about to take pods.

    Without a launch hook, an instance is in service long before it has a Node.
    """

    def is_new(one: InstanceId) -> bool:
        instance, node = instances.get(one), nodes.get(one)
        if instance and now - instance.launched_at >= _JOINS_WITHIN:
            return False
        return not (node and node.ready) or now - (node.created_at or now) < _SETTLES_WITHIN

    others = (one for one in group.members if one.id != own)
    return any(one.pending or (one.in_service and is_new(one.id)) for one in others)


def current_nodes(
    group: Group,
    launches: Launches,
    instances: Mapping[InstanceId, Instance],
    nodes: Mapping[InstanceId, Node],
    now: datetime,
) -> list[Node]:
    """Return the group's Nodes that are like the next one. There are none if it has a choice."""
    types = {option.instance_type for option in launches.options}
    if len(types) > 1 or (launches.is_mixed and "" in types):
        return []
    known = [(one, instances[one.id]) for one in group.members if one.id in instances]
    return [
        nodes[member.id]
        for member, instance in known
        if member.in_service and member.id in nodes and types <= {"", instance.instance_type}
        if why_outdated(member, instance, launches, None, now) is None
    ]


def possible_nodes(current: Collection[Node], zones: Collection[str]) -> tuple[Node, ...]:
    """Return the least that the successor's Node offers, for each zone in which it may come.

    A label may be set by hand. So it counts only if two Nodes show it, and none lacks it.
    """
    if not current:
        return ()
    first, *others = current
    labels = {
        key: value
        for key, value in first.labels.items()
        if others or key in _OF_EACH_LAUNCH
        if all(other.labels.get(key) == value for other in others)
        if "zone" not in key
    }
    successor = replace(
        first,
        name="its successor",
        unschedulable=False,
        taints=tuple({taint for node in current for taint in lasting_taints(node)}),
        allocatable={
            name: min(node.allocatable.get(name, 0) for node in current)
            for name in first.allocatable
        },
    )
    labels[HOSTNAME_LABEL] = successor.name
    return tuple(
        replace(successor, labels=labels | dict.fromkeys(_ZONE_LABELS & first.labels.keys(), zone))
        for zone in zones
    )
