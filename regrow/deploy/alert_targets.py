"""The receivers of alerts. Those without a secret are parameters of the remediator's stack."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from botocore.exceptions import BotoCoreError, ClientError

from functions.domain.objects.printable import command_line, printable, quoted
from regrow.aws.template_files import REMEDIATOR, parameters, wrong_with
from regrow.basics.errors import DeploymentError

_MAIL = re.compile(r"[^@\s]+@[^@\s]+")
"""A loose check of an email address: one `@` with text on both sides, and no white space."""
NO_PAGER = "none"
_OF_URLS = ("http", "https")


@dataclass(frozen=True)
class AlertTargets:
    """The receivers of alerts. All fields may be empty.

    More receivers can subscribe to the topic by hand.
    """

    email: str = ""
    slack: str = field(default="", repr=False)
    """WORKSPACE/CHANNEL by their ids, or the URL of an incoming webhook, which is a secret."""
    webhook: str = field(default="", repr=False)
    pager: str = field(default="", repr=False)
    """A secret URL, or NO_PAGER. An empty text keeps the pager's subscription."""

    @property
    def slack_webhook(self) -> str:
        """The URL of Slack's incoming webhook. It is empty unless `slack` is an https URL."""
        return self.slack if self.slack.startswith("https://") else ""

    def refuse_incoming_webhook(self) -> None:
        """Raise DeploymentError for a webhook of Slack, which never confirms a subscription.

        The message does not repeat the URL, because it is a secret.
        """
        if self.webhook.startswith("https://hooks.slack.com/"):
            raise DeploymentError(
                "webhook is a URL of Slack, which cannot subscribe to SNS: give it as slack"
            )

    def replaced(self, previous: AlertTargets) -> list[str]:
        """Return a description of each previous receiver that these receivers change or remove.

        The changes of webhooks and of the pager report their own removal.
        """
        names = {"email": previous.email, "slack": f"Slack channel {previous.slack}"}
        replaced = []
        for field_name, description in names.items():
            before = getattr(previous, field_name)
            after = getattr(self, field_name)
            if before not in ("", after):
                replaced.append(description)
        return replaced

    def parameters(self) -> dict[str, str]:
        """Return the template's parameters for receivers. Raise DeploymentError for a wrong value.

        Empty values are included, because a missing parameter would keep its old value. All URLs
        are left out, because they may be secrets. For the same reason, no error repeats one.
        """
        if self.webhook and not _is_https(self.webhook):
            raise DeploymentError("webhook is not valid; it must be an https address")
        if self.pager not in ("", NO_PAGER) and not re.fullmatch(r"https://\S+", self.pager):
            raise DeploymentError(f"pager must be a URL that begins with https://, or {NO_PAGER}")
        if "://" in self.slack and not self.slack_webhook:
            raise DeploymentError("slack is an address that does not begin with https://")
        channel_of_workspace = "" if self.slack_webhook else self.slack
        workspace, _, channel = channel_of_workspace.partition("/")
        if bool(workspace) != bool(channel):
            raise DeploymentError(
                f"slack is {quoted(self.slack)}; it must be WORKSPACE/CHANNEL, as T012AB/C012AB"
            )
        if self.email and not _MAIL.fullmatch(self.email):
            raise DeploymentError(
                f"email is {quoted(self.email)}; it must be an address such as ops@example.org"
            )
        values = {
            "AlarmEmail": self.email,
            "SlackWorkspaceId": workspace,
            "SlackChannelId": channel,
        }
        for name, value in values.items():
            declared = parameters(REMEDIATOR)[name]
            if wrong := wrong_with(value, declared):
                raise DeploymentError(f"slack is {quoted(self.slack)}; it must be {wrong}")
        return values


def host_of(url: str) -> str:
    """Return the part of a URL that a text may show."""
    return printable(urlsplit(url).hostname or "")


def _is_https(url: str) -> bool:
    try:
        return bool(re.fullmatch(r"https://\S+", url) and host_of(url))
    except ValueError:
        return False


def _shown(subscription: Mapping[str, str]) -> str:
    endpoint = subscription["Endpoint"]
    return f"URL_AT_{host_of(endpoint)}" if subscription["Protocol"] in _OF_URLS else endpoint


def unconfirmed_reason(topic_arn: str, sns: Any, *, slack: bool) -> str:
    """Return which receivers get no alerts yet and what to do, or an empty text.

    `slack` says whether a Slack channel is configured. The channel then counts as a receiver,
    because AWS may subscribe it a moment later. If SNS cannot be read, the text has the error.
    """
    try:
        paginator = sns.get_paginator("list_subscriptions_by_topic")
        pages = list(paginator.paginate(TopicArn=topic_arn))
    except (ClientError, BotoCoreError) as problem:
        return f"the receivers of alerts could not be read: {problem}"
    subscriptions = [subscription for page in pages for subscription in page["Subscriptions"]]
    return unconfirmed(subscriptions, topic_arn, slack=slack)


def unconfirmed(subscriptions: Sequence[Mapping[str, str]], topic_arn: str, *, slack: bool) -> str:
    """Do the same as `unconfirmed_reason`, with subscriptions as SNS lists them.

    The text is empty if alerts have a receiver and no subscription is pending. Otherwise it ends
    with an `aws sns subscribe` command. That command repeats the first pending subscription, or
    shows an example address.
    """
    arns = [subscription["SubscriptionArn"] for subscription in subscriptions]
    has_confirmed = any(arn.startswith("arn:") for arn in arns)
    has_receiver = slack or has_confirmed
    pending = [
        subscription
        for subscription in subscriptions
        if subscription["SubscriptionArn"] == "PendingConfirmation"
    ]
    if has_receiver and not pending:
        return ""
    subscribe = _subscribe_command(topic_arn, pending)
    if not pending:
        return f"alerts have no receiver. To subscribe: {subscribe}"
    pending_endpoints = sorted(map(_shown, pending))
    endpoints = printable(", ".join(pending_endpoints))
    verb = "waits" if len(pending) == 1 else "wait"
    state = f"{len(pending)} {verb} for confirmation ({endpoints})"
    if not has_receiver:
        state = f"alerts have no receiver yet: {state}"
    return f"{state}; use the link that AWS sent there, or have it sent again: {subscribe}"


def _subscribe_command(topic_arn: str, pending: Sequence[Mapping[str, str]]) -> str:
    """Return the command that repeats the first pending subscription, or an example command."""
    protocol = "email"
    endpoint = "YOU@example.org"
    if pending:
        protocol = pending[0]["Protocol"]
        endpoint = _shown(pending[0])
    # SNS refuses a topic of another region than that of the call.
    region = topic_arn.split(":")[3]
    options = ("--topic-arn", topic_arn, "--region", region, "--protocol", protocol)
    return command_line("aws", "sns", "subscribe", *options, "--notification-endpoint", endpoint)
