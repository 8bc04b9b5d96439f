"""Lifecycle hooks.

A lifecycle action holds its machine until the action is completed or times out.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import Any
from uuid import uuid4

from moto.autoscaling.exceptions import ValidationError

from lab.cloud.events.payloads import LAUNCHING, TERMINATING
from lab.cloud.timers import Timer

LONGEST_WAIT_S = 172_800
"""The longest time for a lifecycle action, even with heartbeats: 48 hours or 100 timeouts,
whichever is less.
"""

RESULTS = ("CONTINUE", "ABANDON")


@dataclass(frozen=True)
class LifecycleHook:
    """One hook of one group. Its timeout is in seconds, as in the API."""

    name: str
    auto_scaling_group_name: str
    lifecycle_transition: str
    heartbeat_timeout: int = 3600
    default_result: str = "ABANDON"
    notification_metadata: str | None = None
    notification_target_arn: str | None = None
    role_arn: str | None = None

    @property
    def global_timeout(self) -> int:
        """Return the longest time of an action in seconds, however many heartbeats it gets."""
        return min(LONGEST_WAIT_S, 100 * self.heartbeat_timeout)

    @property
    def launching(self) -> bool:
        """Return True for a launch hook, and False for a terminate hook."""
        return self.lifecycle_transition == LAUNCHING

    def described(self) -> dict[str, Any]:
        """Return the hook's entry in DescribeLifecycleHooks."""
        described = {
            "LifecycleHookName": self.name,
            "AutoScalingGroupName": self.auto_scaling_group_name,
            "LifecycleTransition": self.lifecycle_transition,
            "HeartbeatTimeout": self.heartbeat_timeout,
            "GlobalTimeout": self.global_timeout,
            "DefaultResult": self.default_result,
            "NotificationMetadata": self.notification_metadata,
            "NotificationTargetARN": self.notification_target_arn,
            "RoleARN": self.role_arn,
        }
        return {key: value for key, value in described.items() if value is not None}


def put(before: LifecycleHook | None, group_name: str, given: dict[str, Any]) -> LifecycleHook:
    """Return the hook after PutLifecycleHook: the previous hook with the fields of the request.

    `before` is None for a new hook. `given` has the request's parameters. This function stores
    nothing, so a caller can also use it to validate a request.

    Raise ValidationError for a request that AWS refuses.
    """
    name = given.get("LifecycleHookName")
    if not name:
        raise ValidationError("A lifecycle hook needs a LifecycleHookName.")
    if before is None:
        transition = given.get("LifecycleTransition")
        if transition is None:
            raise ValidationError("A LifecycleTransition is required to create a lifecycle hook.")
        before = LifecycleHook(name, group_name, transition)
    fields = {
        "lifecycle_transition": given.get("LifecycleTransition"),
        "heartbeat_timeout": given.get("HeartbeatTimeout"),
        "default_result": given.get("DefaultResult"),
        "notification_metadata": given.get("NotificationMetadata"),
        "notification_target_arn": given.get("NotificationTargetARN"),
        "role_arn": given.get("RoleARN"),
    }
    changes: dict[str, Any] = {key: value for key, value in fields.items() if value is not None}
    if "heartbeat_timeout" in changes:
        changes["heartbeat_timeout"] = int(changes["heartbeat_timeout"])
    hook = replace(before, **changes)
    if hook.lifecycle_transition not in (LAUNCHING, TERMINATING):
        raise ValidationError(f"Invalid lifecycle transition: {hook.lifecycle_transition}")
    if not 30 <= hook.heartbeat_timeout <= 7200:
        raise ValidationError("HeartbeatTimeout must be between 30 and 7200 seconds.")
    if hook.default_result not in RESULTS:
        raise ValidationError(
            f"Invalid DefaultResult: {hook.default_result}. Choose CONTINUE or ABANDON."
        )
    return hook


@dataclass
class LifecycleAction:
    """One machine that waits for one hook. `Lifecycle` sets the timer that ends the wait."""

    hook: LifecycleHook
    token: str = field(default_factory=lambda: str(uuid4()))
    opened: float = field(default_factory=time.monotonic)
    timer: Timer | None = None

    def remaining_s(self, hook_second_s: float) -> float:
        """Return the seconds until the action times out, if it gets a heartbeat now.

        `hook_second_s` says how long one second of the hook's timeouts lasts. Only tests change it
        from 1.
        """
        age_s = time.monotonic() - self.opened
        longest_s = self.hook.global_timeout * hook_second_s - age_s
        timeout_s = self.hook.heartbeat_timeout * hook_second_s
        return max(0.0, min(timeout_s, longest_s))

    def close(self) -> None:
        """Cancel the timeout."""
        if self.timer is not None:
            self.timer.cancel()
