"""The Auto Scaling calls for lifecycle hooks, lifecycle actions and notifications."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from moto.autoscaling.exceptions import ValidationError
from moto.autoscaling.models import AutoScalingBackend

from lab.cloud.groups import hooks
from lab.cloud.groups.group import Group
from lab.cloud.groups.hooks import LifecycleAction, LifecycleHook
from lab.cloud.groups.lifecycle import Lifecycle
from lab.cloud.groups.members import Member
from lab.cloud.groups.notifications import TEST, TYPES


class HookCalls(AutoScalingBackend):
    """A part of the backend. The subclass provides the lock, the lifecycle and the groups."""

    lock: threading.RLock
    lifecycle: Lifecycle

    def group(self, name: str) -> Group:
        """Return the group with this name, or raise ValidationError."""
        raise NotImplementedError

    @contextmanager
    def creating(self, group_name: str, specifications: list[dict[str, Any]]) -> Iterator[None]:
        """Give these hooks to the group that is created inside this context.

        The group has them before its first machine is launched. If one hook is invalid, no group is
        created.
        """
        with self.lock:
            for given in specifications:
                hooks.put(None, group_name, given)
            yield
            for given in specifications:
                self.put_lifecycle_hook(group_name, given)

    def put_lifecycle_hook(self, group_name: str, given: dict[str, Any]) -> LifecycleHook:
        """Create a hook, or change the fields that the request names. Return the hook.

        If the request names a notification target, send a test message first. If that fails, raise
        ValidationError and keep the group's hooks as they are.
        """
        with self.lock:
            group = self.group(group_name)
            hook_name = given.get("LifecycleHookName", "")
            before = group.hooks.get(hook_name)
            hook = hooks.put(before, group_name, given)
            if given.get("NotificationTargetARN"):
                self.lifecycle.notifications.test_hook(hook, group.arn)
            group.hooks[hook.name] = hook
            return hook

    def put_notification_configuration(
        self, group_name: str, topic_arn: str, types: list[str]
    ) -> None:
        """Replace the notifications that the group sends to this topic.

        If `types` has the test notification, send it at once. Raise ValidationError if that fails,
        or if a type is unknown.
        """
        with self.lock:
            group = self.group(group_name)
            if unknown := set(types) - set(TYPES):
                first_unknown = sorted(unknown)[0]
                raise ValidationError(f"{first_unknown} is not a valid Notification Type")
            if TEST in types:
                self.lifecycle.notifications.test_topic(topic_arn, group.name, group.arn)
            group.topics[topic_arn] = frozenset(types)

    def delete_notification_configuration(self, group_name: str, topic_arn: str) -> None:
        """Stop the group's notifications to this topic. It is not an error if there are none."""
        with self.lock:
            self.group(group_name).topics.pop(topic_arn, None)

    def hooks_of(self, group_name: str, names: list[str]) -> list[LifecycleHook]:
        """Return the group's hooks with these names, or all its hooks if `names` is empty."""
        hooks_by_name = self.group(group_name).hooks
        if not names:
            return list(hooks_by_name.values())
        return [hook for name, hook in hooks_by_name.items() if name in names]

    def delete_lifecycle_hook(self, as_name: str, name: str) -> None:
        """Delete the hook and complete its lifecycle actions, as AWS does.

        The result is CONTINUE for leaving machines and ABANDON for new ones.
        """
        with self.lock:
            group = self.group(as_name)
            hook = group.hooks.pop(name, None)
            if hook is None:
                raise _no_hook(name, as_name)
            result = "ABANDON" if hook.launching else "CONTINUE"
            for member in list(group.members):
                if (action := member.actions.get(name)) is not None:
                    self.lifecycle.complete(member, action, result)

    def complete_lifecycle_action(
        self, group_name: str, hook: str, token: str | None, instance_id: str | None, result: str
    ) -> None:
        """Complete a machine's lifecycle action with CONTINUE or ABANDON.

        Raise ValidationError for any other result, or if no such action is active.
        """
        with self.lock:
            if result not in hooks.RESULTS:
                raise ValidationError(
                    f"Invalid LifecycleActionResult: {result}. Choose CONTINUE or ABANDON."
                )
            member, action = self._action(group_name, hook, token, instance_id)
            self.lifecycle.complete(member, action, result)

    def record_heartbeat(
        self, group_name: str, hook: str, token: str | None, instance_id: str | None
    ) -> None:
        """Start the timeout of a lifecycle action again.

        Raise ValidationError if no such action is active.
        """
        with self.lock:
            member, action = self._action(group_name, hook, token, instance_id)
            self.lifecycle.heartbeat(member, action)

    def _action(
        self, group_name: str, hook: str, token: str | None, instance_id: str | None
    ) -> tuple[Member, LifecycleAction]:
        """Return the member and its lifecycle action, found by the token or the instance id.

        If both are given, only the token counts. Raise ValidationError if the group, the hook or
        the action does not exist.
        """
        group = self.group(group_name)
        if hook not in group.hooks:
            raise _no_hook(hook, group_name)
        if not token and not instance_id:
            raise ValidationError("Either LifecycleActionToken or InstanceId must be given.")
        for member in group.members:
            action = member.actions.get(hook)
            if action is None:
                continue
            matches_instance = not token and member.instance_id == instance_id
            if action.token == token or matches_instance:
                return member, action
        identity = f"token {token}" if token else f"instance ID {instance_id}"
        raise ValidationError(f"No active Lifecycle Action found with {identity}")


def _no_hook(name: str, group_name: str) -> ValidationError:
    return ValidationError(
        f"No Lifecycle Hook found with the name {name} for the Auto Scaling group {group_name}"
    )
