"""Tests of SQS event source mappings.

They cover batches, redelivery, dead letters, order within a message group, concurrency, and changes
to a mapping.
"""

from __future__ import annotations

import json
import logging
import threading
from contextlib import suppress
from typing import Any

import pytest
from botocore.exceptions import ClientError
from moto.awslambda.models import lambda_backends

from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.loop_detection import MOST_RUNS
from tests.lab.cloud.functions.local_aws import LocalAws, eventually

WARMS = b'{"show": ["TZ"]}'
"""This event warms a function up. It is the only one that the handler keeps out of its ledger."""


def mapped(aws: LocalAws, name: str, queue_arn: str, **settings: Any) -> str:
    """Deploy the function `name`, map it to the queue, and return the mapping's ID."""
    aws.deploy(name)
    made = aws.client("lambda").create_event_source_mapping(
        EventSourceArn=queue_arn, FunctionName=name, **settings
    )
    return str(made["UUID"])


def send(aws: LocalAws, url: str, order: dict[str, Any], **options: Any) -> str:
    sent = aws.client("sqs").send_message(QueueUrl=url, MessageBody=json.dumps(order), **options)
    return str(sent["MessageId"])


def left(aws: LocalAws, url: str) -> tuple[int, int]:
    """Return the numbers of visible messages and of messages in flight."""
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    attributes = aws.client("sqs").get_queue_attributes(QueueUrl=url, AttributeNames=names)[
        "Attributes"
    ]
    return int(attributes[names[0]]), int(attributes[names[1]])


def test_a_message_reaches_the_function_as_sqs_records_and_is_deleted(aws: LocalAws) -> None:
    url, arn = aws.queue("plain")
    mapped(aws, "plain", arn)
    message_id = send(
        aws, url, {}, MessageAttributes={"k": {"DataType": "String", "StringValue": "v"}}
    )
    (batch,) = eventually(lambda: aws.ledger("plain", "batch"))
    (record,) = batch["records"]
    assert record["messageId"] == message_id
    assert record["body"] == "{}"
    assert record["md5OfBody"] == "99914b932bd37a50b983c5e7c90ae93b"
    assert record["eventSourceARN"] == arn
    assert (record["eventSource"], record["awsRegion"]) == ("aws:sqs", "us-east-1")
    assert record["messageAttributes"]["k"]["stringValue"] == "v"
    assert record["attributes"]["ApproximateReceiveCount"] == "1"
    assert int(record["attributes"]["SentTimestamp"]) <= int(
        record["attributes"]["ApproximateFirstReceiveTimestamp"]
    )
    eventually(lambda: left(aws, url) == (0, 0))


def test_a_warm_function_receives_a_message_at_once(aws: LocalAws) -> None:
    url, arn = aws.queue("quick")
    mapped(aws, "quick", arn)
    for number in range(6):
        send(aws, url, {})
        eventually(lambda: len(aws.ledger("quick", "end")) == number + 1)  # noqa: B023 - called at once
    took_s = [
        batch["at"] - int(batch["records"][0]["attributes"]["SentTimestamp"]) / 1000
        for batch in aws.ledger("quick", "batch")
    ]
    # An idle host needs about 5 ms. A poller that slept between polls would always be far slower.
    assert min(took_s[1:]) < 0.5


def test_a_failed_message_is_repeated_and_finally_dead_lettered(
    aws: LocalAws,
) -> None:
    dead_url, dead_arn = aws.queue("failing-dead")
    redrive = json.dumps({"deadLetterTargetArn": dead_arn, "maxReceiveCount": 2})
    url, arn = aws.queue("failing", VisibilityTimeout="4", RedrivePolicy=redrive)
    mapped(aws, "failing", arn)
    # Warm the function up, so that the first run begins long before the message is visible again.
    aws.functions.invoke("failing", WARMS)
    message_id = send(aws, url, {"raise": "always"})
    dead = eventually(lambda: aws.client("sqs").receive_message(QueueUrl=dead_url).get("Messages"))
    begun = aws.ledger("failing", "begin")
    assert [note["order"]["count"] for note in begun] == [1, 2]
    # The visibility timeout starts at the receive call, shortly before the first run.
    assert begun[1]["at"] - begun[0]["at"] >= 1
    assert dead[0]["MessageId"] == message_id
    assert left(aws, url) == (0, 0)


