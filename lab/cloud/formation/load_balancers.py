"""CloudFormation's load balancers, target groups and listeners.

This module adds the properties that moto ignores, and the deletion with the stack.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

from typing import Any

from moto.core.common_models import CloudFormationModel
from moto.elbv2.models import (
    ELBv2Backend,
    FakeListener,
    FakeLoadBalancer,
    FakeTargetGroup,
    elbv2_backends,
)

from lab.cloud.formation.typed import Typed


class LoadBalancerResource(Typed, CloudFormationModel):
    """`AWS::ElasticLoadBalancingV2::LoadBalancer`.

    This class applies its type, subnet mappings, attributes and tags.
    """

    TYPE = "AWS::ElasticLoadBalancingV2::LoadBalancer"
    NAMED_BY = "Name"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(FakeLoadBalancer.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> FakeLoadBalancer:
        properties = cloudformation_json["Properties"]
        backend = _backend(account_id, region_name)
        balancer = backend.create_load_balancer(
            name=resource_name,
            security_groups=properties.get("SecurityGroups") or [],
            subnet_ids=properties.get("Subnets") or [],
            subnet_mappings=properties.get("SubnetMappings") or [],
            scheme=properties.get("Scheme", "internet-facing"),
            loadbalancer_type=properties.get("Type"),
            ip_address_type=properties.get("IpAddressType", "ipv4"),
            tags=properties.get("Tags") or [],
        )
        return _with_attributes(backend, balancer, properties)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> FakeLoadBalancer:
        """Update the attributes.

        In AWS, other changes may replace the load balancer. They have no effect here.
        """
        backend = _backend(account_id, region_name)
        return _with_attributes(backend, original_resource, cloudformation_json["Properties"])


class TargetGroupResource(Typed, CloudFormationModel):
    """`AWS::ElasticLoadBalancingV2::TargetGroup`, with its attributes, targets and tags."""

    TYPE = "AWS::ElasticLoadBalancingV2::TargetGroup"
    NAMED_BY = "Name"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return bool(FakeTargetGroup.has_cfn_attr(attr))

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> FakeTargetGroup:
        properties = cloudformation_json["Properties"]
        backend = _backend(account_id, region_name)
        group = backend.create_target_group(
            name=resource_name,
            vpc_id=properties.get("VpcId"),
            protocol=properties.get("Protocol"),
            protocol_version=properties.get("ProtocolVersion"),
            port=_number(properties.get("Port")),
            healthcheck_enabled=str(properties.get("HealthCheckEnabled", True)).lower(),
            healthcheck_protocol=properties.get("HealthCheckProtocol"),
            healthcheck_port=_text(properties.get("HealthCheckPort")),
            healthcheck_path=properties.get("HealthCheckPath"),
            healthcheck_interval_seconds=_number(properties.get("HealthCheckIntervalSeconds")),
            healthcheck_timeout_seconds=_number(properties.get("HealthCheckTimeoutSeconds")),
            healthy_threshold_count=_text(properties.get("HealthyThresholdCount")),
            unhealthy_threshold_count=_text(properties.get("UnhealthyThresholdCount")),
            matcher=properties.get("Matcher"),
            target_type=properties.get("TargetType", "instance"),
            ip_address_type=properties.get("IpAddressType"),
            tags=properties.get("Tags") or [],
        )
        return _with_targets(backend, group, properties)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> FakeTargetGroup:
        """Update the health check, the attributes and the targets in place."""
        properties = cloudformation_json["Properties"]
        backend = _backend(account_id, region_name)
        group = backend.modify_target_group(
            original_resource.arn,
            health_check_proto=properties.get("HealthCheckProtocol"),
            health_check_port=_text(properties.get("HealthCheckPort")),
            health_check_path=properties.get("HealthCheckPath"),
            health_check_interval=_number(properties.get("HealthCheckIntervalSeconds")),
            health_check_timeout=_number(properties.get("HealthCheckTimeoutSeconds")),
            healthy_threshold_count=_text(properties.get("HealthyThresholdCount")),
            unhealthy_threshold_count=_text(properties.get("UnhealthyThresholdCount")),
        )
        return _with_targets(backend, group, properties)

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        _backend(account_id, region_name).delete_target_group(resource_name)


class ListenerResource(Typed, CloudFormationModel):
    """`AWS::ElasticLoadBalancingV2::Listener`.

    moto creates it, and this class deletes it with its stack.
    """

    TYPE = "AWS::ElasticLoadBalancingV2::Listener"

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> FakeListener:
        return FakeListener.create_from_cloudformation_json(
            resource_name, cloudformation_json, account_id, region_name, **kwargs
        )

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> FakeListener:
        return FakeListener.update_from_cloudformation_json(
            original_resource, new_resource_name, cloudformation_json, account_id, region_name
        )

    @classmethod
    def delete_from_cloudformation_json(
        cls, resource_name: str, cloudformation_json: Any, account_id: str, region_name: str
    ) -> None:
        backend = _backend(account_id, region_name)
        balancers = backend.load_balancers.values()
        # If the load balancer was deleted first, its listeners are already gone.
        if any(resource_name in balancer.listeners for balancer in balancers):
            backend.delete_listener(resource_name)


def _with_attributes(
    backend: ELBv2Backend, balancer: FakeLoadBalancer, properties: dict[str, Any]
) -> FakeLoadBalancer:
    """Apply the template's attributes to the load balancer, and return the load balancer."""
    attributes = _attributes(properties.get("LoadBalancerAttributes"))
    backend.modify_load_balancer_attributes(balancer.arn, attributes)
    return balancer


def _with_targets(
    backend: ELBv2Backend, group: FakeTargetGroup, properties: dict[str, Any]
) -> FakeTargetGroup:
    """Apply the attributes of a target group, and register its targets."""
    attributes = _attributes(properties.get("TargetGroupAttributes"))
    backend.modify_target_group_attributes(group.arn, attributes)
    if targets := properties.get("Targets"):
        backend.register_targets(group.arn, targets)
    return group


def _attributes(entries: list[dict[str, Any]] | None) -> dict[str, str]:
    """Convert a template's list of `Key` and `Value` pairs to a dict of texts."""
    return {entry["Key"]: str(entry["Value"]) for entry in entries or []}


def _backend(account_id: str, region_name: str) -> ELBv2Backend:
    return elbv2_backends[account_id][region_name]


def _number(value: Any) -> int | None:
    return None if value is None else int(value)


def _text(value: Any) -> str | None:
    return None if value is None else str(value)


RESOURCES = (LoadBalancerResource, TargetGroupResource, ListenerResource)
