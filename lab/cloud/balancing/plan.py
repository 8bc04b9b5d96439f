"""The listeners and targets that the load balancer must serve, read from moto.

This module uses no network.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from moto.ec2.models import ec2_backends
from moto.elbv2.models import ELBv2Backend, FakeAction, FakeListener, elbv2_backends

from lab.cloud.balancing.balancer_api import AddressedLoadBalancer, ProbedTargetGroup
from lab.cloud.balancing.targets import HealthCheck
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.zonal_shifts import avoided_zone

Endpoint = tuple[str, int]
"""An address and a port where a load balancer listens."""

WeightedGroups = tuple[tuple[str, int], ...]
"""The ARNs of target groups, each with its weight."""


class TargetKey(NamedTuple):
    """Identifies a target. It has the group, because a target may be in several target groups."""

    group_arn: str
    target_id: str


@dataclass(frozen=True)
class Target:
    """A registered target: its address, and how to check its health.

    A stopped or terminated instance has no address, so packets to it are lost.
    """

    address: str | None
    port: int
    check: HealthCheck


@dataclass(frozen=True)
class Group:
    """The settings of a target group, without its targets.

    - `draining` has the ids of deregistered targets whose delay has not ended.
    - `preserves_client_address`: a target that reaches itself gets no answer.
    - `ends_connections_of_unhealthy`: an unhealthy target loses its open connections.
    - `ends_connections_after_draining`: a deregistered target loses them after its delay.
    """

    draining: frozenset[str]
    preserves_client_address: bool
    ends_connections_of_unhealthy: bool
    ends_connections_after_draining: bool


@dataclass(frozen=True)
class Plan:
    """All listeners, targets and target groups at one moment.

    - `listeners` has the target groups to which each endpoint forwards.
    - `targets` has the targets of these groups that may get new connections.
    - `groups` has the settings of these groups, by their ARN.
    - `avoided` has the instances to which an endpoint sends nothing, because of a zonal shift.
    """

    listeners: dict[Endpoint, WeightedGroups]
    targets: dict[TargetKey, Target]
    groups: dict[str, Group]
    avoided: dict[Endpoint, frozenset[str]] = field(default_factory=dict)


def current(second_s: float) -> Plan:
    """Return the plan for the current state of the API.

    The plan has only the target groups to which a listener forwards. The times of their health
    checks are multiplied by `second_s`.
    """
    elbv2 = elbv2_backends[ACCOUNT][REGION]
    listeners = _listeners(elbv2)
    used_arns: set[str] = set()
    for weighted_groups in listeners.values():
        used_arns.update(arn for arn, _ in weighted_groups)
    targets: dict[TargetKey, Target] = {}
    groups: dict[str, Group] = {}
    for group in list(elbv2.target_groups.values()):
        if group.arn not in used_arns or not isinstance(group, ProbedTargetGroup):
            continue
        check = _check(group, second_s)
        # Read the targets before the draining ones, so that a target which is deregistered
        # meanwhile is not missing in both.
        for target in group.served():
            target_id = target["Id"]
            address = _address(group, target_id)
            key = TargetKey(group.arn, target_id)
            port = int(target["Port"])
            targets[key] = Target(address, port, check)
        groups[group.arn] = _settings(group)
    return Plan(listeners, targets, groups, _avoided(elbv2, listeners))


def _avoided(elbv2: ELBv2Backend, endpoints: Iterable[Endpoint]) -> dict[Endpoint, frozenset[str]]:
    avoided: dict[Endpoint, frozenset[str]] = {}
    for balancer in list(elbv2.load_balancers.values()):
        if isinstance(balancer, AddressedLoadBalancer) and (zone := avoided_zone(balancer.arn)):
            instances = ec2_backends[ACCOUNT][REGION].all_instances()
            there = frozenset(one.id for one in instances if one.placement.zone == zone)
            own = (one for one in endpoints if one[0] in balancer.private_addresses.values())
            avoided |= dict.fromkeys(own, there)
    return avoided


def _listeners(elbv2: ELBv2Backend) -> dict[Endpoint, WeightedGroups]:
    """Return the endpoints to listen on, each with its target groups.

    Only TCP listeners of network load balancers count. Each has one endpoint for each private
    address of its load balancer.
    """
    listeners: dict[Endpoint, WeightedGroups] = {}
    for balancer in list(elbv2.load_balancers.values()):
        if not isinstance(balancer, AddressedLoadBalancer) or balancer.type != "network":
            continue
        for listener in list(balancer.listeners.values()):
            if listener.protocol == "TCP":
                for address in balancer.private_addresses.values():
                    endpoint = (address, int(listener.port))
                    listeners[endpoint] = _forwarded(listener)
    return listeners


def _settings(group: ProbedTargetGroup) -> Group:
    """Read the target group's settings from its attributes. A missing attribute is off."""

    def enabled(attribute: str) -> bool:
        """Return whether `ATTRIBUTE.enabled` is true, as a boolean or as a text in any case."""
        value = group.attributes.get(f"{attribute}.enabled")
        return str(value).lower() == "true"

    return Group(
        draining=frozenset(group.draining()),
        preserves_client_address=enabled("preserve_client_ip"),
        ends_connections_of_unhealthy=enabled(
            "target_health_state.unhealthy.connection_termination"
        ),
        ends_connections_after_draining=enabled("deregistration_delay.connection_termination"),
    )


