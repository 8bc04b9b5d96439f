"""Alerts reach the operator through the SNS topic, and credentials come from an SSM parameter.

If the credentials cannot be read, the error names the parameter.
"""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from functions.clients.kubernetes_api import Credentials
from functions.clients.parameters import read_credentials
from functions.clients.sns import AlertsClient
from functions.domain.alerts.messages import AlertAttributes, AlertKind
from functions.errors import ConfigurationError
from tests.integration.functions.answering import Answer, answering
from tests.integration.functions.surroundings import Clients, queue_urls, received

NOW = datetime(2026, 11, 28, tzinfo=UTC)
PARAMETER = "/regrow/drill/kubeconfig/remediate"
PUBLISHED = {
    "server": "https://10.77.0.10:6443",
    "ca_data": base64.b64encode(b"ca").decode(),
    "client_certificate_data": base64.b64encode(b"certificate").decode(),
    "client_key_data": base64.b64encode(b"key").decode(),
}


def test_an_alert_reaches_the_subscribers_of_the_topic(clients: Clients) -> None:
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    inbox_arn = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])[
        "Attributes"
    ]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=inbox_arn["QueueArn"])
    AlertsClient(sns, topic_arn=topic, cluster="drill").send(
        "volumes-attached", "Volumes of a very long name " + "x" * 100, "look at the CSI driver"
    )
    (message,) = received(clients, inbox)
    told = json.loads(message["Body"])
    assert told["Message"].startswith("look at the CSI driver\n\nWhat to do: regrow runbook vol")
    # SNS requires a subject that is "less than 100 characters long".
    assert len(told["Subject"]) == 99


def test_a_subscriber_receives_only_matching_alerts_and_a_webhook_gets_json(
    clients: Clients,
) -> None:
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    arn = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])[
        "Attributes"
    ]["QueueArn"]
    wanted = json.dumps({"alert": ["launch-failed"], "severity": ["warning"], "group": ["blue"]})
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn, Attributes={"FilterPolicy": wanted})
    machine = "i-0123456789abcdef0"
    with answering(Answer()) as webhook:
        sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=webhook.url)
        edge = AlertsClient(sns, topic_arn=topic, cluster="drill")
        edge.send(
            "cleanup-finished",
            "it is dealt with",
            "all is well",
            AlertAttributes(AlertKind.SUCCEEDED, machine, "blue"),
        )
        edge.send(
            "launch-failed",
            "it never joined",
            "look at its boot log",
            AlertAttributes(AlertKind.FAILED, machine, "blue"),
        )
        edge.send(
            "launch-failed",
            "another never joined",
            "",
            AlertAttributes(AlertKind.FAILED, machine, "green"),
        )
    (heard,) = received(clients, inbox)
    letter = json.loads(heard["Body"])
    assert letter["Subject"] == "it never joined"

    notes = [json.loads(json.loads(request.body)["Message"]) for request in webhook.requests]
    assert [note["content"]["title"] for note in notes] == [
        "it is dealt with",
        "it never joined",
        "another never joined",
    ]
    # A chat shows the notification only with this version and source.
    assert (notes[1]["version"], notes[1]["source"]) == ("1.0", "custom")
    assert notes[1]["content"]["description"] == "look at its boot log"
    assert f"regrow explain {machine} " in notes[1]["content"]["nextSteps"][0]
    said = {
        "alert": "launch-failed",
        "cluster": "drill",
        "kind": "failed",
        "severity": "warning",
        "urgency": "today",
        "machine": machine,
        "group": "blue",
    }
    assert notes[1]["metadata"]["additionalContext"] == said
    for_programs = letter["MessageAttributes"]["json"]["Value"]
    assert json.loads(for_programs) == {
        **said,
        "subject": "it never joined",
        "text": "look at its boot log",
    }


def test_text_from_a_machine_is_neither_markup_nor_a_control_character(clients):
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    queue = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue["Attributes"]["QueueArn"])
    name = "<!channel>\x1b[2J"
    with answering(Answer()) as chat:
        sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=chat.url)
        about = AlertAttributes(AlertKind.FAILED, name, name)
        AlertsClient(sns, topic_arn=topic, cluster="drill").send("a", name, f"{name}\nend", about)
    (request,) = chat.requests
    note = json.loads(json.loads(request.body)["Message"])
    assert "<!channel>" not in json.dumps(note)
    assert note["content"]["description"] == "```\n&lt;!channel&gt;\\x1b[2J\nend\n```"
    (message,) = received(clients, inbox)
    mail = json.loads(message["Body"])
    assert mail["Message"].startswith("<!channel>\\x1b[2J\nend\n")
    assert json.loads(mail["MessageAttributes"]["json"]["Value"])["group"] == "<!channel>\\x1b[2J"


def test_a_missing_topic_is_a_configuration_error(clients: Clients) -> None:
    with pytest.raises(ConfigurationError, match="SNS Publish: NotFound"):
        AlertsClient(
            clients("sns"), topic_arn="arn:aws:sns:us-east-1:123456789012:gone", cluster="drill"
        ).send("test", "subject", "text")


