"""SQS: read, return and delete the messages in the two dead-letter queues."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from functions.admin.dead_letters import DeadLetter, Source
from functions.clients.aws import translate_errors

# SQS returns at most 10 messages in one answer.
_BATCH = 10
# Stop reading a queue after 200 messages. The operator can repeat the command to get more.
_MOST = 200
# Visibility timeout: while one reader has a message, SQS hides it from others.
_HELD_S = 60
# Without a wait, SQS may miss messages that are in the queue (SQS developer guide, short polling).
_WAIT_S = 1


class DeadLettersClient:
    """`client` is a boto3 SQS client."""

    def __init__(
        self, client: Any, *, pass_dead_url: str, inbox_dead_url: str, inbox_url: str
    ) -> None:
        self._client = client
        self._urls = {Source.PASSES: pass_dead_url, Source.INBOX: inbox_dead_url}
        self._inbox_url = inbox_url

    def receive(self) -> tuple[DeadLetter, ...]:
        """Return the messages of both dead-letter queues, and hide them from other readers.

        They stay hidden for _HELD_S seconds, or until `release`. The reading of a queue stops after
        _MOST messages.
        """
        return tuple(letter for source in Source for letter in self._receive(source))

    def release(self, letters: Sequence[DeadLetter]) -> None:
        """Make received messages visible again at once."""
        for letter in letters:
            with translate_errors("SQS", "ChangeMessageVisibility"):
                self._client.change_message_visibility(
                    QueueUrl=self._urls[letter.source],
                    ReceiptHandle=letter.receipt,
                    VisibilityTimeout=0,
                )

    def delete(self, letter: DeadLetter) -> None:
        with translate_errors("SQS", "DeleteMessage"):
            self._client.delete_message(
                QueueUrl=self._urls[letter.source], ReceiptHandle=letter.receipt
            )

    def send_to_inbox(self, body: str) -> None:
        """Send the body of a message to the inbox queue again, unchanged."""
        with translate_errors("SQS", "SendMessage"):
            self._client.send_message(QueueUrl=self._inbox_url, MessageBody=body)

    def _receive(self, source: Source) -> list[DeadLetter]:
        """Receive the messages of one dead-letter queue.

        A FIFO queue returns at most ten messages of one message group, and the others later.
        """
        found: list[DeadLetter] = []
        while len(found) < _MOST:
            with translate_errors("SQS", "ReceiveMessage"):
                answer = self._client.receive_message(
                    QueueUrl=self._urls[source],
                    MaxNumberOfMessages=_BATCH,
                    VisibilityTimeout=_HELD_S,
                    WaitTimeSeconds=_WAIT_S,
                    MessageSystemAttributeNames=["SentTimestamp", "ApproximateReceiveCount"],
                )
            messages = answer.get("Messages", [])
            if not messages:
                break
            found += [_letter(source, message) for message in messages]
        return found


def _letter(source: Source, message: dict[str, Any]) -> DeadLetter:
    """Convert a message of SQS."""
    attributes = message["Attributes"]
    sent_at_ms = int(attributes["SentTimestamp"])
    return DeadLetter(
        source=source,
        id=message["MessageId"],
        body=message["Body"],
        sent_at=datetime.fromtimestamp(sent_at_ms / 1000, UTC),
        received=int(attributes["ApproximateReceiveCount"]),
        receipt=message["ReceiptHandle"],
    )