def test_a_changed_visibility_timeout_applies_to_the_next_message(aws: LocalAws) -> None:
    url, arn = aws.queue("impatient", VisibilityTimeout="60")
    mapped(aws, "impatient", arn)
    send(aws, url, {})
    # After this run, the poller is waiting for the next message.
    eventually(lambda: aws.ledger("impatient", "end"))
    aws.client("sqs").set_queue_attributes(QueueUrl=url, Attributes={"VisibilityTimeout": "1"})
    send(aws, url, {"raise": "always"})
    eventually(lambda: len(aws.ledger("impatient", "begin")) >= 3)
    aws.client("sqs").purge_queue(QueueUrl=url)


def test_a_killed_functions_message_is_redelivered(aws: LocalAws) -> None:
    url, arn = aws.queue("killed", VisibilityTimeout="6")
    mapped(aws, "killed", arn)
    send(aws, url, {"sleep_s": 4})
    eventually(lambda: aws.ledger("killed", "begin"))
    assert aws.functions.kill_running("killed") == 1
    (end,) = eventually(lambda: aws.ledger("killed", "end"))
    assert end["order"]["count"] == 2
    eventually(lambda: left(aws, url) == (0, 0))


def test_messages_of_one_group_are_processed_in_order_and_groups_in_parallel(
    aws: LocalAws,
) -> None:
    url, arn = aws.queue("order.fifo", FifoQueue="true")
    mapped(aws, "order", arn, BatchSize=1)
    for number in range(3):
        for group in ("a", "b"):
            send(
                aws,
                url,
                {"group": group, "number": number, "sleep_s": 0.5},
                MessageGroupId=group,
                MessageDeduplicationId=f"{group}{number}",
            )
    eventually(lambda: len(aws.ledger("order", "end")) == 6)
    notes = aws.ledger("order")
    at_once = 0
    for group in ("a", "b"):
        own = [
            (n["did"], n["order"]["number"])
            for n in notes
            if n["did"] != "batch" and n["order"]["group"] == group
        ]
        assert own == [(did, number) for number in range(3) for did in ("begin", "end")]
    for note in notes:
        at_once += {"begin": 1, "end": -1, "batch": 0}[note["did"]]
        if at_once == 2:
            break
    assert at_once == 2
    for batch in aws.ledger("order", "batch"):
        (record,) = batch["records"]
        order, attributes = json.loads(record["body"]), record["attributes"]
        assert attributes["MessageGroupId"] == order["group"]
        assert attributes["MessageDeduplicationId"] == f"{order['group']}{order['number']}"
        assert len(attributes["SequenceNumber"]) == 20


def test_a_failed_message_delays_only_its_own_group(aws: LocalAws) -> None:
    url, arn = aws.queue("stuck.fifo", FifoQueue="true", VisibilityTimeout="4")
    mapped(aws, "stuck", arn, BatchSize=1)
    send(aws, url, {"name": "bad", "exit": True}, MessageGroupId="a", MessageDeduplicationId="1")
    send(aws, url, {"name": "next"}, MessageGroupId="a", MessageDeduplicationId="2")
    send(aws, url, {"name": "other"}, MessageGroupId="b", MessageDeduplicationId="3")
    eventually(lambda: len(aws.ledger("stuck", "begin")) >= 4)
    assert [note["order"]["name"] for note in aws.ledger("stuck", "end")] == ["other"]
    aws.client("sqs").purge_queue(QueueUrl=url)


def test_a_duplicate_within_five_minutes_is_dropped_even_if_the_first_was_deleted(
    aws: LocalAws,
) -> None:
    url, arn = aws.queue("repeat.fifo", FifoQueue="true")
    mapped(aws, "repeat", arn, BatchSize=1)
    first = send(aws, url, {"n": 1}, MessageGroupId="g", MessageDeduplicationId="same")
    eventually(lambda: aws.ledger("repeat", "end"))
    eventually(lambda: left(aws, url) == (0, 0))
    aws.dedup_now[0] += 299
    assert send(aws, url, {"n": 2}, MessageGroupId="g", MessageDeduplicationId="same") == first
    assert left(aws, url) == (0, 0)
    aws.dedup_now[0] += 2
    assert send(aws, url, {"n": 3}, MessageGroupId="g", MessageDeduplicationId="same") != first
    eventually(lambda: [note["order"]["n"] for note in aws.ledger("repeat", "end")] == [1, 3])


def test_a_delayed_message_arrives_when_its_delay_is_over(aws: LocalAws) -> None:
    url, arn = aws.queue("delayed")
    mapped(aws, "delayed", arn)
    # Warm the function up, so that the cold start does not count as part of the delay.
    send(aws, url, {})
    eventually(lambda: aws.ledger("delayed", "end"))
    send(aws, url, {}, DelaySeconds=1)
    _, batch = eventually(lambda: len(found := aws.ledger("delayed", "batch")) == 2 and found)
    waited_s = batch["at"] - int(batch["records"][0]["attributes"]["SentTimestamp"]) / 1000
    # A poller that slept through its long poll would need 20 s.
    assert 1.0 <= waited_s < 15