def test_credentials_are_read_and_decrypted(clients: Clients) -> None:
    clients("ssm").put_parameter(Name=PARAMETER, Type="SecureString", Value=json.dumps(PUBLISHED))
    credentials = read_credentials(clients("ssm"), PARAMETER)
    assert (credentials.server, credentials.ca) == ("https://10.77.0.10:6443", b"ca")
    assert (credentials.client_certificate, credentials.client_key) == (b"certificate", b"key")
    assert credentials.lifetime_left(NOW) is None


@pytest.mark.parametrize(("days", "left"), [(0, 1.0), (10, 2 / 3), (30, 0.0), (31, 0.0)])
def test_the_remaining_lifetime_of_credentials_follows_from_their_published_times(
    days: int, left: float
) -> None:
    life = {"issued_at": NOW.isoformat(), "expires_at": (NOW + timedelta(days=30)).isoformat()}
    credentials = Credentials.from_json(json.dumps(PUBLISHED | life), source="a test")
    assert credentials.lifetime_left(NOW + timedelta(days=days)) == pytest.approx(left)


def test_a_parameter_that_is_missing_is_named(clients: Clients) -> None:
    with pytest.raises(ConfigurationError, match=f"GetParameter {PARAMETER}: ParameterNotFound"):
        read_credentials(clients("ssm"), PARAMETER)


@pytest.mark.parametrize(
    "content",
    [
        "not json",
        "[]",
        "null",
        "{}",
        json.dumps(PUBLISHED | {"ca_data": 7}),
        json.dumps(PUBLISHED | {"ca_data": "a"}),
        json.dumps(PUBLISHED | {"others": []}),
    ],
)
def test_a_parameter_with_invalid_credentials_is_named(clients: Clients, content: Any) -> None:
    clients("ssm").put_parameter(Name=PARAMETER, Type="SecureString", Value=content)
    with pytest.raises(
        ConfigurationError, match=f"the parameter {PARAMETER} does not hold a kubeconfig"
    ):
        read_credentials(clients("ssm"), PARAMETER)


def test_an_alert_with_a_subject_that_sns_refuses_is_still_sent(clients: Clients) -> None:
    """Subjects contain the names of Node conditions, and a machine may report any condition."""
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    inbox_arn = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])[
        "Attributes"
    ]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=inbox_arn["QueueArn"])
    AlertsClient(sns, topic_arn=topic, cluster="drill").send(
        "node-condition", "Disk\nPressure\u00e9\x00 is reported", "text"
    )
    (message,) = received(clients, inbox)
    assert json.loads(message["Body"])["Subject"] == "Disk?Pressure?? is reported"


def test_a_text_that_is_too_large_for_sns_is_shortened_at_the_end(clients: Clients) -> None:
    """A storm can happen while the cluster is paused with a reason in Japanese.

    Each such character takes 26 bytes of JSON, because the message has four copies of the text.
    """
    text = told_in_a_storm(clients, "\u505c\u6b62" * 10_000)
    assert text.startswith("\u505c\u6b62" * 1000)


def test_no_command_is_cut_in_a_text_that_is_too_large_for_sns(clients: Clients) -> None:
    """Cutting this text in half would split a command, because its middle is inside a line."""
    command = "regrow replace i-0123456789abcdef0"
    lines = told_in_a_storm(clients, f"{command}\n" * 5003).splitlines()
    assert lines.count(command) > 500
    assert {line for line in lines if "regrow replace" in line} == {command}


def told_in_a_storm(clients: Clients, text: str) -> str:
    """Send an alert with this text, and return what a subscriber gets."""
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    inbox_arn = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])[
        "Attributes"
    ]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=inbox_arn["QueueArn"])
    AlertsClient(sns, topic_arn=topic, cluster="drill").send(
        "launch-failed", "55 more machines", text
    )
    (message,) = received(clients, inbox)
    return str(json.loads(message["Body"])["Message"])


@pytest.mark.parametrize(
    ("line", "added"),
    [
        ("Then run: regrow heal 'web (spot)' --repair", " --cluster drill --region us-east-1"),
        ("To see which, run: regrow etcd", " --cluster drill --region us-east-1"),
        ("Run: regrow etcd --cluster drill", " --region us-east-1"),
        ("Run: aws ec2 stop-instances --force --instance-ids i-1", " --region us-east-1"),
        ("What you can do: regrow runbook etcd", ""),
        ("cloud-init: aws s3 cp has failed", ""),
    ],
)
def test_a_command_in_an_alert_names_its_cluster_and_region(clients, line, added):
    sns, (_, inbox) = clients("sns"), queue_urls(clients)
    topic = sns.create_topic(Name="regrow-drill")["TopicArn"]
    queue = clients("sqs").get_queue_attributes(QueueUrl=inbox, AttributeNames=["QueueArn"])
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue["Attributes"]["QueueArn"])
    AlertsClient(sns, topic_arn=topic, cluster="drill").send("a", "b", f"{line}\nend")
    (message,) = received(clients, inbox)
    assert json.loads(message["Body"])["Message"] == (
        f"{line}{added}\nend\n\nWhat to do: regrow runbook a\n"
        "To see more: regrow status --cluster drill --region us-east-1"
    )
