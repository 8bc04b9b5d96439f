"""Subscribe a pager's URL to the topic for pages.

Whoever has the URL can page, so no text shows it, and only the subscription stores it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.parts import means_missing
from functions.events.pages import pager_topic
from regrow.aws import names
from regrow.aws.stack import describe, outputs
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.alert_targets import NO_PAGER
from regrow.deploy.previous import PreviousDeployment

_SUBJECT = "pager's subscription"
_CONFIRMS_WITHIN_S = 30


def pager_changes(previous: PreviousDeployment, url: str) -> Iterator[Change]:
    """Make `url` the only https subscriber. NO_PAGER removes all, and an empty text keeps them."""
    if not url:
        return
    session, sns = previous.session, previous.session.client("sns")
    of_urls = pager_urls(previous)
    others = [arn for arn, endpoint in of_urls.items() if endpoint != url]
    is_missing = url != NO_PAGER and url not in of_urls.values()

    def make(say: Say) -> None:
        new = ""
        if is_missing:
            # The topic may be newer than `previous`.
            stack = describe(session.client("cloudformation"), names.stack(previous.cluster))
            topic_arn = pager_topic(outputs(stack or {})["TopicArn"])
            new = subscribe(topic_arn, url, sns)
            if not _is_confirmed_soon(new, topic_arn, sns, say):
                stays = "The old one stays. " if others else ""
                say(f"Warning: the pager has not confirmed its subscription. {stays}Check the URL")
                return
        # SNS may mask a password in a URL, so the same subscription can look like another.
        for arn in set(others) - {new}:
            sns.unsubscribe(SubscriptionArn=arn)

    if is_missing:
        details = ["another URL"] if others else ["to try it afterwards: regrow test-page"]
        yield Change(Action.UPDATE if others else Action.CREATE, _SUBJECT, make, details)
    elif others:
        yield Change(Action.DELETE, _SUBJECT, make)


def pager_urls(previous: PreviousDeployment) -> dict[str, str]:
    """Return the URL of each confirmed subscription, by its ARN."""
    topic = previous.outputs.get("TopicArn")
    present = subscriptions(pager_topic(topic), previous.session.client("sns")) if topic else []
    return {
        one["SubscriptionArn"]: one["Endpoint"] for one in present if one["Protocol"] == "https"
    }


def subscriptions(topic_arn: str, sns: Any, *, also_pending: bool = False) -> list[dict[str, str]]:
    """Return the confirmed subscriptions. A topic that does not exist yet has none."""
    pages = sns.get_paginator("list_subscriptions_by_topic").paginate(TopicArn=topic_arn)
    try:
        found = list(pages.search("Subscriptions[]"))
    except ClientError as error:
        if means_missing(error):
            return []
        raise
    return [one for one in found if also_pending or is_confirmed(one)]


def is_confirmed(subscription: dict[str, str]) -> bool:
    return subscription["SubscriptionArn"].startswith("arn:")


def _is_confirmed_soon(arn: str, topic_arn: str, sns: Any, say: Say) -> bool:
    def confirmed() -> dict[str, str] | None:
        found = subscriptions(topic_arn, sns)
        return next((one for one in found if one["SubscriptionArn"] == arn), None)

    try:
        wait_for("the pager's confirmation", confirmed, say, _CONFIRMS_WITHIN_S)
    except GaveUpError:
        return False
    return True


def subscribe(topic_arn: str, url: str, sns: Any) -> str:
    try:
        answer = sns.subscribe(
            TopicArn=topic_arn, Protocol="https", Endpoint=url, ReturnSubscriptionArn=True
        )
    except ClientError as error:
        cause = str(error).replace(url, "URL")
        raise DeploymentError(f"SNS does not subscribe the URL: {cause}") from None
    return str(answer["SubscriptionArn"])
