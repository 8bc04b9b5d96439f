"""Extend moto's Elastic Load Balancing for network load balancers that really balance.

The extension adds their addresses, the draining of targets, and the measured health.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from ipaddress import IPv4Network
from typing import Any

from moto.ec2.models import EC2Backend
from moto.elbv2 import models
from moto.elbv2.exceptions import ValidationError
from moto.elbv2.models import (
    AvailabilityZone,
    ELBv2Backend,
    FakeHealthStatus,
    FakeLoadBalancer,
    FakeTargetGroup,
)

from lab.cloud.balancing.targets import DRAINING, NOT_REGISTERED, Health
from lab.cloud.extension import replace, replace_backend

HealthOf = Callable[[str, str], Health]
"""Returns the health of a registered target, by the target group's ARN and the target's id."""

_Target = dict[str, Any]
"""A target as the API describes it, with its `Id` and perhaps its `Port`."""

_Drain = tuple[_Target, float]
"""A deregistered target, and the monotonic time when its delay ends."""

# Elastic Load Balancing API reference, DescribeTags.
_MOST_DESCRIBED = 20

# Default attributes of a network load balancer's target groups that moto lacks.
_NETWORK_DEFAULTS = {
    "deregistration_delay.connection_termination.enabled": "false",
    "proxy_protocol_v2.enabled": "false",
    "target_health_state.unhealthy.connection_termination.enabled": "true",
}


class AddressedZone(AvailabilityZone):
    """A zone of a load balancer, with the load balancer's address in it."""

    def __init__(self, subnet: Any, private_address: str) -> None:
        super().__init__(subnet)
        self.load_balancer_addresses = [{"PrivateIPv4Address": private_address}]


class AddressedLoadBalancer(FakeLoadBalancer):
    """A load balancer with a private address in each subnet."""

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        if self.type == "network":
            self.enable_prefix_for_ipv6_source_nat = "off"
        self.private_addresses: dict[str, str] = {}
        """The address in each subnet, by subnet id. Only network load balancers have any."""

    @property
    def availability_zones(self) -> list[AvailabilityZone]:
        """The zone of each subnet, with the load balancer's address there if it has one."""
        return [self._zone(subnet) for subnet in self.subnets]

    def _zone(self, subnet: Any) -> AvailabilityZone:
        """Return the subnet's zone, with the load balancer's address if it has one there."""
        if subnet.id not in self.private_addresses:
            return AvailabilityZone(subnet)
        return AddressedZone(subnet, self.private_addresses[subnet.id])


class ProbedTargetGroup(FakeTargetGroup):
    """A target group with real health checks. Deregistered targets drain.

    `install` creates a subclass that sets these attributes:

    - `health_of` returns the measured health of a registered target.
    - `second_s` is the real length of one second of the deregistration delay.
    - `deregistration_s` is the deregistration delay of a new group, until a request changes it.
    """

    health_of: HealthOf
    second_s = 1.0
    deregistration_s = 300.0
    deregistration_lag_s = 0.0

    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self.attributes["deregistration_delay.timeout_seconds"] = f"{self.deregistration_s:.0f}"
        self.draining_until: dict[str, _Drain] = {}
        """Deregistered targets by id. An entry stays until its target is registered again."""
        self._served_until: dict[str, _Drain] = {}
        if self.protocol in ("TCP", "TLS", "UDP", "TCP_UDP"):
            self.attributes.update(_NETWORK_DEFAULTS)
            # NLB user guide, "Client IP preservation": it is off by default only for IP targets
            # with TCP or TLS.
            off_by_default = self.target_type == "ip" and self.protocol in ("TCP", "TLS")
            self.attributes["preserve_client_ip.enabled"] = "false" if off_by_default else "true"

    def register(self, targets: list[_Target]) -> None:
        """Register targets. A draining target stops draining.

        A target group for IP addresses accepts no instance.

        Source: API reference, TargetDescription.
        """
        if self.target_type == "ip":
            for target in targets:
                target_id = target["Id"]
                if target_id.startswith("i-"):
                    raise ValidationError(
                        f"The IP address '{target_id}' is not a valid IPv4 address"
                    )
        super().register(targets)
        for target in targets:
            self.draining_until.pop(target["Id"], None)
            self.terminated_targets.pop(target["Id"], None)

    def deregister(self, targets: list[_Target]) -> None:
        """Deregister targets. Each drains until the group's deregistration delay has ended.

        As AWS documents, it is not an error if a target is not registered. Auto Scaling and a
        function may deregister the same target at the same moment.
        """
        timeout_s = float(self.attributes["deregistration_delay.timeout_seconds"])
        delay_s = timeout_s * self.second_s
        until = time.monotonic() + delay_s
        for target in targets:
            target_id = target["Id"]
            known = self.targets.get(target_id)
            registered = self._same_target(known, target)
            if registered is not None:
                self.draining_until[target_id] = (registered, until)
                lags_until = time.monotonic() + self.deregistration_lag_s * self.second_s
                self._served_until[target_id] = (registered, lags_until)
                self.deregistered_targets[target_id] = registered
                self.targets.pop(target_id, None)

    def deregister_terminated_instances(self, instance_ids: list[str]) -> None:
        """Do nothing here, because the load balancer deregisters these instances later.

        It does so once EC2 has reported their end.
        """

    def _same_target(self, known: _Target | None, requested: _Target) -> _Target | None:
        """Return the known target if it also has the requested port.

        A target is an id and a port. Without a port, the group's own port applies (API reference,
        TargetDescription).
        """
        port = int(requested.get("Port") or self.port)
        if known is None:
            return None
        if int(known["Port"]) != port:
            return None
        return known

    def served(self) -> list[_Target]:
        """Return the targets of the load balancer's nodes, which learn of a deregistration late."""
        targets, now = dict(self.targets), time.monotonic()
        late = {name: one for name, (one, until) in dict(self._served_until).items() if now < until}
        return list((late | targets).values())

    def draining(self) -> dict[str, _Target]:
        """Return the deregistered targets whose deregistration delay has not ended, by id."""
        now = time.monotonic()
        draining = list(self.draining_until.items())
        return {target_id: target for target_id, (target, until) in draining if now < until}

    def health_for(
        self,
        target: _Target,
        ec2_backend: EC2Backend,  # noqa: ARG002
    ) -> FakeHealthStatus:
        """Return the target's entry in DescribeTargetHealth.

        A registered target has its measured health. A deregistered target is `draining` until its
        delay ends. Any other target is `unused`.
        """
        target_id = target["Id"]
        port = target.get("Port", self.port)
        health = NOT_REGISTERED
        known = self.targets.get(target_id)
        if registered := self._same_target(known, target):
            port = registered["Port"]
            health = type(self).health_of(self.arn, target_id)
        elif draining := self._same_target(self.draining().get(target_id), target):
            port = draining["Port"]
            health = DRAINING
        check_port = self.health_check_port
        if check_port == "traffic-port":
            check_port = str(port)
        return FakeHealthStatus(
            target_id, port, check_port, health.state, health.reason, health.description
        )


