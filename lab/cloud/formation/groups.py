"""CloudFormation's Auto Scaling groups and lifecycle hooks.

moto ignores hooks, and replaces a group even if only a number has changed.
"""

# ruff: noqa: ARG003 - moto fixes the arguments
from __future__ import annotations

import time
from typing import Any, cast

from moto.autoscaling.models import FakeAutoScalingGroup, autoscaling_backends
from moto.core.common_models import CloudFormationModel

from lab.cloud.formation.typed import Typed
from lab.cloud.groups.autoscaling import GroupsBackend
from lab.cloud.groups.group import Group

_IMPAIRMENT_POLICY = "AvailabilityZoneImpairmentPolicy"
_DELETED_WITHIN_S = 50.0
"""The request waits for the deletion, and boto3 waits a minute for its answer."""


def _backend(account_id: str, region_name: str) -> GroupsBackend:
    return cast(GroupsBackend, autoscaling_backends[account_id][region_name])


def await_deleted_groups(account_id: str, region_name: str) -> None:
    """Wait until no group is being deleted, but not longer than the caller can wait."""
    backend = _backend(account_id, region_name)
    deadline = time.monotonic() + _DELETED_WITHIN_S
    while time.monotonic() < deadline:
        # Only a group that is being deleted has a status.
        if all(group.status is None for group in backend.groups()):
            return
        time.sleep(0.05)


class GroupResource(Typed, CloudFormationModel):
    """`AWS::AutoScaling::AutoScalingGroup`.

    The group has its hooks before its first machine is launched. An update changes the group in
    place.
    """

    TYPE = "AWS::AutoScaling::AutoScalingGroup"
    NAMED_BY = "AutoScalingGroupName"

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> FakeAutoScalingGroup:
        backend = _backend(account_id, region_name)
        properties = cloudformation_json["Properties"]
        with backend.creating(resource_name, properties.get("LifecycleHookSpecificationList", [])):
            created = FakeAutoScalingGroup.create_from_cloudformation_json(
                resource_name, cloudformation_json, account_id, region_name, **kwargs
            )
            group = cast(Group, created)
            group.stack_tags = frozenset(tag["Key"] for tag in group.tags)
            group.put_lifecycle_policy(properties.get("InstanceLifecyclePolicy"))
            group.availability_zone_impairment_policy = properties.get(_IMPAIRMENT_POLICY)
            _put_notifications(backend, group, properties)
            return group

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> FakeAutoScalingGroup:
        """Change the group in place: its settings, tags, hooks and notifications.

        Hooks that the template no longer lists stay.
        """
        backend = _backend(account_id, region_name)
        properties = cloudformation_json["Properties"]
        group = cast(Group, original_resource)
        subnet_ids = ",".join(properties.get("VPCZoneIdentifier", []))
        backend.update_auto_scaling_group(
            name=group.name,
            availability_zones=properties.get("AvailabilityZones", []),
            desired_capacity=_number(properties.get("DesiredCapacity")),
            max_size=_number(properties.get("MaxSize")),
            min_size=_number(properties.get("MinSize")),
            launch_config_name=properties.get("LaunchConfigurationName"),
            launch_template=properties.get("LaunchTemplate", {}),
            vpc_zone_identifier=subnet_ids or None,
            health_check_period=_number(properties.get("HealthCheckGracePeriod")),
            health_check_type=properties.get("HealthCheckType"),
            new_instances_protected_from_scale_in=properties.get(
                "NewInstancesProtectedFromScaleIn"
            ),
            mixed_instances_policy=properties.get("MixedInstancesPolicy"),
        )
        with backend.lock:
            tags = properties.get("Tags", [])
            keys = frozenset(tag["Key"] for tag in tags)
            # Keep the tags that did not come from the stack.
            stack_keys = group.stack_tags | keys
            other_tags = [tag for tag in group.tags if tag["Key"] not in stack_keys]
            group.tags = [*tags, *other_tags]
            group.stack_tags = keys
            group.put_lifecycle_policy(properties.get("InstanceLifecyclePolicy", {}))
            group.availability_zone_impairment_policy = properties.get(_IMPAIRMENT_POLICY)
            for hook in properties.get("LifecycleHookSpecificationList", []):
                backend.put_lifecycle_hook(group.name, hook)
            _put_notifications(backend, group, properties)
        return group


class HookResource(Typed, CloudFormationModel):
    TYPE = "AWS::AutoScaling::LifecycleHook"
    NAMED_BY = "LifecycleHookName"

    def __init__(self, name: str, group_name: str) -> None:
        self.name = name
        self.group_name = group_name

    @property
    def physical_resource_id(self) -> str:
        return self.name

    @classmethod
    def create_from_cloudformation_json(
        cls,
        resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
        **kwargs: Any,
    ) -> HookResource:
        properties = cloudformation_json["Properties"]
        group_name = properties["AutoScalingGroupName"]
        given = {**properties, "LifecycleHookName": resource_name}
        _backend(account_id, region_name).put_lifecycle_hook(group_name, given)
        return cls(resource_name, group_name)

    @classmethod
    def update_from_cloudformation_json(
        cls,
        original_resource: Any,
        new_resource_name: str,
        cloudformation_json: Any,
        account_id: str,
        region_name: str,
    ) -> HookResource:
        """Put the hook again. If its name or its group has changed, delete the old hook first."""
        properties = cloudformation_json["Properties"]
        name = properties.get("LifecycleHookName", original_resource.name)
        group_name = properties["AutoScalingGroupName"]
        if name != original_resource.name or group_name != original_resource.group_name:
            original_resource.delete(account_id, region_name)
        return cls.create_from_cloudformation_json(
            name, cloudformation_json, account_id, region_name
        )

    def delete(self, account_id: str, region_name: str) -> None:
        """CloudFormation accepts that the hook is gone already."""
        backend = _backend(account_id, region_name)
        has_group = self.group_name in backend.autoscaling_groups
        if has_group and backend.hooks_of(self.group_name, [self.name]):
            backend.delete_lifecycle_hook(self.group_name, self.name)


def _put_notifications(backend: GroupsBackend, group: Group, properties: dict[str, Any]) -> None:
    """Configure the group's notifications to SNS topics."""
    for configuration in properties.get("NotificationConfigurations", []):
        topic = configuration["TopicARN"]
        if isinstance(topic, list):
            topic = topic[0]
        types = configuration.get("NotificationTypes", [])
        backend.put_notification_configuration(group.name, topic, types)


def _number(value: Any) -> int | None:
    return None if value is None else int(value)


RESOURCES = (GroupResource, HookResource)
