"""The rights for calls to SQS.

A batch needs the same action as a single call, and IAM checks it once.
"""

from __future__ import annotations

from collections.abc import Iterable

from moto.sqs.models import sqs_backends

from lab.cloud.access.access import Access, context_of, tags_under
from lab.cloud.access.calls import Call


def _on_queue(call: Call) -> Iterable[Access]:
    """Check the queue, which the call gives by its URL or by its name."""
    if "QueueUrl" in call.params:
        name = call.params["QueueUrl"].rpartition("/")[2]
    else:
        name = call.params["QueueName"]
    operation = call.operation.removesuffix("Batch")
    yield _access(operation, call.arn(name))


def of_a_poller(queue_arn: str) -> Iterable[Access]:
    """Return the accesses that Lambda needs to poll a queue with the function's role.

    Source: Lambda developer guide, "Using Lambda with Amazon SQS".
    """
    return [
        _access(operation, queue_arn)
        for operation in ("ReceiveMessage", "DeleteMessage", "GetQueueAttributes")
    ]


def _access(operation: str, arn: str) -> Access:
    """Return the access to a queue, with the queue's tags as condition keys if it exists."""
    *_, region, account, name = arn.split(":")
    queue = sqs_backends[account][region].queues.get(name)
    tags = dict(queue.tags) if queue is not None else {}
    context = context_of(tags_under(["aws:ResourceTag"], tags))
    return Access(f"sqs:{operation}", arn, context)


OPERATIONS = {
    **dict.fromkeys(
        (
            "ChangeMessageVisibility",
            "ChangeMessageVisibilityBatch",
            "DeleteMessage",
            "DeleteMessageBatch",
            "DeleteQueue",
            "GetQueueAttributes",
            "GetQueueUrl",
            "ListDeadLetterSourceQueues",
            "ListQueueTags",
            "PurgeQueue",
            "ReceiveMessage",
            "SendMessage",
            "SendMessageBatch",
            "SetQueueAttributes",
        ),
        _on_queue,
    ),
    "ListQueues": lambda call: [Access("sqs:ListQueues", call.arn("*"))],
}