class BalancedELB(ELBv2Backend):
    """moto's Elastic Load Balancing with addresses for network load balancers.

    DescribeTargetHealth also lists draining targets, unless the request names targets.
    """

    def create_load_balancer(self, *arguments: Any, **settings: Any) -> FakeLoadBalancer:
        """Create a load balancer. A network load balancer gets an address in each subnet.

        The request may name the address in its subnet mappings. Otherwise a free address is chosen.
        """
        balancer = super().create_load_balancer(*arguments, **settings)
        if balancer.type == "network" and isinstance(balancer, AddressedLoadBalancer):
            mappings = settings.get("subnet_mappings") or []
            requested = {
                mapping["SubnetId"]: mapping.get("PrivateIPv4Address") for mapping in mappings
            }
            for subnet in balancer.subnets:
                address = requested.get(subnet.id)
                if not address:
                    address = self._free_address(subnet.cidr_block)
                balancer.private_addresses[subnet.id] = address
            # A world has no DNS, so the first address stands in for the name.
            balancer.dns_name = next(iter(balancer.private_addresses.values()), balancer.dns_name)
            # The status of a Service accepts only a real name.
            if balancer.name.startswith("k8s-"):
                balancer.dns_name += ".invalid"
        return balancer

    def describe_target_health(
        self, target_group_arn: str, targets: list[_Target]
    ) -> list[FakeHealthStatus]:
        """Return the health of these targets, or of all registered and draining targets."""
        group = self.target_groups.get(target_group_arn)
        if not targets and isinstance(group, ProbedTargetGroup):
            registered = list(group.targets.values())
            targets = [*registered, *group.draining().values()]
            if not targets:
                return []
        described: list[FakeHealthStatus] = super().describe_target_health(
            target_group_arn, targets
        )
        return described

    def describe_tags(self, resource_arns: list[str]) -> dict[str, dict[str, str]]:
        """Return the tags. The whole request fails if one resource does not exist."""
        if len(resource_arns) > _MOST_DESCRIBED:
            raise ValidationError(f"At most {_MOST_DESCRIBED} resources can be described at once")
        for arn in resource_arns:
            # moto finds a listener's default rule only in this way.
            if ":listener-rule/" in arn:
                self.describe_rules(None, [arn])
            else:
                self._get_resource_by_arn(arn)
        tags: dict[str, dict[str, str]] = super().describe_tags(resource_arns)
        return tags

    def _free_address(self, subnet_cidr: str) -> str:
        """Return the last free address of the subnet, because instances get the first ones.

        An address is free if no load balancer has it. The addresses of instances are not checked.
        The search covers the 250 addresses before the broadcast address.
        """
        used: set[str] = set()
        for balancer in self.load_balancers.values():
            if isinstance(balancer, AddressedLoadBalancer):
                used.update(balancer.private_addresses.values())
        network = IPv4Network(subnet_cidr)
        # The last address of the network is for broadcasts.
        from_the_end = (str(network[-number]) for number in range(2, 252))
        return next(address for address in from_the_end if address not in used)


def install(
    health_of: HealthOf,
    second_s: float = 1.0,
    deregistration_s: float = 300.0,
    deregistration_lag_s: float = 0.0,
) -> None:
    """Install this extension in moto. Call this before the first backend is created.

    `health_of` supplies the measured health, as `Balancer.health_of` does. `Balancer` explains
    `second_s`. `deregistration_s` is the deregistration delay of target groups that do not set one.
    """
    replace(models, "FakeLoadBalancer", AddressedLoadBalancer)
    probed = {
        "health_of": staticmethod(health_of),
        "second_s": second_s,
        "deregistration_s": deregistration_s,
        "deregistration_lag_s": deregistration_lag_s,
    }
    group_class = type("ProbedGroup", (ProbedTargetGroup,), probed)
    replace(models, "FakeTargetGroup", group_class)
    replace_backend(models.elbv2_backends, BalancedELB)
