"""The messages about hooks and activities that Auto Scaling sends to queues and topics.

Sources for the formats: Auto Scaling user guide, "Lifecycle hook notifications" and "Amazon SNS
notification options".
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

from moto.autoscaling.exceptions import ValidationError

from lab.cloud.access.access import Access
from lab.cloud.access.authority import Authority
from lab.cloud.access.policies import Decision
from lab.cloud.events.payloads import (
    LAUNCHING,
    ActivityEvent,
    LifecycleActionEvent,
    Location,
    route,
    stamp_ms,
)
from lab.cloud.groups.hooks import LifecycleHook
from lab.cloud.queues.destinations import send, service_of
from lab.cloud.services import Services

log = logging.getLogger(__name__)

_LAUNCH = ("autoscaling:EC2_INSTANCE_LAUNCH", "launch")
_TERMINATION = ("autoscaling:EC2_INSTANCE_TERMINATE", "termination")
"""The notification type of a transition, and its name in the subject."""
TEST = "autoscaling:TEST_NOTIFICATION"
TYPES = (
    "autoscaling:EC2_INSTANCE_LAUNCH",
    "autoscaling:EC2_INSTANCE_LAUNCH_ERROR",
    "autoscaling:EC2_INSTANCE_TERMINATE",
    "autoscaling:EC2_INSTANCE_TERMINATE_ERROR",
    TEST,
)
_SEND_ACTIONS = {"sqs": "sqs:SendMessage", "sns": "sns:Publish"}
"""The action that a hook's role needs, by the service of the hook's target."""


class Notifications:
    """Send notifications from a timer.

    The caller holds locks, and the receiver may no longer exist. Test notifications are sent at
    once.
    """

    def __init__(self, services: Services, location: Location) -> None:
        self._timers = services.timers
        self._location = location
        self._authority = Authority()

    def test_hook(self, hook: LifecycleHook, group_arn: str) -> None:
        """Send a test message to the hook's target with the rights of the hook's role.

        Raise ValidationError if that fails, because AWS then refuses the hook.
        """
        target = hook.notification_target_arn or ""
        role = hook.role_arn
        action = _SEND_ACTIONS.get(service_of(target))
        if action is None:
            raise ValidationError(
                f"The notification target {target} is neither a queue nor a topic."
            )
        if not role:
            raise ValidationError("A RoleARN is required with a NotificationTargetARN.")
        failure = (
            f"Unable to publish test message to notification target {target} using IAM role {role}."
        )
        access = Access(action, target)
        decision = self._authority.decision(role, role, access, {})
        if decision is not Decision.ALLOWED:
            raise ValidationError(f"{failure} {action} is not allowed.")
        self._test(target, hook.auto_scaling_group_name, group_arn, failure)

    def test_topic(self, topic_arn: str, group_name: str, group_arn: str) -> None:
        """Send a test message to the topic. Raise ValidationError if there is no such topic."""
        failure = f"Unable to publish test message to {topic_arn}."
        self._test(topic_arn, group_name, group_arn, failure)

    def notify_waiting(self, news: LifecycleActionEvent, hook: LifecycleHook) -> None:
        """Notify the hook's target, if it has one, that a machine waits."""
        if not hook.notification_target_arn:
            return
        body = {
            **self._common(news.group),
            "LifecycleHookName": news.hook,
            "LifecycleTransition": news.transition,
            "LifecycleActionToken": news.token,
            "EC2InstanceId": news.instance_id,
            "Origin": news.origin,
            "Destination": news.destination,
        }
        if news.metadata is not None:
            body["NotificationMetadata"] = news.metadata
        subject = f"Lifecycle action of {news.group}"
        self._timers.after(0.0, _send, hook.notification_target_arn, body, subject)

    def notify_ended(self, news: ActivityEvent, topics: Mapping[str, frozenset[str]]) -> None:
        """Notify the topics that want notifications of this type.

        `topics` has the wanted types for each topic's ARN. The type of a failed activity ends with
        `_ERROR`.
        """
        is_launch = news.transition == LAUNCHING
        kind, noun = _LAUNCH if is_launch else _TERMINATION
        if not news.successful:
            kind = f"{kind}_ERROR"
        origin, destination = route(news.transition)
        body = {
            **self._common(news.group),
            "AutoScalingGroupARN": news.group_arn,
            "Event": kind,
            "ActivityId": news.activity_id,
            "RequestId": news.request_id,
            "StatusCode": "InProgress" if news.successful else "Failed",
            "StatusMessage": news.status_message,
            "Progress": 50,
            "Description": news.description,
            "Cause": news.cause,
            "StartTime": stamp_ms(news.started),
            "EndTime": stamp_ms(news.ended),
            "EC2InstanceId": news.instance_id,
            "Details": {"Subnet ID": news.subnet_id, "Availability Zone": news.zone},
            "Origin": origin,
            "Destination": destination,
        }
        subject = f'Auto Scaling: {noun} for group "{news.group}"'
        for topic, kinds in topics.items():
            if kind in kinds:
                self._timers.after(0.0, _send, topic, body, subject)

    def _test(self, target: str, group_name: str, group_arn: str, failure: str) -> None:
        """Send a test notification at once.

        If that fails, raise ValidationError with a message that begins with `failure`.
        """
        body = {**self._common(group_name), "AutoScalingGroupARN": group_arn, "Event": TEST}
        subject = f'Auto Scaling: test notification for group "{group_name}"'
        try:
            send(target, json.dumps(body), subject=subject)
        except Exception as error:
            raise ValidationError(f"{failure} {error}") from error

    def _common(self, group_name: str) -> dict[str, Any]:
        """Return the fields that every notification has."""
        return {
            "AccountId": self._location.account,
            "AutoScalingGroupName": group_name,
            "RequestId": str(uuid4()),
            "Service": "AWS Auto Scaling",
            "Time": stamp_ms(datetime.now(UTC)),
        }


def _send(target: str, body: dict[str, Any], subject: str) -> None:
    """Send a notification. A failure is only logged, and there is no second attempt."""
    try:
        send(target, json.dumps(body), subject=subject)
    except Exception as error:
        log.warning(
            "A notification of %s did not reach %s: %s", body["AutoScalingGroupName"], target, error
        )
