"""An immediate reconcile request goes into its machine's queue. A later one waits for its tick."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

import pytest

from functions.clients.queues import QueuesClient
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.events.intake import enqueue_passes
from tests.integration.functions.surroundings import Clients, queue_urls, received
from tests.model.builders import NOW, ONE, TWO
from tests.model.fakes.journal import FakeJournal
from tests.model.world import World


@pytest.fixture
def urls(clients: Clients) -> tuple[str, str]:
    return queue_urls(clients)


@pytest.fixture
def queues(clients: Clients, urls: tuple[str, str]) -> QueuesClient:
    return QueuesClient(clients("sqs"), pass_queue_url=urls[0], inbox_queue_url=urls[1])


def test_a_reconcile_request_arrives_unchanged_in_the_message_group_of_its_machine(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    queues.enqueue_now(
        QueuedRequest(ReconcileRequest(ONE, "EC2 says terminated", attempts=3), "event-1")
    )
    (message,) = received(clients, urls[0])
    assert ReconcileRequest.from_json(message["Body"]) == ReconcileRequest(
        ONE, "EC2 says terminated", attempts=3
    )
    assert message["Attributes"]["MessageGroupId"] == ONE
    assert message["Attributes"]["MessageDeduplicationId"] == "event-1"


def test_a_repeated_event_creates_one_reconcile_request_and_another_event_a_second(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    for id_ in ("event-1", "event-1", "event-2"):
        queues.enqueue_now(QueuedRequest(ReconcileRequest(ONE, "EC2 says terminated"), id_))
    messages = received(clients, urls[0])
    assert [one["Attributes"]["MessageDeduplicationId"] for one in messages] == [
        "event-1",
        "event-2",
    ]


def test_a_later_reconcile_request_waits_until_its_tick(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    now = datetime.now(UTC)
    queues.enqueue_later(
        ReconcileRequest(ONE, "its group is not whole"), now=now, after=timedelta(seconds=10)
    )
    assert received(clients, urls[1]) == []
    attributes = clients("sqs").get_queue_attributes(QueueUrl=urls[1], AttributeNames=["All"])[
        "Attributes"
    ]
    assert attributes["ApproximateNumberOfMessagesDelayed"] == "1"


def test_a_reconcile_request_that_is_due_now_names_its_tick(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    queues.enqueue_later(ReconcileRequest(ONE, "now"), now=NOW, after=timedelta(0))
    (message,) = received(clients, urls[1])
    assert json.loads(message["Body"])["due_s"] == int(NOW.timestamp())


def test_repeated_reconcile_requests_for_one_machine_are_merged(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    bodies = [
        ReconcileRequest(one, f"chain {number}", due_s=1000).to_json()
        for number in range(3)
        for one in (ONE, TWO)
    ]
    enqueue_passes(bodies, queues, FakeJournal(World()))
    looks = [ReconcileRequest.from_json(message["Body"]) for message in received(clients, urls[0])]
    assert looks == [
        ReconcileRequest(ONE, "chain 0", due_s=1000),
        ReconcileRequest(TWO, "chain 0", due_s=1000),
    ]


def test_many_reconcile_requests_are_sent_in_batches_of_ten_and_each_once(
    clients: Clients, urls: tuple[str, str], queues: QueuesClient
) -> None:
    machines = [InstanceId(f"i-{number:017x}") for number in range(23)]
    orders = [
        QueuedRequest(ReconcileRequest(machine, "a storm"), f"event-{machine}")
        for machine in machines
    ]
    queues.enqueue_now(*orders, *orders)
    found = [received(clients, urls[0]) for _ in range(4)]
    assert [
        [ReconcileRequest.from_json(message["Body"]).instance for message in ten] for ten in found
    ] == [
        machines[:10],
        machines[10:20],
        machines[20:],
        [],
    ]
