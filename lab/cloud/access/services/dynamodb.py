"""The rights for calls to DynamoDB, with the condition keys for single items and attributes.

Source: DynamoDB developer guide, "Using IAM policy conditions".
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from moto.dynamodb.models import Table, dynamodb_backends
from moto.dynamodb.parsing.key_condition_expression import parse_expression

from lab.cloud.access.access import Access, context_of, tags_of, tags_under
from lab.cloud.access.calls import Call

_Params = Mapping[str, Any]
"""The parameters of a request, or of one item in a batch or a transaction, by their API names."""
_KeySchema = list[dict[str, str]]
"""The key attributes of a table or an index. The partition key has the `KeyType` HASH."""

_EXPRESSIONS = (
    "ConditionExpression",
    "FilterExpression",
    "KeyConditionExpression",
    "ProjectionExpression",
    "UpdateExpression",
)
"""Parameters whose text is an expression that may name attributes."""
_ATTRIBUTE_LISTS = (
    "Key",
    "Item",
    "AttributesToGet",
    "Expected",
    "AttributeUpdates",
    "KeyConditions",
    "QueryFilter",
    "ScanFilter",
)
"""Parameters that are lists of attribute names, or mappings with these names as keys."""
# These words are reserved in DynamoDB, so they are never names of attributes.
_WORDS = frozenset({"set", "remove", "add", "delete", "and", "or", "not", "between", "in"})
_ATTRIBUTE = re.compile(r"(?<![\w.#:])(#\w+|[A-Za-z_]\w*)(?!\w*\s*\()")
"""A word or a `#placeholder` in an expression.

