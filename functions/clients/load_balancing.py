"""Elastic Load Balancing: find, register and deregister an instance.

The parameter `load_balancer` is the ARN of a target group, or the name of a classic load balancer.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, translate_errors
from functions.domain.objects.resources import InstanceId, Target, instance_id
from functions.errors import ConfigurationError, RetryableError

# Error codes for target groups, and for classic load balancers and their instances (API references,
# Errors). Registration accepts only `_DELETED`, because InvalidTarget may also mean that the
# instance is not running.
_DELETED = frozenset({"TargetGroupNotFound", "LoadBalancerNotFound"})
_GONE = _DELETED | {"InvalidTarget", "InvalidInstance"}
_SEARCH_WITHIN_S = 10
_NO_INSTANCES = (
    "{} does not take instances as targets. Use a target group of the type `instance`: Regrow "
    "cannot register machines by their address"
)
# Parts of an instance's description by a classic load balancer (API reference, InstanceState).
_CLASSIC_NOT_REGISTERED = "not currently registered"
_CLASSIC_DRAINING = "deregistration currently in progress"


class LoadBalancingClient:
    """`client` is a boto3 `elbv2` client.

    `classic` is a boto3 `elb` client, for classic load balancers.
    """

    def __init__(self, client: Any, classic: Any) -> None:
        self._client = client
        self._classic = classic

    def targets(self, instance: InstanceId, load_balancers: Iterable[str]) -> tuple[Target, ...]:
        """Return a target for each of these load balancers that still lists the instance."""
        targets = [self._target(instance, balancer) for balancer in load_balancers]
        return tuple(target for target in targets if target)

    def targets_in_vpc(
        self, instance: InstanceId, vpc: str, *, besides: Collection[str]
    ) -> Iterator[Target]:
        """Yield where the instance is a target in this VPC, and read no further than needed.

        Tags do not help here, because a controller may also fill a target group that it did not
        create. Raises RetryableError if the search takes too long for a pass.
        """
        ends_at = time.monotonic() + _SEARCH_WITHIN_S
        for load_balancer in self._load_balancers_in(vpc):
            if time.monotonic() > ends_at:
                raise RetryableError(f"{vpc} has too many load balancers to read all in time")
            if load_balancer not in besides and (target := self._target(instance, load_balancer)):
                yield target

    def _load_balancers_in(self, vpc: str) -> Iterator[str]:
        """Yield the target groups that can send requests to instances, then the classic ones."""
        for group in self._target_groups():
            if group.get("VpcId") == vpc and group["TargetType"] == "instance":
                yield group["TargetGroupArn"]
        with translate_errors("Elastic Load Balancing", "DescribeLoadBalancers"):
            pages = self._classic.get_paginator("describe_load_balancers").paginate()
            classic = list(pages.search("LoadBalancerDescriptions"))
        yield from (one["LoadBalancerName"] for one in classic if one.get("VPCId") == vpc)

    def _target_groups(self) -> list[dict[str, Any]]:
        with translate_errors("Elastic Load Balancing", "DescribeTargetGroups"):
            pages = self._client.get_paginator("describe_target_groups").paginate()
            return list(pages.search("TargetGroups[?LoadBalancerArns]"))

    def seconds_until_unhealthy(self) -> dict[str, int]:
        return {
            one["TargetGroupArn"]: one.get("HealthCheckIntervalSeconds", 0)
            * one.get("UnhealthyThresholdCount", 0)
            for one in self._target_groups()
        }

    def tags(self, load_balancer: str) -> dict[str, str] | None:
        """Return its tags, or None if it is gone. A call for several would fail with one gone."""
        with translate_errors("Elastic Load Balancing", "DescribeTags"), _is_success(_DELETED):
            if _is_classic(load_balancer):
                answer = self._classic.describe_tags(LoadBalancerNames=[load_balancer])
            else:
                answer = self._client.describe_tags(ResourceArns=[load_balancer])
            descriptions = answer["TagDescriptions"]
            tags = [tag for description in descriptions for tag in description.get("Tags", ())]
            return {tag["Key"]: tag.get("Value", "") for tag in tags}
        return None

    def register(self, instance: InstanceId, load_balancer: str) -> None:
        """Register the instance.

        Without permission, Regrow could not deregister it either. So this is not an error if the
        load balancer still sends it requests.
        """
        try:
            self._register(instance, load_balancer)
        except ConfigurationError:
            target = self._target(instance, load_balancer)
            if target is None or target.draining:
                raise

    def _register(self, instance: InstanceId, load_balancer: str) -> None:
        """Register the instance. It is success if the load balancer is gone.

        Raises ConfigurationError if a target group does not accept instances as targets.
        """
        if _is_classic(load_balancer):
            with (
                translate_errors("Elastic Load Balancing", "RegisterInstancesWithLoadBalancer"),
                _is_success(_DELETED),
            ):
                self._classic.register_instances_with_load_balancer(
                    LoadBalancerName=load_balancer, Instances=[{"InstanceId": instance}]
                )
            return
        # A draining target may have its own port. Register it again with that port.
        registered = self._registrations(instance, load_balancer)
        known_targets = [registration["Target"] for registration in registered]
        targets = known_targets or [{"Id": instance}]
        with translate_errors("Elastic Load Balancing", "RegisterTargets"), _is_success(_DELETED):
            try:
                self._client.register_targets(TargetGroupArn=load_balancer, Targets=targets)
            except ClientError as error:
                if error_code(error) == "ValidationError":
                    raise ConfigurationError(_NO_INSTANCES.format(load_balancer)) from error
                raise

    def deregister(self, instance: InstanceId, load_balancer: str) -> None:
        """Deregister the instance. It is success if it is unregistered or the balancer is gone.

        In a target group, this covers each port of the instance that is not draining yet.
        """
        if _is_classic(load_balancer):
            with (
                translate_errors("Elastic Load Balancing", "DeregisterInstancesFromLoadBalancer"),
                _is_success(_GONE),
            ):
                self._classic.deregister_instances_from_load_balancer(
                    LoadBalancerName=load_balancer, Instances=[{"InstanceId": instance}]
                )
            return
        registrations = self._registrations(instance, load_balancer)
        registered = [
            registration["Target"]
            for registration in registrations
            if registration["TargetHealth"]["State"] != "draining"
        ]
        if registered:
            with (
                translate_errors("Elastic Load Balancing", "DeregisterTargets"),
                _is_success(_GONE),
            ):
                self._client.deregister_targets(TargetGroupArn=load_balancer, Targets=registered)

    def health(self, target_group: str) -> dict[InstanceId, str]:
        """Return the state of each registered instance, such as `healthy` or `draining`.

        Raises ConfigurationError if the target group has a target that is not an instance.
        """
        with translate_errors("Elastic Load Balancing", "DescribeTargetHealth"):
            registrations = self._all_registrations(target_group)
        states = {
            registration["Target"]["Id"]: registration["TargetHealth"]["State"]
            for registration in registrations
        }
        if any(instance_id(target) is None for target in states):
            raise ConfigurationError(_NO_INSTANCES.format(target_group))
        return {InstanceId(target): state for target, state in states.items()}

    def _target(self, instance: InstanceId, load_balancer: str) -> Target | None:
        """Return the instance as a target, or None if it is not registered."""
        if _is_classic(load_balancer):
            return self._classic_target(instance, load_balancer)
        registrations = self._registrations(instance, load_balancer)
        states = {registration["TargetHealth"]["State"] for registration in registrations}
        if not states:
            return None
        all_ports_drain = states == {"draining"}
        return Target(load_balancer, draining=all_ports_drain)

    def _registrations(self, instance: InstanceId, target_group: str) -> list[dict[str, Any]]:
        """Return the health of the instance for each port with which it is registered.

        This reads all targets. A request for an instance without a port covers only the target
        group's own port (API reference, TargetDescription).
        """
        with translate_errors("Elastic Load Balancing", "DescribeTargetHealth"):
            try:
                registrations = self._all_registrations(target_group)
            except ClientError as error:
                if error_code(error) in _GONE:
                    return []
                raise
        return [
            registration
            for registration in registrations
            if registration["Target"]["Id"] == instance
        ]

    def _all_registrations(self, target_group: str) -> list[dict[str, Any]]:
        """Return the health of all targets. The caller must translate botocore's errors."""
        answer = self._client.describe_target_health(TargetGroupArn=target_group)
        return list(answer["TargetHealthDescriptions"])

    def _classic_target(self, instance: InstanceId, name: str) -> Target | None:
        """Return the instance as a target, or None if it is not registered.

        Only the description shows this, because unregistered and unhealthy instances have the same
        state.
        """
        with translate_errors("Elastic Load Balancing", "DescribeInstanceHealth"):
            try:
                answer = self._classic.describe_instance_health(
                    LoadBalancerName=name, Instances=[{"InstanceId": instance}]
                )
            except ClientError as error:
                if error_code(error) in _GONE:
                    return None
                raise
        for state in answer["InstanceStates"]:
            description = state["Description"]
            if _CLASSIC_NOT_REGISTERED not in description:
                return Target(name, draining=_CLASSIC_DRAINING in description)
        return None


@contextmanager
def _is_success(codes: frozenset[str]) -> Iterator[None]:
    """Ignore errors with these codes."""
    try:
        yield
    except ClientError as error:
        if error_code(error) not in codes:
            raise


def _is_classic(load_balancer: str) -> bool:
    return not load_balancer.startswith("arn:")
