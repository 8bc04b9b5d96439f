"""moto's SNS, whose subscribed functions get a notification in the form of SNS.

The notification names its topic and its subscription.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from copy import copy
from datetime import UTC, datetime
from typing import Any

from moto.sns import models
from moto.sns.models import SNSBackend, Subscription

from lab.cloud.events.payloads import stamp_ms
from lab.cloud.extension import replace
from lab.cloud.functions.environments import Functions


class FunctionSubscription(Subscription):
    """A subscription. If a function subscribed, it is invoked asynchronously, as SNS does."""

    functions: Functions

    def publish(
        self,
        message: str,
        message_id: str,
        subject: str | None = None,
        message_attributes: dict[str, Any] | None = None,
        group_id: str | None = None,
        deduplication_id: str | None = None,
        message_structure: str | None = None,
    ) -> None:
        """Send the message to the subscriber. moto serves all subscribers except functions.

        A function is invoked only if the message passes the subscription's filter policy.
        """
        if self.protocol != "lambda":
            super().publish(
                message,
                message_id,
                subject,
                message_attributes,
                group_id,
                deduplication_id,
                message_structure,
            )
            return
        matcher = self._filter_policy_matcher
        if matcher is not None and not matcher.matches(message_attributes, message):
            return
        if message_structure == "json":
            message = self._parse_message_structure(message, self.protocol)
        notification = {
            "Type": "Notification",
            "MessageId": message_id,
            "TopicArn": self.topic.arn,
            "Subject": subject,
            "Message": message,
            "Timestamp": stamp_ms(datetime.now(UTC)),
            "MessageAttributes": message_attributes or {},
        }
        record = {
            "EventSource": "aws:sns",
            "EventVersion": "1.0",
            "EventSubscriptionArn": self.arn,
            "Sns": notification,
        }
        payload = json.dumps({"Records": [record]}).encode()
        self.functions.invoke(self.endpoint, payload, asynchronous=True)


def _described(subscription: Subscription) -> Subscription:
    """Show a subscription by email as pending until the subscriber confirms it.

    Source: SNS developer guide, "Email notifications".
    """
    if subscription.protocol not in ("email", "email-json") or subscription.confirmed:
        return subscription
    pending = copy(subscription)
    pending.arn = "PendingConfirmation"
    return pending


def _describing(method: Callable[..., Any]) -> Callable[..., Any]:
    """Return moto's list method, with unconfirmed subscriptions by email shown as pending."""

    def list_subscriptions(*arguments: Any, **named: Any) -> tuple[list[Subscription], int | None]:
        subscriptions, next_token = method(*arguments, **named)
        return [_described(subscription) for subscription in subscriptions], next_token

    return list_subscriptions


def install(functions: Functions) -> None:
    """Make moto use this class for every new subscription."""
    for name in ("list_subscriptions", "list_subscriptions_by_topic"):
        original = getattr(SNSBackend, name)
        replace(SNSBackend, name, _describing(original))
    subscription_class = type("Subscription", (FunctionSubscription,), {"functions": functions})
    replace(models, "Subscription", subscription_class)