It leaves out `:values`, names of functions, and nested attributes after a dot.
"""
_WITHIN_TRANSACTIONS = {
    "Put": "PutItem",
    "Update": "UpdateItem",
    "Delete": "DeleteItem",
    "ConditionCheck": "ConditionCheckItem",
}
"""The action for each kind of item in a transaction. Any other kind needs GetItem."""
_READS = frozenset({"GetItem", "BatchGetItem", "Query", "Scan"})
"""The operations that have the condition key `dynamodb:Select`."""


def _single_request(call: Call) -> Iterable[Access]:
    """Check a call that is neither a batch nor a transaction.

    Its keys and attributes are directly in its parameters.
    """
    yield _access(call, call.operation, call.params, [call.params])


def _batch(call: Call) -> Iterable[Access]:
    """Check each table once, with all keys and attributes of the batch.

    For each table, BatchGetItem has one mapping with `Keys`. BatchWriteItem has a list with entries
    such as `{"PutRequest": {"Item": ...}}`.
    """
    for table_name, requests in call.params["RequestItems"].items():
        params = {"TableName": table_name}
        if call.operation == "BatchGetItem":
            params = {**requests, **params}
            items = [{**requests, "Key": key} for key in requests["Keys"]]
        else:
            items = [_only_value(request) for request in requests]
        yield _access(call, call.operation, params, items)


def _transaction(call: Call) -> Iterable[Access]:
    """Check each item like the call that would do the same without a transaction.

    The condition key `dynamodb:EnclosingOperation` names the transaction's operation.
    """
    for item in call.params["TransactItems"]:
        ((kind, params),) = item.items()
        operation = _WITHIN_TRANSACTIONS.get(kind, "GetItem")
        access = _access(call, operation, params, [params])
        yield access.with_context({"dynamodb:EnclosingOperation": call.operation})


def _table_only(call: Call) -> Iterable[Access]:
    """Check a call that is about the table itself. It has no condition keys."""
    table_name = _table_name(call.params["TableName"])
    arn = call.arn(f"table/{table_name}")
    yield Access(call.action, arn)


def _access(call: Call, operation: str, params: _Params, items: Sequence[_Params]) -> Access:
    """Return the access to one table or index.

    `params` belong to the whole request. `items` are the parts that name keys and attributes.
    `operation` gives the action, and differs from the call's operation within a transaction.

    The context has these condition keys, if the request gives them a value:

    - `dynamodb:Attributes`: the top-level attributes that any of the items names.
    - `dynamodb:Select`: whether a read asks for all attributes or for specific ones.
    - `dynamodb:ReturnValues`: the request's parameter of this name.
    - `dynamodb:LeadingKeys`: the values of the partition key.

    The table's tags and `dynamodb:LeadingKeys` are in the context only if the table exists.
    """
    table_name = _table_name(params["TableName"])
    arn = call.arn(f"table/{table_name}")
    if index := params.get("IndexName"):
        arn = f"{arn}/index/{index}"
    attributes: set[str] = set()
    for item in items:
        attributes.update(_attributes(item))
    select = None
    if operation in _READS:
        select = _select(params)
    context: dict[str, Any] = {
        "dynamodb:Attributes": sorted(attributes) or None,
        "dynamodb:Select": select,
        "dynamodb:ReturnValues": params.get("ReturnValues"),
    }
    tags: dict[str, str] = {}
    backend = dynamodb_backends[call.account][call.region]
    table = backend.tables.get(table_name)
    if table is not None:
        tags = tags_of(table.tags)
        schema = _key_schema(table, index)
        distinct_keys = _distinct_leading_keys(items, schema)
        context["dynamodb:LeadingKeys"] = distinct_keys or None
    resource_tags = tags_under(["aws:ResourceTag"], tags)
    full_context = context_of(resource_tags, context)
    return Access(f"dynamodb:{operation}", arn, full_context)


def _key_schema(table: Table, index_name: str | None) -> _KeySchema:
    """Return the key schema of the table or of its index. An unknown index has none.

    An entry looks like `{"AttributeName": "id", "KeyType": "HASH"}`.
    """
    if not index_name:
        return list(table.schema)
    schemas = {index.name: index.schema for index in table.all_indexes()}
    return schemas.get(index_name) or []


def _distinct_leading_keys(items: Sequence[_Params], schema: _KeySchema) -> list[str]:
    """Return the values of the partition key in all items, each once and in their order."""
    keys: list[str] = []
    for item in items:
        keys.extend(_leading_keys(item, schema))
    return list(dict.fromkeys(keys))


def _leading_keys(params: _Params, schema: _KeySchema) -> list[str]:
    """Return the values of the partition key that the request names.

    They come from the request's key or item, or else from the key condition of a query. A scan
    names none.
    """
    item = params.get("Key") or params.get("Item") or {}
    for key in schema:
        is_partition_key = key["KeyType"] == "HASH"
        if is_partition_key and key["AttributeName"] in item:
            typed_value = item[key["AttributeName"]]
            return [str(_only_value(typed_value))]
    if "KeyConditionExpression" not in params:
        return []
    hash_conditions, _, _ = parse_expression(
        key_condition_expression=params["KeyConditionExpression"],
        expression_attribute_values=params.get("ExpressionAttributeValues", {}),
        expression_attribute_names=params.get("ExpressionAttributeNames", {}),
        schema=schema,
    )
    return [str(_only_value(value)) for _, value in hash_conditions]


def _attributes(params: _Params) -> set[str]:
    """Return the top-level attributes that the request names.

    They are in keys, items, expressions, and the lists of older parameters.

    Example: `SET #n = :v, info.age = :a` gives `info`, and the name for which `#n` stands.
    """
    placeholders = params.get("ExpressionAttributeNames", {})
    attributes: set[str] = set()
    for name in _ATTRIBUTE_LISTS:
        attributes.update(params.get(name, ()))
    for name in _EXPRESSIONS:
        expression = params.get(name) or ""
        for word in _ATTRIBUTE.findall(expression):
            if word.startswith("#"):
                path = placeholders.get(word, word)
                top_level_name = path.partition(".")[0]
                attributes.add(top_level_name)
            elif word.lower() not in _WORDS:
                attributes.add(word)
    return attributes


def _select(params: _Params) -> str:
    """Return the value of `dynamodb:Select` for a read.

    If the request has no `Select`, the value says whether the request lists the attributes to read.
    """
    if params.get("Select"):
        return str(params["Select"])
    projection = params.get("ProjectionExpression") or params.get("AttributesToGet")
    if projection:
        return "SPECIFIC_ATTRIBUTES"
    return "ALL_ATTRIBUTES"


def _table_name(name_or_arn: str) -> str:
    """Return the table's name. `TableName` may be the name itself, or an ARN with `table/NAME`."""
    return name_or_arn.rpartition("table/")[2]


def _only_value(entry: Mapping[str, Any]) -> Any:
    """Return the value of a mapping with one key, such as `{"S": "i-1"}`."""
    return next(iter(entry.values()))


OPERATIONS = {
    **dict.fromkeys(
        ("DeleteItem", "GetItem", "PutItem", "Query", "Scan", "UpdateItem"), _single_request
    ),
    **dict.fromkeys(("BatchGetItem", "BatchWriteItem"), _batch),
    **dict.fromkeys(("TransactGetItems", "TransactWriteItems"), _transaction),
    **dict.fromkeys(("DescribeTable", "DescribeTimeToLive"), _table_only),
}
