"""A DynamoDB table with the key (`pk`, `sk`). Values are strings and whole numbers."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, translate_errors

# The number of items in a page. DynamoDB would return up to 1 MB. A smaller page arrives well
# within the read timeout.
_PAGE = 1000

Item = dict[str, Any]
"""The attributes of an item. Values are strings and whole numbers."""
Condition = tuple[str, Item]
"""A condition expression of DynamoDB, and the values of its placeholders."""


class Table:
    """`client` is a boto3 DynamoDB client.

    All reads are consistent, because a pass must see what the previous pass wrote.
    """

    def __init__(self, client: Any, name: str) -> None:
        self._client = client
        self._name = name
        self._read_ahead: dict[tuple[str, str], Item | None] = {}

    def reading_ahead(self, keys: Collection[tuple[str, str]]) -> Table:
        """Read at most 100 items in one call. Return a table whose `get` answers from them.

        Keys that DynamoDB leaves unprocessed are read one by one later.
        """
        asked = {"Keys": [to_item({"pk": pk, "sk": sk}) for pk, sk in keys], "ConsistentRead": True}
        with translate_errors("DynamoDB", "BatchGetItem"):
            answer = self._client.batch_get_item(RequestItems={self._name: asked})
        unread = answer.get("UnprocessedKeys", {}).get(self._name, {}).get("Keys", [])
        unread_keys = {(key["pk"], key["sk"]) for key in map(_from_item, unread)}
        items = map(_from_item, answer["Responses"].get(self._name, []))
        found = {(item["pk"], item["sk"]): item for item in items}
        table = Table(self._client, self._name)
        table._read_ahead = {key: found.get(key) for key in keys if key not in unread_keys}
        return table

    def get(self, pk: str, sk: str) -> Item | None:
        """Return the item with this key, or None. The item may have expired."""
        if (pk, sk) in self._read_ahead:
            return self._read_ahead[pk, sk]
        key = to_item({"pk": pk, "sk": sk})
        with translate_errors("DynamoDB", "GetItem"):
            answer = self._client.get_item(TableName=self._name, Key=key, ConsistentRead=True)
        if "Item" not in answer:
            return None
        return _from_item(answer["Item"])

    def query(self, pk: str, prefix: str = "", *, descending: bool = False) -> Iterator[Item]:
        """Yield the items with this `pk` whose `sk` begins with `prefix`.

        The pages are read during the iteration, so errors are raised only then. Expired items are
        included until DynamoDB deletes them.
        """
        condition = "pk = :pk"
        values = {":pk": pk}
        if prefix:
            condition += " AND begins_with(sk, :beginning)"
            values[":beginning"] = prefix
        with translate_errors("DynamoDB", "Query"):
            pages = self._client.get_paginator("query").paginate(
                TableName=self._name,
                KeyConditionExpression=condition,
                ExpressionAttributeValues=to_item(values),
                ConsistentRead=True,
                ScanIndexForward=not descending,
                PaginationConfig={"PageSize": _PAGE},
            )
            for page in pages:
                yield from map(_from_item, page["Items"])

    def last(self, pk: str, until: str, count: int, prefix: str = "") -> list[Item]:
        """Return the items with the highest `sk` up to `prefix + until`, the highest first."""
        with translate_errors("DynamoDB", "Query"):
            answer = self._client.query(
                TableName=self._name,
                KeyConditionExpression="pk = :pk AND sk BETWEEN :first AND :last",
                ExpressionAttributeValues=to_item(
                    {":pk": pk, ":first": f"{prefix}0", ":last": prefix + until}
                ),
                ConsistentRead=True,
                ScanIndexForward=False,
                Limit=count,
            )
        return [_from_item(item) for item in answer["Items"]]

    def put(
        self, item: Item, *, condition: Condition | None = None, expected: Item | None = None
    ) -> bool:
        """Write an item. Return False if a condition was not met.

        `condition` counts only if an item already exists. `expected` has the attributes that the
        existing item must have. The value None means that the item must not have the attribute. If
        `expected` is empty, no item may exist.
        """
        options: dict[str, Any] = {}
        if expected:
            options = _has_attributes(expected)
        elif condition:
            expression, values = condition
            options["ConditionExpression"] = f"attribute_not_exists(pk) OR {expression}"
            options["ExpressionAttributeValues"] = to_item(values)
        elif expected is not None:
            options["ConditionExpression"] = "attribute_not_exists(pk)"
        if options:
            options["ReturnValuesOnConditionCheckFailure"] = "ALL_OLD"
        with translate_errors("DynamoDB", "PutItem"):
            try:
                self._client.put_item(TableName=self._name, Item=to_item(item), **options)
            except ClientError as error:
                if error_code(error) != "ConditionalCheckFailedException":
                    raise
                # If boto3 has repeated the request, `by` shows that the first one wrote the item.
                return "by" in item and error.response.get("Item") == to_item(item)
        return True

    def delete(self, pk: str, sk: str, *, condition: Condition | None = None) -> None:
        """Delete an item. It is success if the item is gone, or no longer meets `condition`."""
        key = to_item({"pk": pk, "sk": sk})
        options: dict[str, Any] = {}
        if condition:
            expression, values = condition
            options["ConditionExpression"] = expression
            options["ExpressionAttributeValues"] = to_item(values)
        with translate_errors("DynamoDB", "DeleteItem"):
            try:
                self._client.delete_item(TableName=self._name, Key=key, **options)
            except ClientError as error:
                if error_code(error) != "ConditionalCheckFailedException":
                    raise

    def transact(self, *writes: dict[str, Any]) -> bool:
        """Write all items or none. Return False if a condition was not met.

        Each write is one entry of TransactItems, such as {"Put": {"Item": …}}. This method adds the
        name of the table to each write.
        """
        for write in writes:
            for action in write.values():
                action["TableName"] = self._name
        with translate_errors("DynamoDB", "TransactWriteItems"):
            try:
                self._client.transact_write_items(TransactItems=list(writes))
            except ClientError as error:
                reasons = error.response.get("CancellationReasons", [])
                codes = [reason.get("Code") for reason in reasons]
                if "ConditionalCheckFailed" in codes:
                    return False
                raise
        return True


def _has_attributes(attributes: Item) -> dict[str, Any]:
    """Return the condition that an item has these attributes. None means that it lacks one.

    The names need placeholders, because some of them are reserved words of DynamoDB.

    For example, {"state": "issued", "vpc": None} gives "#0 = :0 AND attribute_not_exists(#1)".
    """
    names = {}
    values = {}
    conditions = []
    for number, (name, value) in enumerate(attributes.items()):
        names[f"#{number}"] = name
        if value is None:
            conditions.append(f"attribute_not_exists(#{number})")
        else:
            conditions.append(f"#{number} = :{number}")
            values[f":{number}"] = value
    return {
        "ConditionExpression": " AND ".join(conditions),
        "ExpressionAttributeNames": names,
        "ExpressionAttributeValues": to_item(values),
    }


def to_item(item: Item) -> dict[str, dict[str, str]]:
    """Convert an item for DynamoDB.

    For example, {"pk": "case", "until_s": 5} becomes {"pk": {"S": "case"}, "until_s": {"N": "5"}}.
    """
    return {name: _typed(value) for name, value in item.items()}


def _typed(value: str | int) -> dict[str, str]:
    """Return the value with its DynamoDB type: N for a number, S for a string."""
    if isinstance(value, int):
        return {"N": str(value)}
    return {"S": value}


def _from_item(item: dict[str, dict[str, str]]) -> Item:
    """Convert an item from DynamoDB into plain values. This is the reverse of `to_item`."""
    return {name: _plain(value) for name, value in item.items()}


def _plain(value: dict[str, str]) -> str | int:
    """Return a value of DynamoDB without its type."""
    if "N" in value:
        return int(value["N"])
    return value["S"]
