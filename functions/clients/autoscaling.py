"""Auto Scaling: the cluster's groups, their lifecycle hooks, and whether a group may launch."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from threading import Lock
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, read_pages, read_tags, translate_errors
from functions.clients.launch_templates import launch_options, template_version
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import (
    API_TARGET_GROUP_TAG,
    CLUSTER_TAG,
    LAUNCH_PROCESS,
    OWN_HOOK_PREFIX,
    SURVIVE_ZONES_TAG,
    SUSPENDED_BECAUSE_TAG,
    SUSPENDED_UNTIL_TAG,
    WAIT_STATES,
    Group,
    GroupInstance,
    InstanceId,
    Transition,
    role_of,
)
from functions.domain.objects.timestamps import parse_timestamp
from functions.domain.policy.renewal import Refresh, refresh_preferences

# One call accepts at most 50 names or instance ids (Auto Scaling API reference,
# DescribeAutoScalingGroups and SetInstanceProtection).
_MOST_NAMES = 50


class AutoScalingClient:
    """`client` is a boto3 Auto Scaling client."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def groups(self, cluster: str) -> tuple[Group, ...]:
        """Return the groups that have the cluster's tag."""
        return self._groups(
            cluster,
            Filters=[{"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster]}],
            PaginationConfig={"PageSize": 100},
        )

    def named(self, names: Sequence[str], cluster: str) -> tuple[Group, ...]:
        """Return the groups with these names, even if they lack the cluster's tag."""
        groups: list[Group] = []
        for start in range(0, len(names), _MOST_NAMES):
            batch = list(names[start : start + _MOST_NAMES])
            groups += self._groups(cluster, AutoScalingGroupNames=batch)
        return tuple(groups)

    def _groups(self, cluster: str, **selection: Any) -> tuple[Group, ...]:
        """Return the groups, each with the instances of its warm pool.

        `selection` has the arguments for DescribeAutoScalingGroups, such as a filter or names.
        """
        groups = self._read_pages("describe_auto_scaling_groups", "AutoScalingGroups", **selection)
        return tuple(_group(group, cluster, self._warm_pool(group)) for group in groups)

    def complete_hooks(
        self, instance: InstanceId, group: str, transition: Transition, *, abandon: bool = False
    ) -> bool:
        """Complete the hooks that hold the instance now. Return whether there were any.

        The request names the instance, because no Describe call returns the token of the action.
        """
        result = "ABANDON" if abandon else "CONTINUE"
        completed = False
        for hook in self._hooks_that_hold(instance, group, transition):
            with (
                translate_errors("Auto Scaling", "CompleteLifecycleAction"),
                _no_action_is_success(),
            ):
                self._client.complete_lifecycle_action(**hook, LifecycleActionResult=result)
                completed = True
        return completed

    def holds(self, instance: InstanceId, group: str, transition: Transition) -> bool:
        """Return whether a lifecycle hook of Regrow may hold the instance now."""
        return bool(self._hooks_that_hold(instance, group, transition))

    def heartbeat(self, instance: InstanceId, group: str, transition: Transition) -> None:
        """Send a lifecycle heartbeat for each of Regrow's hooks that may hold the instance now."""
        for hook in self._hooks_that_hold(instance, group, transition):
            with (
                translate_errors("Auto Scaling", "RecordLifecycleActionHeartbeat"),
                _no_action_is_success(),
            ):
                self._client.record_lifecycle_action_heartbeat(**hook)

    def terminate_for_replacement(self, instance: InstanceId, group: str) -> bool:
        """Terminate the instance only if it is in service in this group.

        Its terminate hooks hold it, as in any other termination.
        """
        if "InService" not in self._lifecycle_states(instance, group):
            return False
        self._terminate(instance, shrinks=False)
        return True

    def terminate(self, instance: InstanceId, group: str, *, shrinks: bool) -> None:
        if self._lifecycle_states(instance, group) & {"InService", "Standby"}:
            self._terminate(instance, shrinks=shrinks)

    def _terminate(self, instance: InstanceId, *, shrinks: bool) -> None:
        with translate_errors("Auto Scaling", "TerminateInstanceInAutoScalingGroup"):
            self._client.terminate_instance_in_auto_scaling_group(
                InstanceId=instance, ShouldDecrementDesiredCapacity=shrinks
            )

    def enter_standby(self, group: str, instances: Sequence[InstanceId]) -> None:
        with translate_errors("Auto Scaling", "EnterStandby"):
            self._client.enter_standby(
                AutoScalingGroupName=group,
                InstanceIds=list(instances),
                ShouldDecrementDesiredCapacity=False,
            )

    def exit_standby(self, group: str, instance: InstanceId) -> None:
        with translate_errors("Auto Scaling", "ExitStandby"):
            self._client.exit_standby(AutoScalingGroupName=group, InstanceIds=[instance])

    def set_desired_capacity(self, group: str, capacity: int) -> None:
        with translate_errors("Auto Scaling", "SetDesiredCapacity"):
            self._client.set_desired_capacity(AutoScalingGroupName=group, DesiredCapacity=capacity)

    def own_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        """Return the group's lifecycle hooks that Regrow completes."""
        return tuple(one for one in self._hooks(group) if one.name.startswith(OWN_HOOK_PREFIX))

    def other_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        """Return the group's lifecycle hooks that belong to other tools."""
        return tuple(one for one in self._hooks(group) if not one.name.startswith(OWN_HOOK_PREFIX))

    def _hooks(self, group: str) -> list[LifecycleHook]:
        with translate_errors("Auto Scaling", "DescribeLifecycleHooks"):
            answer = self._client.describe_lifecycle_hooks(AutoScalingGroupName=group)
        return [
            LifecycleHook(
                hook["LifecycleHookName"],
                Transition(hook["LifecycleTransition"]),
                # These are the defaults of PutLifecycleHook.
                hook.get("HeartbeatTimeout", 3600),
                abandons=hook.get("DefaultResult", "ABANDON") == "ABANDON",
            )
            for hook in answer["LifecycleHooks"]
        ]

    def is_refreshing(self, group: str) -> bool:
        """Return whether an instance refresh of the group is running."""
        refresh = self.latest_refresh(group)
        return refresh is not None and refresh.is_active

    def latest_refresh(self, group: str) -> Refresh | None:
        with translate_errors("Auto Scaling", "DescribeInstanceRefreshes"):
            latest = self._client.describe_instance_refreshes(
                AutoScalingGroupName=group, MaxRecords=1
            )
        for raw in latest["InstanceRefreshes"]:
            return Refresh(
                raw.get("InstanceRefreshId", ""),
                raw["Status"],
                raw.get("StatusReason", ""),
                raw.get("StartTime"),
            )
        return None

    def start_refresh(self, group: str, *, extra_percent: int, skips_matching: bool) -> str:
        preferences = refresh_preferences(
            extra_percent=extra_percent, skips_matching=skips_matching
        )
        with translate_errors("Auto Scaling", "StartInstanceRefresh"):
            answer = self._client.start_instance_refresh(
                AutoScalingGroupName=group, Preferences=preferences
            )
        return str(answer["InstanceRefreshId"])

    def cancel_refresh(self, group: str) -> None:
        with translate_errors("Auto Scaling", "CancelInstanceRefresh"):
            try:
                self._client.cancel_instance_refresh(AutoScalingGroupName=group)
            except ClientError as error:
                if error_code(error) != "ActiveInstanceRefreshNotFound":
                    raise

    def protect(self, group: str, instances: Sequence[InstanceId], *, protected: bool) -> None:
        for start in range(0, len(instances), _MOST_NAMES):
            with translate_errors("Auto Scaling", "SetInstanceProtection"):
                self._client.set_instance_protection(
                    AutoScalingGroupName=group,
                    InstanceIds=list(instances[start : start + _MOST_NAMES]),
                    ProtectedFromScaleIn=protected,
                )

    def launch_error(self, group: str, *, since: datetime) -> str | None:
        with translate_errors("Auto Scaling", "DescribeScalingActivities"):
            return read_launch_error(self._client, group, since=since)

    def suspend_launch(self, group: str, reason: str, *, until: datetime) -> None:
        """Suspend launches in the group, after tagging it with the end of the suspension.

        Without the tag, the suspension would never end.
        """
        tags = {
            SUSPENDED_UNTIL_TAG: f"{until:%Y-%m-%dT%H:%M:%SZ}",
            SUSPENDED_BECAUSE_TAG: tag_text(reason),
        }
        with translate_errors("Auto Scaling", "CreateOrUpdateTags"):
            self._client.create_or_update_tags(
                Tags=[
                    {**_tag(group, key), "Value": value, "PropagateAtLaunch": False}
                    for key, value in tags.items()
                ]
            )
        self.suspend_process(group, LAUNCH_PROCESS)

    def suspend_process(self, group: str, process: str) -> None:
        with translate_errors("Auto Scaling", "SuspendProcesses"):
            self._client.suspend_processes(AutoScalingGroupName=group, ScalingProcesses=[process])

    def resume_process(self, group: str, process: str) -> None:
        with translate_errors("Auto Scaling", "ResumeProcesses"):
            self._client.resume_processes(AutoScalingGroupName=group, ScalingProcesses=[process])

    def resume_launch(self, group: str) -> None:
        """Resume the process Launch, then delete the tags of the suspension.

        If the first call fails, the tags stay, so that the next sweep tries again.
        """
        self.resume_process(group, LAUNCH_PROCESS)
        tags = [_tag(group, key) for key in (SUSPENDED_UNTIL_TAG, SUSPENDED_BECAUSE_TAG)]
        with translate_errors("Auto Scaling", "DeleteTags"):
            self._client.delete_tags(Tags=tags)

    def _warm_pool(self, group: dict[str, Any]) -> list[dict[str, Any]]:
        """Return the instances in the warm pool, because the group itself does not list them.

        Most groups have no warm pool. For them, this makes no call.
        """
        if "WarmPoolConfiguration" not in group:
            return []
        name = group["AutoScalingGroupName"]
        return self._read_pages("describe_warm_pool", "Instances", AutoScalingGroupName=name)

    def _read_pages(self, operation: str, field: str, **arguments: Any) -> list[dict[str, Any]]:
        return list(read_pages(self._client, "Auto Scaling", operation, field, **arguments))

    def _hooks_that_hold(
        self, instance: InstanceId, group: str, transition: Transition
    ) -> list[dict[str, str]]:
        """Return the request arguments for each of Regrow's hooks that may hold the instance now.

        Auto Scaling does not say which hook holds an instance on its way into a warm pool. So this
        returns the hooks of both transitions then.
        """
        states = self._lifecycle_states(instance, group)
        if states.isdisjoint(WAIT_STATES[transition]):
            return []
        return [
            {"AutoScalingGroupName": group, "LifecycleHookName": hook.name, "InstanceId": instance}
            for hook in self._hooks_of(group)
            if states & WAIT_STATES[hook.transition]
        ]

    def _hooks_of(self, group: str) -> tuple[LifecycleHook, ...]:
        return self.own_hooks(group)

    def _lifecycle_states(self, instance: InstanceId, group: str) -> set[str]:
        """Return the lifecycle state of the instance. It is empty if the group does not have it.

        A page may lack the instance although another one follows (Auto Scaling API reference,
        DescribeAutoScalingInstances).
        """
        members = self._read_pages(
            "describe_auto_scaling_instances", "AutoScalingInstances", InstanceIds=[instance]
        )
        return {
            member["LifecycleState"]
            for member in members
            if member["AutoScalingGroupName"] == group
        }


class BatchAutoScalingClient(AutoScalingClient):
    """A client for one batch. It reads a group's hooks once for all machines that they hold."""

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self._reading_hooks = Lock()
        self._hooks_by_group: dict[str, tuple[LifecycleHook, ...]] = {}

    def _hooks_of(self, group: str) -> tuple[LifecycleHook, ...]:
        with self._reading_hooks:
            if group not in self._hooks_by_group:
                self._hooks_by_group[group] = self.own_hooks(group)
            return self._hooks_by_group[group]


def read_launch_error(client: Any, group: str, *, since: datetime) -> str | None:
    """Return the error of the newest finished launch, if it began since then and has failed.

    Running activities come first, and then the others, the newest first. A page may be empty (Auto
    Scaling API reference, DescribeScalingActivities). Raises botocore's errors.
    """
    pages = client.get_paginator("describe_scaling_activities").paginate(AutoScalingGroupName=group)
    for activity in (one for page in pages for one in page["Activities"]):
        if activity["StatusCode"] not in ("Successful", "Failed", "Cancelled"):
            continue
        if activity["StartTime"] < since:
            break
        if activity.get("Description", "").startswith("Launching"):
            reason = str(activity.get("StatusMessage", "Auto Scaling gives no reason"))
            return None if activity["StatusCode"] == "Successful" else reason
    return None


@contextmanager
def _no_action_is_success() -> Iterator[None]:
    """Accept the error that there is no active action, because the action is then complete."""
    try:
        yield
    except ClientError as error:
        is_validation_error = error_code(error) == "ValidationError"
        if not is_validation_error or "No active Lifecycle Action" not in str(error):
            raise


def tag_text(text: str) -> str:
    """Return the text as a valid tag value of at most 256 characters.

    Characters that AWS does not allow become spaces (EC2 user guide, tags).
    """
    return re.sub(r"[^A-Za-z0-9 +\-=._:/@]", " ", text)[:256]


def _tag(group: str, key: str) -> dict[str, str]:
    """Return the fields that identify one tag of a group in a request."""
    return {"ResourceId": group, "ResourceType": "auto-scaling-group", "Key": key}


def _group(raw: dict[str, Any], cluster: str, warm_pool: list[dict[str, Any]]) -> Group:
    """Convert a group. Its `members` include the instances of its warm pool."""
    tags = read_tags(raw)
    instances = [*raw["Instances"], *warm_pool]
    suspensions = raw.get("SuspendedProcesses", [])
    retention = raw.get("InstanceLifecyclePolicy", {}).get("RetentionTriggers", {})
    allows_shift = raw.get("AvailabilityZoneImpairmentPolicy", {}).get("ZonalShiftEnabled", False)
    return Group(
        name=raw["AutoScalingGroupName"],
        cluster=cluster,
        role=role_of(tags),
        desired=raw["DesiredCapacity"],
        members=tuple(_group_instance(member) for member in instances),
        target_groups=tuple(raw.get("TargetGroupARNs", [])),
        classic_load_balancers=tuple(raw.get("LoadBalancerNames", [])),
        suspended_processes=frozenset(process["ProcessName"] for process in suspensions),
        launch_suspended_until=parse_timestamp(tags.get(SUSPENDED_UNTIL_TAG)),
        api_target_group=tags.get(API_TARGET_GROUP_TAG),
        tags=tags,
        terminates_abandoned=retention.get("TerminateHookAbandon") == "terminate",
        max_size=raw.get("MaxSize", 0),
        min_size=raw.get("MinSize", 0),
        arn=raw.get("AutoScalingGroupARN", ""),
        zones=tuple(raw.get("AvailabilityZones", ())),
        allows_zonal_shift=allows_shift,
        survives_zones=allows_shift and tags.get(SURVIVE_ZONES_TAG, "").strip().lower() == "yes",
        has_max_instance_lifetime=bool(raw.get("MaxInstanceLifetime")),
        launch_options=launch_options(raw),
        launch_configuration=raw.get("LaunchConfigurationName", ""),
    )


def _group_instance(raw: dict[str, Any]) -> GroupInstance:
    """Convert an instance of a group. Without a weighted capacity, its weight is 1."""
    return GroupInstance(
        InstanceId(raw["InstanceId"]),
        raw["LifecycleState"],
        raw["HealthStatus"],
        scale_in_protected=raw.get("ProtectedFromScaleIn", False),
        weight=int(raw.get("WeightedCapacity", 1)),
        template=template_version(raw.get("LaunchTemplate")),
        launch_configuration=raw.get("LaunchConfigurationName", ""),
    )
