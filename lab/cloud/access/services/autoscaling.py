"""The rights for calls to EC2 Auto Scaling.

All calls are about a group, except for Describe calls, which have no resource.
"""

from __future__ import annotations

from collections.abc import Iterable

from moto.autoscaling.models import FakeAutoScalingGroup, autoscaling_backends

from lab.cloud.access.access import Access, context_of, request_tags, tags_of, tags_under
from lab.cloud.access.calls import Call

_TAG_PREFIXES = ("aws:ResourceTag", "autoscaling:ResourceTag")


def _on_group(call: Call) -> Iterable[Access]:
    yield _access(call, call.params["AutoScalingGroupName"])


def _on_members_group(call: Call) -> Iterable[Access]:
    """Check the group of the named instance.

    Some of these calls may also name the group itself.
    """
    if group := call.params.get("AutoScalingGroupName"):
        yield _access(call, group)
        return
    group_name = _group_of(call, call.params["InstanceId"])
    yield _access(call, group_name)


def _group_of(call: Call, instance_id: str) -> str:
    """Return the name of the instance's group, or `*` if no group has the instance."""
    for group in _groups(call).values():
        if any(member.instance_id == instance_id for member in group.instance_states):
            return str(group.name)
    return "*"


def _tags(call: Call) -> Iterable[Access]:
    """Check each group that a tag names. Each check has all tags of the request as context."""
    tags = call.params["Tags"]
    for name in sorted({tag["ResourceId"] for tag in tags}):
        access = _access(call, name)
        requested = request_tags(tags_of(tags))
        yield access.with_context(requested)


def _access(call: Call, name: str) -> Access:
    """Return the access to a group, with the group's tags as condition keys.

    If the group does not exist, the ARN has `*` in place of the group's id.
    """
    group = _groups(call).get(name)
    if group is None:
        arn = call.arn(f"autoScalingGroup:*:autoScalingGroupName/{name}")
        return Access(call.action, arn)
    tags = tags_under(_TAG_PREFIXES, tags_of(group.tags))
    return Access(call.action, group.arn, context_of(tags))


def _groups(call: Call) -> dict[str, FakeAutoScalingGroup]:
    """Return a copy of the region's groups, by name."""
    backend = autoscaling_backends[call.account][call.region]
    return dict(backend.autoscaling_groups)


OPERATIONS = {
    **dict.fromkeys(
        (
            "AttachInstances",
            "AttachLoadBalancerTargetGroups",
            "CancelInstanceRefresh",
            "CompleteLifecycleAction",
            "DeleteLifecycleHook",
            "DeleteNotificationConfiguration",
            "DetachInstances",
            "DetachLoadBalancerTargetGroups",
            "EnterStandby",
            "ExitStandby",
            "PutLifecycleHook",
            "PutNotificationConfiguration",
            "RecordLifecycleActionHeartbeat",
            "ResumeProcesses",
            "SetDesiredCapacity",
            "SetInstanceProtection",
            "StartInstanceRefresh",
            "SuspendProcesses",
            "UpdateAutoScalingGroup",
        ),
        _on_group,
    ),
    **dict.fromkeys(
        ("SetInstanceHealth", "TerminateInstanceInAutoScalingGroup"), _on_members_group
    ),
    **dict.fromkeys(("CreateOrUpdateTags", "DeleteTags"), _tags),
}
