"""Correct and speed up moto's DynamoDB.

moto loses writes that happen while a transaction is cancelled. To undo a transaction, it restores
the whole table. This also removes what other callers have written since.

Drills read the table several times a second. So simple values go into an answer as they are. moto
would search each of them for ten possible types, under several names for each type.

moto sorts the whole table for each query, and copies it for each write of a transaction. Both get
slower as the history grows. So moto sees only the partitions that the request names.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from threading import RLock
from typing import Any

from moto.core.serialize import BaseJSONSerializer
from moto.dynamodb.models import DynamoDBBackend, dynamodb_backends
from moto.dynamodb.models.dynamo_type import DynamoType

from lab.cloud.extension import replace, replace_backend

CALLS_ON_ITEMS = (
    "get_item",
    "transact_write_items",
    "put_item",
    "update_item",
    "delete_item",
    "query",
    "scan",
)


class OneCallAtATime(DynamoDBBackend):
    """Run all reads and writes of items one after another.

    Functions run at the same time, so their calls overlap.
    """

    def __init__(self, region_name: str, account_id: str) -> None:
        super().__init__(region_name, account_id)
        # The lock is reentrant, because a transaction calls the same methods for its writes.
        lock = RLock()
        for name in CALLS_ON_ITEMS:
            setattr(self, name, _locked(getattr(self, name), lock))

    def query(self, table_name: str, hash_key_dict: Any, *arguments: Any, **named: Any) -> Any:
        """Query the table, and show moto only the partition that the request names."""
        with ExitStack() as stack:
            # An index has other partitions than its table.
            if hash_key_dict and not named.get("index_name"):
                stack.enter_context(self._only(table_name, [hash_key_dict]))
            return super().query(table_name, hash_key_dict, *arguments, **named)

    def transact_write_items(self, transact_items: list[dict[str, Any]]) -> None:
        """Run the transaction, and show moto only the partitions that it names."""
        writes = [write for item in transact_items for write in item.values()]
        partitions = defaultdict(list)
        for write in writes:
            table = self.get_table(write["TableName"])
            attributes = write.get("Item") or write["Key"]
            partitions[table.name].append(attributes[table.hash_key_attr])
        with ExitStack() as stack:
            for table_name, keys in partitions.items():
                stack.enter_context(self._only(table_name, keys))
            super().transact_write_items(transact_items)

    @contextmanager
    def _only(self, table_name: str, keys: Iterable[dict[str, Any]]) -> Iterator[None]:
        """Hide all other partitions of the table while the block runs."""
        table = self.get_table(table_name)
        hidden = table.items
        table.items = defaultdict(dict)
        for key in map(DynamoType, keys):
            if key in hidden:
                table.items[key] = hidden.pop(key)
        try:
            yield
        finally:
            # A cancelled transaction has replaced the table by its copy.
            table = self.get_table(table_name)
            hidden.update(table.items)
            table.items = hidden


def _locked(method: Callable[..., Any], lock: RLock) -> Callable[..., Any]:
    """Return the method with the lock held during each call."""

    def call(*arguments: Any, **named: Any) -> Any:
        with lock:
            return method(*arguments, **named)

    return call


_SIMPLE_TYPES = frozenset({"S", "N", "BOOL"})


def _serializing_simple_values_at_once(serialize: Callable[..., None]) -> Callable[..., None]:
    """Return moto's method for structures, with a shortcut for values such as `{"S": "text"}`."""

    def call(serializer: Any, serialized: Any, value: Any, shape: Any, key: str) -> None:
        if shape.name == "AttributeValue" and key and _SIMPLE_TYPES.issuperset(value):
            serialized[key] = value
        else:
            serialize(serializer, serialized, value, shape, key)

    return call


def install() -> None:
    """Install this DynamoDB in moto. Call this before the first backend is created."""
    replace_backend(dynamodb_backends, OneCallAtATime)
    structures = _serializing_simple_values_at_once(BaseJSONSerializer._serialize_type_structure)
    replace(BaseJSONSerializer, "_serialize_type_structure", structures)