GOES_ROUND = """
import os, boto3

def handler(event, context):
    with open(os.environ["LEDGER"], "a") as file:
        file.write('{"did": "run"}\\n')
    boto3.client("sqs").send_message(QueueUrl=os.environ["QUEUE"], MessageBody="again")
"""


def test_a_function_that_triggers_itself_through_a_queue_is_stopped_unless_allowed(
    aws: LocalAws, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="lab.cloud.functions.pollers")
    url, arn = aws.queue("round")
    aws.deploy("round", GOES_ROUND, variables={"QUEUE": url})
    functions = aws.client("lambda")
    functions.create_event_source_mapping(EventSourceArn=arn, FunctionName="round")
    send(aws, url, {})
    eventually(lambda: "round was not run" in caplog.text)
    assert len(aws.ledger("round", "run")) == MOST_RUNS
    # The message stays in flight and will be retried. The last run may not have ended yet.
    eventually(lambda: left(aws, url) == (0, 1))

    functions.put_function_recursion_config(FunctionName="round", RecursiveLoop="Allow")
    send(aws, url, {})
    eventually(lambda: len(aws.ledger("round", "run")) > 2 * MOST_RUNS + 1)
    aws.client("sqs").delete_queue(QueueUrl=url)


def test_only_the_reported_messages_of_a_batch_are_repeated(aws: LocalAws) -> None:
    url, arn = aws.queue("partial", VisibilityTimeout="300")
    # The batching window ends as soon as the batch is full.
    window = {"BatchSize": 2, "MaximumBatchingWindowInSeconds": 60}
    mapped(aws, "partial", arn, **window, FunctionResponseTypes=["ReportBatchItemFailures"])
    send(aws, url, {"report": True})
    send(aws, url, {"name": "good"})
    eventually(lambda: aws.ledger("partial", "end"))
    (batch,) = aws.ledger("partial", "batch")
    assert len(batch["records"]) == 2
    eventually(lambda: left(aws, url) == (0, 1))


def test_concurrency_stays_below_the_mappings_maximum(aws: LocalAws) -> None:
    url, arn = aws.queue("narrow")
    mapped(aws, "narrow", arn, BatchSize=1, ScalingConfig={"MaximumConcurrency": 2})
    for _ in range(6):
        send(aws, url, {"sleep_s": 0.5})
    eventually(lambda: len(aws.ledger("narrow", "end")) == 6)
    at_once, most = 0, 0
    for note in aws.ledger("narrow"):
        at_once += {"begin": 1, "end": -1, "batch": 0}[note["did"]]
        most = max(most, at_once)
    assert most == 2


def test_a_disabled_mapping_delivers_nothing_until_it_is_enabled(aws: LocalAws) -> None:
    url, arn = aws.queue("resting")
    uuid = mapped(aws, "resting", arn)
    client = aws.client("lambda")
    client.update_event_source_mapping(UUID=uuid, Enabled=False)
    eventually(lambda: uuid not in aws.pollers.polled())
    send(aws, url, {})
    assert left(aws, url) == (1, 0)
    client.update_event_source_mapping(UUID=uuid, Enabled=True)
    eventually(lambda: aws.ledger("resting", "end"))
    client.delete_event_source_mapping(UUID=uuid)
    eventually(lambda: uuid not in aws.pollers.polled())
    send(aws, url, {})
    assert left(aws, url) == (1, 0)


def test_a_mapping_can_be_deleted_only_when_it_is_stable_and_disappears_later(aws, monkeypatch):
    _, arn = aws.queue("settling")
    backend = type(lambda_backends[ACCOUNT][REGION])
    monkeypatch.setattr(backend, "mapping_settles_s", 1.0)
    monkeypatch.setattr(backend, "mapping_deletes_s", 0.5)
    uuid, client = mapped(aws, "settling", arn), aws.client("lambda")
    with pytest.raises(ClientError, match="ResourceInUseException"):
        client.delete_event_source_mapping(UUID=uuid)

    def accepted():
        with suppress(ClientError):
            return client.delete_event_source_mapping(UUID=uuid)

    eventually(accepted)
    assert client.get_event_source_mapping(UUID=uuid)["UUID"] == uuid
    eventually(
        lambda: (
            not client.list_event_source_mappings(FunctionName="settling")["EventSourceMappings"]
        )
    )


