"""Warn if nobody receives the alerts of an installation."""

from __future__ import annotations

from botocore.exceptions import BotoCoreError, ClientError

from functions.domain.objects.printable import printable
from regrow.deploy.alert_targets import unconfirmed
from regrow.installation import Installation


def receiver_warning(installation: Installation) -> str | None:
    """Return None if alerts have a receiver, or if the user may not know.

    The policy `regrow-CLUSTER-read` lists no subscriptions, because a webhook's URL may be a
    secret. For the same reason, the warning names only addresses of email.
    """
    topic = installation.topic_arn
    if topic is None:
        return None
    paginator = installation.account.client("sns").get_paginator("list_subscriptions_by_topic")
    try:
        subscriptions = list(paginator.paginate(TopicArn=topic).search("Subscriptions[]"))
    except (ClientError, BotoCoreError) as error:
        if (
            isinstance(error, ClientError)
            and error.response["Error"]["Code"] == "AuthorizationError"
        ):
            return None
        return printable(f"Warning: the receivers of alerts could not be read: {error}")
    if any(one["SubscriptionArn"].startswith("arn:") for one in subscriptions):
        return None
    by_email = [one for one in subscriptions if one["Protocol"] == "email"]
    return f"Warning: {unconfirmed(by_email, topic, slack=False)}"
