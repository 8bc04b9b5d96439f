"""app.py with its own clients, in moto and with a small API server."""

from __future__ import annotations

import base64
import importlib.util
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from chalice.test import Client

from functions.clients.table.state_store import StateStore
from functions.domain.objects.requests import ReconcileRequest
from tests.integration.functions.answering import Server, answering
from tests.integration.functions.kubernetes_objects import not_found
from tests.integration.functions.surroundings import Clients, a_table, queue_urls, received
from tests.model.builders import ENVIRONMENT
from tests.model.samples import sample

ROOT = Path(__file__).parents[3]
KUBECONFIGS = [
    f"{ENVIRONMENT['REGROW_KUBECONFIG_PATH']}/{identity}"
    for identity in ("remediate", "mint", "approve")
]


def load_app() -> Client:
    """Reload the app as a cold start does, because a loaded app keeps its settings and clients."""
    spec = importlib.util.spec_from_file_location("app", ROOT / "app.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return Client(module.app, project_dir=str(ROOT))


class Account:
    """The app, and an account with the resources that the app's settings name."""

    def __init__(self, clients: Clients, urls: tuple[str, str], app: Client) -> None:
        self.clients = clients
        self.pass_queue_url, self.inbox_queue_url = urls
        self.app = app
        self.table = StateStore(clients("dynamodb"), table="regrow-drill")

    def invoke(self, function: str, payload: object) -> Any:
        return self.app.lambda_.invoke(function, payload).payload

    def publish_credentials(self, server: str) -> None:
        nothing = base64.b64encode(b"").decode()
        fields = ("ca_data", "client_certificate_data", "client_key_data")
        content = {"server": server} | dict.fromkeys(fields, nothing)
        for name in KUBECONFIGS:
            self.clients("ssm").put_parameter(
                Name=name, Type="SecureString", Value=json.dumps(content)
            )

    def looks(self) -> list[ReconcileRequest]:
        return [
            ReconcileRequest.from_json(message["Body"])
            for message in received(self.clients, self.pass_queue_url)
        ]

    def later_looks(self) -> int:
        sqs = self.clients("sqs")
        attributes = sqs.get_queue_attributes(
            QueueUrl=self.inbox_queue_url, AttributeNames=["All"]
        )["Attributes"]
        return int(attributes["ApproximateNumberOfMessagesDelayed"])


@pytest.fixture
def account(clients: Clients, monkeypatch: pytest.MonkeyPatch) -> Account:
    urls = queue_urls(clients)
    a_table(clients)
    topic = clients("sns").create_topic(Name="regrow-drill")["TopicArn"]
    made = {
        "REGROW_PASS_QUEUE_URL": urls[0],
        "REGROW_INBOX_QUEUE_URL": urls[1],
        "REGROW_TOPIC_ARN": topic,
    }
    # The instances of these tests have no instance profile.
    for name, value in (ENVIRONMENT | made | {"REGROW_ENFORCE_PROFILES": "off"}).items():
        monkeypatch.setenv(name, value)
    return Account(clients, urls, load_app())


@pytest.fixture
def api_server(account: Account) -> Iterator[Server]:
    with answering(not_found("nodes", "x")) as server:
        account.publish_credentials(server.url)
        yield server


def message(request: ReconcileRequest) -> dict[str, Any]:
    event = sample("pass-message")
    event["Records"][0]["body"] = request.to_json()
    return dict(event)


def batch(messages: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the event with which Lambda delivers these SQS messages to a function."""
    (form,) = sample("inbox-terminate-action")["Records"]
    return {
        "Records": [
            {
                **form,
                "messageId": one["MessageId"],
                "receiptHandle": one["ReceiptHandle"],
                "body": one["Body"],
            }
            for one in messages
        ]
    }
