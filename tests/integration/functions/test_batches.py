"""`remediate` leaves only those messages of a batch in the queue that must come again."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Any

import pytest
from botocore.stub import Stubber

from functions.clients.autoscaling import BatchAutoScalingClient
from functions.clients.queues import QueuesClient
from functions.clients.received_messages import ReceivedMessages
from functions.domain.objects.requests import CORDON_FIELD, ReconcileRequest
from functions.domain.objects.resources import InstanceId, Transition
from functions.errors import PermanentError, RetryableError
from tests.integration.functions.answering import Server
from tests.integration.functions.surroundings import Clients, a_group, queue_urls, received
from tests.integration.functions.whole_app import Account, account, api_server, batch
from tests.model.builders import ONE, THREE, TWO, WORKERS

__all__ = ["account", "api_server"]


def deliver(clients: Clients, url: str, bodies: dict[str, str]) -> list[dict[str, Any]]:
    """Send each body in its message group, and receive them all."""
    for group, body in bodies.items():
        clients("sqs").send_message(
            QueueUrl=url, MessageBody=body, MessageGroupId=group, MessageDeduplicationId=group
        )
    return received(clients, url)


def checks(machines: Iterable[InstanceId]) -> dict[str, str]:
    return {machine: ReconcileRequest(machine, "a check").to_json() for machine in machines}


def in_flight(clients: Clients, url: str) -> int:
    attributes = clients("sqs").get_queue_attributes(QueueUrl=url, AttributeNames=["All"])
    return int(attributes["Attributes"]["ApproximateNumberOfMessagesNotVisible"])


def a_batch(clients: Clients) -> tuple[str, ReceivedMessages]:
    url, inbox = queue_urls(clients)
    delivered = deliver(clients, url, checks([ONE, TWO, THREE]))
    queues = QueuesClient(clients("sqs"), pass_queue_url=url, inbox_queue_url=inbox)
    return url, queues.received((one["Body"], one["ReceiptHandle"]) for one in delivered)


def test_only_the_message_of_a_failed_pass_comes_again(clients: Clients) -> None:
    url, messages = a_batch(clients)
    with pytest.raises(RetryableError, match="SQS refuses"):
        messages.raise_failures({TWO: RetryableError("SQS refuses")})
    assert in_flight(clients, url) == 1
    messages.hide([TWO], lasting=timedelta(0))
    assert [one["Attributes"]["MessageGroupId"] for one in received(clients, url)] == [TWO]


def test_without_a_failure_lambda_deletes_the_batch(clients: Clients) -> None:
    url, messages = a_batch(clients)
    messages.raise_failures({})
    assert in_flight(clients, url) == 3


def test_each_error_of_a_batch_is_raised(clients: Clients) -> None:
    _, messages = a_batch(clients)
    errors: dict[InstanceId, Exception] = {ONE: KeyError("a bug"), TWO: RetryableError("SQS")}
    with pytest.raises(ExceptionGroup) as raised:
        messages.raise_failures(errors)
    assert raised.value.exceptions == tuple(errors.values())


def test_a_message_that_sqs_does_not_hide_is_an_error(clients: Clients) -> None:
    url, _ = a_batch(clients)
    stale = ReceivedMessages(clients("sqs"), url, [(checks([ONE])[ONE], "an old receipt")])
    with pytest.raises(RetryableError, match="has refused 1 of 1 messages"):
        stale.hide([ONE], lasting=timedelta(seconds=15))


def test_an_unreadable_message_stays_alone_and_the_others_get_their_passes(
    account: Account, api_server: Server
) -> None:
    machines = [InstanceId(one) for one in a_group(account.clients)]
    url = account.pass_queue_url
    delivered = deliver(account.clients, url, {"bad": "not JSON", **checks(machines)})
    with pytest.raises(PermanentError, match="not JSON"):
        account.invoke("remediate", batch(delivered))
    assert in_flight(account.clients, url) == 1
    asked = {request.path for request in api_server.requests}
    assert asked >= {f"/api/v1/nodes/{machine}" for machine in machines}


def test_a_call_for_an_early_cordon_reads_the_machine_and_requests_no_pass(
    account: Account, api_server: Server
) -> None:
    machine = InstanceId(a_group(account.clients)[0])
    account.invoke("remediate", {"Records": [], CORDON_FIELD: checks([machine])[machine]})
    assert api_server.requests[0].path == f"/api/v1/nodes/{machine}"
    assert (account.looks(), account.later_looks()) == ([], 0)


def test_a_batch_reads_the_hooks_of_a_group_once_and_completes_each_machine(
    clients: Clients,
) -> None:
    client = clients("autoscaling")
    transition = Transition.TERMINATING
    hook = {"LifecycleHookName": "regrow-terminate", "LifecycleTransition": transition.value}
    with Stubber(client) as answers:
        for machine in (ONE, TWO):
            waiting = {
                "InstanceId": machine,
                "AutoScalingGroupName": WORKERS,
                "AvailabilityZone": "us-east-1a",
                "LifecycleState": "Terminating:Wait",
                "HealthStatus": "HEALTHY",
                "ProtectedFromScaleIn": False,
            }
            answers.add_response(
                "describe_auto_scaling_instances", {"AutoScalingInstances": [waiting]}
            )
            if machine == ONE:
                answers.add_response("describe_lifecycle_hooks", {"LifecycleHooks": [hook]})
            answers.add_response("complete_lifecycle_action", {})
        groups = BatchAutoScalingClient(client)
        assert all(groups.complete_hooks(one, WORKERS, transition) for one in (ONE, TWO))
        answers.assert_no_pending_responses()