def forget_ended(key: TargetKey) -> None:
    """Deregister a target whose instance is terminated. A stopped instance stays registered."""
    elbv2 = elbv2_backends[ACCOUNT][REGION]
    group = elbv2.target_groups.get(key.group_arn)
    if not isinstance(group, ProbedTargetGroup) or group.target_type != "instance":
        return
    ec2 = ec2_backends[ACCOUNT][REGION]
    instance = ec2.get_instance_by_id(key.target_id)
    if instance is None or instance.state == "terminated":
        group.deregister([{"Id": key.target_id}])


def _forwarded(listener: FakeListener) -> WeightedGroups:
    """Return the target groups to which the listener's default actions forward."""
    groups: list[tuple[str, int]] = []
    for action in listener.default_actions:
        groups.extend(_groups_of(action))
    return tuple(groups)


def _groups_of(action: FakeAction) -> list[tuple[str, int]]:
    """Return the ARN and the weight of each target group of an action.

    The weight is 1 by default. The list is empty if the action names no target group.
    """
    if "ForwardConfig" in action.data:
        groups = action.data["ForwardConfig"].get("TargetGroups", [])
        weighted = []
        for group in groups:
            arn = group["TargetGroupArn"]
            weight = int(group.get("Weight", 1))
            weighted.append((arn, weight))
        return weighted
    if "TargetGroupArn" in action.data:
        return [(action.data["TargetGroupArn"], 1)]
    return []


def _address(group: ProbedTargetGroup, target_id: str) -> str | None:
    """Return the target's IP address, or None if its instance is stopped or gone."""
    if group.target_type == "ip":
        return target_id
    ec2 = ec2_backends[ACCOUNT][REGION]
    instance = ec2.get_instance_by_id(target_id)
    # An instance that is shutting down still answers for a while. As in AWS, the health checks find
    # its end.
    if instance is None or instance.state in ("stopped", "terminated"):
        return None
    return str(instance.private_ip)


def _check(group: ProbedTargetGroup, second_s: float) -> HealthCheck:
    """Return the target group's health check, with its times multiplied by `second_s`.

    A port that is not a number, such as `traffic-port`, becomes None. Missing settings get these
    defaults: the protocol TCP, the path `/`, and the HTTP codes 200 to 399.
    """
    port = str(group.health_check_port)
    matcher = getattr(group, "matcher", None) or {}
    check_port = int(port) if port.isdecimal() else None
    return HealthCheck(
        protocol=group.health_check_protocol or "TCP",
        port=check_port,
        path=group.health_check_path or "/",
        codes=matcher.get("HttpCode", "200-399"),
        interval_s=int(group.health_check_interval_seconds) * second_s,
        timeout_s=int(group.health_check_timeout_seconds) * second_s,
        healthy_after=int(group.healthy_threshold_count),
        unhealthy_after=int(group.unhealthy_threshold_count),
    )
