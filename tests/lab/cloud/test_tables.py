"""When functions write concurrently, all their writes are kept, as in the real DynamoDB."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import boto3
import pytest
from botocore.exceptions import ClientError

from functions.clients.table.state_store import StateStore
from functions.errors import RegrowError
from lab.cloud import extension
from lab.cloud.server import Cloud
from tests.integration.functions.surroundings import a_table
from tests.lab.cloud.machines.rig import QUICK, ListedMachines
from tests.model.builders import case, machine

ITEMS = 40


@pytest.fixture
def client() -> Iterator[Any]:
    cloud = Cloud(ListedMachines(), QUICK, lambda _: None)
    cloud.install()
    cloud.start()
    try:
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        yield boto3.client("dynamodb", region_name="us-east-1", endpoint_url=cloud.endpoint, **keys)
    finally:
        cloud.stop()
        extension.restore()


def put(key: str) -> dict[str, Any]:
    return {"TableName": "t", "Item": {"pk": {"S": key}}}


def test_a_cancelled_transaction_undoes_only_its_own_changes(client: Any) -> None:
    client.create_table(
        TableName="t",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    slow_to_copy = {"L": [{"N": "1"}] * 5000}
    client.put_item(TableName="t", Item={"pk": {"S": "there"}, "list": slow_to_copy})

    doing: list[Future[Any]] = []

    def cancelled(number: int) -> None:
        refused = {**put("there"), "ConditionExpression": "attribute_not_exists(pk)"}
        with pytest.raises(ClientError, match="TransactionCanceledException"):
            client.transact_write_items(
                TransactItems=[{"Put": put(f"never-{number}")}, {"Put": refused}]
            )

    with ThreadPoolExecutor(4) as together:
        for one in range(ITEMS):
            doing += [
                together.submit(cancelled, one),
                together.submit(client.put_item, **put(f"item-{one}")),
            ]
    for each in doing:
        each.result()
    assert client.scan(TableName="t", Select="COUNT")["Count"] == ITEMS + 1


def test_parallel_passes_open_no_more_cases_than_there_are_slots(client: Any) -> None:
    table = StateStore(client, table=a_table(lambda _: client))

    def attempt(number: int) -> str:
        try:
            table.open_case(case(machine(number)), max_in_flight=2)
        except RegrowError as error:
            return type(error).__name__
        return "opened"

    with ThreadPoolExecutor(2) as together:
        outcomes = list(together.map(attempt, range(1, 9)))
    assert outcomes.count("opened") == len(table.cases()) == 2
    assert set(outcomes) <= {"opened", "RefusedError", "RetryableError"}


def test_queries_and_transactions_leave_the_other_partitions_as_they_are(client):
    table = a_table(lambda _: client)

    def item(partition, name):
        return {"TableName": table, "Item": {"pk": {"S": partition}, "sk": {"S": name}}}

    def names(partition):
        found = client.query(
            TableName=table,
            KeyConditionExpression="pk = :pk",
            ExpressionAttributeValues={":pk": {"S": partition}},
        )
        return [item["sk"]["S"] for item in found["Items"]]

    client.put_item(**item("history", "old"))
    client.transact_write_items(TransactItems=[{"Put": item("cases", name)} for name in "ba"])
    refused = item("cases", "a") | {"ConditionExpression": "attribute_not_exists(pk)"}
    with pytest.raises(ClientError, match="TransactionCanceledException"):
        client.transact_write_items(TransactItems=[{"Put": item("slots", "1")}, {"Put": refused}])
    assert (names("cases"), names("slots"), names("history")) == (["a", "b"], [], ["old"])
