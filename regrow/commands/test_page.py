"""The command that sends a test page."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

import click

from regrow.asking import Confirmation, ask_first
from regrow.basics.advice import follow_up
from regrow.commands.options import of_a_cluster
from regrow.installation import Target

_INCIDENT = "test-page"


@click.command("test-page")
@click.option(
    "--seconds",
    type=click.IntRange(0, 3600),
    default=60,
    show_default=True,
    help="How long the incident stays open. Ctrl-C closes it early.",
)
@ask_first
@of_a_cluster
def send_test_page(target: Target, seconds: int, confirmation: Confirmation) -> None:
    """Open an incident in your pager, and close it again.

    This wakes the person on call. You need sns:Publish and sns:ListSubscriptionsByTopic on the
    topic regrow-CLUSTER-alarms-pager.
    """
    from functions.clients.sns import AlertsClient
    from functions.domain.alerts.messages import AlertMessage
    from functions.errors import RegrowError
    from functions.events.pages import pager_topic
    from regrow.deploy.pager import subscriptions

    installation = target.installation()
    sns, topic = installation.account.client("sns"), installation.topic_arn
    if topic is None:
        raise click.ClickException("Lambda does not show you the topic in Regrow's variables.")
    if not subscriptions(pager_topic(topic), sns):
        connect = follow_up("regrow", "install", "--pager", "URL")
        raise click.ClickException(
            "No pager has a confirmed subscription. Set `pager` under [tell] in the cluster's "
            f"file, or run: {connect}"
        )
    confirmation.ask_at_terminal(f"Cluster {installation.cluster}: this pages the person on call.")
    alerts = AlertsClient(sns, topic_arn=topic, cluster=installation.cluster)
    text = "Somebody has run `regrow test-page`. You do not have to do anything."
    message = AlertMessage(_INCIDENT, "This is a test page", text, timedelta(0))
    try:
        alerts.page(_INCIDENT, message, now=datetime.now(UTC))
        try:
            click.echo(f"Sent a test page. Closing it in {seconds} s.")
            time.sleep(seconds)
        finally:
            alerts.resolve(_INCIDENT, now=datetime.now(UTC))
            click.echo("Sent the message that closes it.")
    except RegrowError as error:
        raise click.ClickException(str(error)) from error