def test_an_expired_receipt_handle_deletes_nothing(aws: LocalAws) -> None:
    url, _ = aws.queue("late", VisibilityTimeout="1")
    sqs = aws.client("sqs")
    send(aws, url, {})
    (old,) = sqs.receive_message(QueueUrl=url)["Messages"]
    again = {"WaitTimeSeconds": 20, "VisibilityTimeout": 300}
    (new,) = sqs.receive_message(QueueUrl=url, **again, AttributeNames=["All"])["Messages"]
    assert new["Attributes"]["ApproximateReceiveCount"] == "2"
    sqs.delete_message(QueueUrl=url, ReceiptHandle=old["ReceiptHandle"])
    assert left(aws, url) == (0, 1)
    sqs.delete_message(QueueUrl=url, ReceiptHandle=new["ReceiptHandle"])
    assert left(aws, url) == (0, 0)


def test_many_simultaneous_senders_and_receivers_lose_and_duplicate_no_message(
    aws: LocalAws,
) -> None:
    url, _ = aws.queue("rush.fifo", FifoQueue="true")
    sqs, got = aws.client("sqs"), list[tuple[str, int]]()

    def send_group(group: str) -> None:
        for number in range(20):
            send(
                aws,
                url,
                {"n": number},
                MessageGroupId=group,
                MessageDeduplicationId=f"{group}-{number}",
            )

    def receive() -> None:
        while len(got) < 80:
            for message in sqs.receive_message(
                QueueUrl=url, WaitTimeSeconds=1, AttributeNames=["All"]
            ).get("Messages", []):
                got.append(
                    (message["Attributes"]["MessageGroupId"], json.loads(message["Body"])["n"])
                )
                sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])

    threads = [threading.Thread(target=send_group, args=(group,)) for group in "abcd"]
    threads += [threading.Thread(target=receive) for _ in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(got) == 80
    for group in "abcd":
        assert [number for name, number in got if name == group] == list(range(20))


def test_a_fifo_message_that_always_fails_is_dead_lettered_and_frees_its_group(
    aws: LocalAws,
) -> None:
    dead_url, dead_arn = aws.queue("poison-dead.fifo", FifoQueue="true")
    redrive = json.dumps({"deadLetterTargetArn": dead_arn, "maxReceiveCount": 1})
    url, arn = aws.queue(
        "poison.fifo", FifoQueue="true", VisibilityTimeout="1", RedrivePolicy=redrive
    )
    mapped(aws, "poison", arn, BatchSize=1)
    poison = send(
        aws, url, {"name": "poison", "raise": "no"}, MessageGroupId="g", MessageDeduplicationId="1"
    )
    send(aws, url, {"name": "next"}, MessageGroupId="g", MessageDeduplicationId="2")
    eventually(lambda: [note["order"]["name"] for note in aws.ledger("poison", "end")] == ["next"])
    (dead,) = aws.client("sqs").receive_message(QueueUrl=dead_url, AttributeNames=["All"])[
        "Messages"
    ]
    assert dead["MessageId"] == poison
    assert dead["Attributes"]["MessageGroupId"] == "g"
    assert dead["Attributes"]["MessageDeduplicationId"] == "1"
    eventually(lambda: left(aws, url) == (0, 0))


def test_a_queue_is_polled_as_soon_as_the_functions_role_may_read_it(aws: LocalAws) -> None:
    iam, role = aws.client("iam"), "forgotten"
    arn = iam.create_role(RoleName=role, AssumeRolePolicyDocument="{}")["Role"]["Arn"]
    url, queue = aws.queue("guarded")
    aws.deploy("guarded")
    aws.client("lambda").update_function_configuration(FunctionName="guarded", Role=arn)
    aws.client("lambda").create_event_source_mapping(EventSourceArn=queue, FunctionName="guarded")
    other_url, other_queue = aws.queue("open")
    mapped(aws, "open", other_queue)
    send(aws, url, {})
    send(aws, other_url, {})
    eventually(lambda: aws.ledger("open", "batch"))
    assert left(aws, url) == (1, 0)
    action = ["sqs:ReceiveMessage", "sqs:DeleteMessage", "sqs:GetQueueAttributes"]
    document = {
        "Version": "2012-10-17",
        "Statement": {"Effect": "Allow", "Action": action, "Resource": queue},
    }
    iam.put_role_policy(RoleName=role, PolicyName="poll", PolicyDocument=json.dumps(document))
    eventually(lambda: aws.ledger("guarded", "batch"))
