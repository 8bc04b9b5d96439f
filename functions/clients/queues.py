"""SQS: request passes, now or later."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from functions.clients.aws import translate_errors
from functions.clients.received_messages import ReceivedMessages
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest, next_tick
from functions.errors import RetryableError

# SQS accepts at most 10 messages in one request.
_BATCH = 10


class QueuesClient:
    """`client` is a boto3 SQS client.

    Delayed requests go through the inbox, because a FIFO queue cannot delay a single message.
    """

    def __init__(self, client: Any, *, pass_queue_url: str, inbox_queue_url: str) -> None:
        self._client = client
        self._pass_queue_url = pass_queue_url
        self._inbox_queue_url = inbox_queue_url

    def received(self, records: Iterable[tuple[str, str]]) -> ReceivedMessages:
        """Read a batch of the pass queue. Each record is a body with its receipt handle."""
        return ReceivedMessages(self._client, self._pass_queue_url, records)

    def enqueue_now(self, *requests: QueuedRequest) -> None:
        """Send the requests in batches of ten.

        If SQS refuses a request, this still sends the others, and then raises RetryableError.
        """
        # Of several requests with the same id, keep the first.
        by_id = {queued.deduplication_id: queued for queued in reversed(requests)}
        unique = list(reversed(by_id.values()))
        errors: list[str] = []
        for start in range(0, len(unique), _BATCH):
            batch = unique[start : start + _BATCH]
            errors += self._send(batch)
        if errors:
            raise RetryableError(
                f"SQS has not taken {len(errors)} of {len(unique)} requests: {errors[0]}"
            )

    def _send(self, batch: list[QueuedRequest]) -> list[str]:
        """Send at most ten requests, and return an error for each that SQS has refused."""
        entries = [
            {
                "Id": str(number),
                "MessageBody": queued.request.to_json(),
                "MessageGroupId": queued.request.message_group,
                "MessageDeduplicationId": queued.deduplication_id,
            }
            for number, queued in enumerate(batch)
        ]
        try:
            with translate_errors("SQS", "SendMessageBatch"):
                answer = self._client.send_message_batch(
                    QueueUrl=self._pass_queue_url, Entries=entries
                )
        except RetryableError as error:
            return [str(error)] * len(batch)
        failures = answer.get("Failed", [])
        return [f"{failure.get('Code')}: {failure.get('Message')}" for failure in failures]

    def enqueue_later(self, request: ReconcileRequest, *, now: datetime, after: timedelta) -> None:
        """Send a request that stays in the inbox until its tick.

        Requests for the same machine and tick later become a single one.
        """
        tick = next_tick(now, after)
        due_s = int(tick.timestamp())
        body = replace(request, due_s=due_s).to_json()
        delay = tick - now
        delay_s = math.ceil(delay.total_seconds())
        with translate_errors("SQS", "SendMessage"):
            self._client.send_message(
                QueueUrl=self._inbox_queue_url, MessageBody=body, DelaySeconds=delay_s
            )

    def enqueue_when_due(self, *requests: ReconcileRequest, now: datetime) -> None:
        """Send the requests, each delayed until its own `due_s`."""
        if len(requests) > _BATCH:
            self.enqueue_when_due(*requests[_BATCH:], now=now)
        entries = [
            {
                "Id": str(number),
                "MessageBody": request.to_json(),
                "DelaySeconds": max(0, math.ceil((request.due_s or 0) - now.timestamp())),
            }
            for number, request in enumerate(requests[:_BATCH])
        ]
        with translate_errors("SQS", "SendMessageBatch"):
            answer = self._client.send_message_batch(
                QueueUrl=self._inbox_queue_url, Entries=entries
            )
        if failures := answer.get("Failed"):
            raise RetryableError(f"SQS has not taken a request: {failures[0].get('Message')}")
