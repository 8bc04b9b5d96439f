"""The event that a queue mapping sends to a function, and the function's answer about each message.

The functions of this module have no side effects.
"""

from __future__ import annotations

import base64
import json
from typing import Any

from moto.events.models import EventPattern
from moto.sqs.models import Message

from lab.cloud.loop_detection import ATTRIBUTE


def batch_event(messages: list[Message], queue_arn: str, region: str) -> bytes:
    """Return the event for one batch, in the form that Lambda documents for SQS."""
    records = [_record(message, queue_arn, region) for message in messages]
    return json.dumps({"Records": records}).encode()


def failed_ids(payload: bytes, batch: set[str]) -> set[str]:
    """Return the messages that a ReportBatchItemFailures answer names.

    If the answer is invalid, the whole batch has failed.
    """
    try:
        answer = json.loads(payload or b"null")
    except ValueError:
        return batch
    if answer is None or answer == {}:
        return set()
    if not isinstance(answer, dict):
        return batch
    failed: set[str] = set()
    for item in answer.get("batchItemFailures") or []:
        message_id = item.get("itemIdentifier") if isinstance(item, dict) else None
        if message_id not in batch:
            return batch
        failed.add(message_id)
    return failed


def accepted(message: Message, filter_criteria: dict[str, Any] | None) -> bool:
    """Return whether the mapping's filters accept the message.

    Lambda deletes a message that they do not accept, without an invocation.
    """
    filters = (filter_criteria or {}).get("Filters") or []
    if not filters:
        return True
    try:
        body = json.loads(message.body)
    except ValueError:
        body = message.body
    event: Any = {"body": body, "messageId": message.id}
    patterns = (EventPattern.load(entry.get("Pattern")) for entry in filters)
    return any(pattern.matches_event(event) for pattern in patterns)


def trace_of(message: Message) -> str:
    """Return the trace of the request that sent the message."""
    attribute = message.system_attributes.get(ATTRIBUTE) or {}
    return str(attribute.get("StringValue") or "")


def _record(message: Message, queue_arn: str, region: str) -> dict[str, Any]:
    """Return the entry of `Records` for one message. Attributes without a value are left out."""
    attributes = {
        "ApproximateReceiveCount": str(message.approximate_receive_count),
        "SentTimestamp": str(message.sent_timestamp),
        "SenderId": message.sender_id,
        "ApproximateFirstReceiveTimestamp": str(message.approximate_first_receive_timestamp),
        "SequenceNumber": message.sequence_number,
        "MessageGroupId": message.group_id,
        "MessageDeduplicationId": message.deduplication_id,
        ATTRIBUTE: trace_of(message) or None,
    }
    message_attributes = message.message_attributes
    given_attributes = {name: value for name, value in attributes.items() if value is not None}
    record = {
        "messageId": message.id,
        "receiptHandle": message.receipt_handle,
        "body": message.body,
        "attributes": given_attributes,
        "messageAttributes": {
            name: _attribute(attribute) for name, attribute in message_attributes.items()
        },
        "md5OfBody": message.body_md5,
        "eventSource": "aws:sqs",
        "eventSourceARN": queue_arn,
        "awsRegion": region,
    }
    if message_attributes:
        record["md5OfMessageAttributes"] = message.attribute_md5
    return record


def _attribute(attribute: dict[str, Any]) -> dict[str, Any]:
    """Convert a message attribute from the form of SQS to the form in Lambda's event."""
    record: dict[str, Any] = {
        "stringListValues": [],
        "binaryListValues": [],
        "dataType": attribute["DataType"],
    }
    if "StringValue" in attribute:
        record["stringValue"] = attribute["StringValue"]
    if "BinaryValue" in attribute:
        value = attribute["BinaryValue"]
        if not isinstance(value, str):
            value = base64.b64encode(value).decode()
        record["binaryValue"] = value
    return record
