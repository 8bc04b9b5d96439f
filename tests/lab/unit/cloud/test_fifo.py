"""SQS queues count their messages, and FIFO queues remember deduplication IDs."""

from __future__ import annotations

from moto.sqs.models import Message

from lab.cloud.queues.fifo import Deduplication, OrderedQueue


def message(message_id: str, group: str = "g", deduplication_id: str | None = "d") -> Message:
    made = Message(message_id, "body")
    made.group_id, made.deduplication_id = group, deduplication_id
    return made


def test_a_duplicate_is_recognized_for_five_minutes_after_the_first_message() -> None:
    now = [0.0]
    memory = Deduplication(lambda: now[0])
    first = message("1")
    assert memory.earlier(first, per_group=False) is None
    now[0] = 299.0
    assert memory.earlier(message("2"), per_group=False) is first
    now[0] = 301.0
    assert memory.earlier(message("3"), per_group=False) is None


def test_message_groups_share_deduplication_ids_unless_the_queue_separates_them() -> None:
    memory = Deduplication(lambda: 0.0)
    first = message("1", "a")
    memory.earlier(first, per_group=False)
    assert memory.earlier(message("2", "b"), per_group=False) is first
    memory = Deduplication(lambda: 0.0)
    memory.earlier(first, per_group=True)
    assert memory.earlier(message("2", "b"), per_group=True) is None


def test_a_message_without_a_deduplication_id_is_never_a_duplicate() -> None:
    memory = Deduplication(lambda: 0.0)
    assert memory.earlier(message("1", deduplication_id=None), per_group=False) is None
    assert memory.earlier(message("2", deduplication_id=None), per_group=False) is None


def test_a_queue_counts_waiting_delayed_and_received_messages_apart() -> None:
    queue = OrderedQueue("inbox", "us-east-1", "123456789012")
    for number, delay_s in enumerate([0, 0, 0, 0, 60, 60]):
        sent = message(str(number))
        sent.mark_sent(delay_seconds=delay_s)
        queue.add_message(sent)
    queue.take(1, 0.0)
    counts = [
        queue.attributes[f"ApproximateNumberOfMessages{kind}"]
        for kind in ("", "Delayed", "NotVisible")
    ]
    assert counts == [3, 2, 1]
