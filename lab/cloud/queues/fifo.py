"""Correct the differences between moto's SQS and AWS.

Messages keep their order within a message group. Deduplication lasts five minutes. Receivers wait
without polling.

moto forgets a deduplication id together with its message. It gives one message to two receivers
that ask at the same time. It also invokes functions inside SendMessage. Here, pollers do that, as
in Lambda (see functions/pollers.py).
"""

from __future__ import annotations

import time
from collections.abc import Callable
from copy import deepcopy
from typing import Any

from moto.core.utils import unix_time_millis
from moto.sqs import models
from moto.sqs.exceptions import InvalidParameterValue
from moto.sqs.models import Message, Queue, SQSBackend

from lab.cloud import lag
from lab.cloud.delays import INSTANT, Delays
from lab.cloud.extension import ACCOUNT, REGION, replace, replace_backend
from lab.cloud.loop_detection import ATTRIBUTE, trace_of_request

DEDUPLICATION_WINDOW_S = 300.0


class Deduplication:
    """The messages of the last five minutes. SQS also remembers deleted messages."""

    def __init__(
        self, clock: Callable[[], float], window_s: float = DEDUPLICATION_WINDOW_S
    ) -> None:
        self._clock = clock
        self._window_s = window_s
        self._seen: dict[tuple[str, str], tuple[float, Message]] = {}
        """By message group and deduplication id: the end of the window, and the first message."""

    def earlier(self, message: Message, per_group: bool) -> Message | None:
        """Return the earlier message that this one repeats.

        If there is none, remember this message and return None. With `per_group`, only messages of
        the same message group are compared.
        """
        if message.deduplication_id is None:
            return None
        now = self._clock()
        for key, (until, _) in list(self._seen.items()):
            if until <= now:
                del self._seen[key]
        scope = (message.group_id or "") if per_group else ""
        key = (scope, message.deduplication_id)
        if key in self._seen:
            _, earlier = self._seen[key]
            return earlier
        window_end = now + self._window_s
        self._seen[key] = (window_end, message)
        return None


class OrderedQueue(Queue):
    """A queue that behaves as in SQS.

    Every change happens under the queue's lock, and wakes the receivers that wait for messages.
    """

    clock: Callable[[], float] = staticmethod(time.time)
    delays = INSTANT

    def __init__(self, name: str, region: str, account_id: str, **kwargs: Any) -> None:
        self._deduplication = Deduplication(self.clock)
        # SQS's sequence numbers have 20 digits and increase. The distance between two numbers is
        # arbitrary.
        now_us = int(time.time() * 1e6)
        self._sequence = now_us * 256
        super().__init__(name, region, account_id, **kwargs)

    # moto counts the messages three times whenever it reads any attribute, which it does several
    # times for each new message. Its own counts read the clock for every message of the queue.

    @property
    def approximate_number_of_messages(self) -> int:
        now_ms = unix_time_millis()
        visible = (message for message in self._messages if message.visible_at < now_ms)
        return sum(message.delayed_until <= now_ms for message in visible)

    @property
    def approximate_number_of_messages_delayed(self) -> int:
        now_ms = unix_time_millis()
        return sum(now_ms < message.delayed_until for message in self._messages)

    @property
    def approximate_number_of_messages_not_visible(self) -> int:
        now_ms = unix_time_millis()
        return sum(now_ms <= message.visible_at for message in self._messages)

    def add_message(self, message: Message) -> None:
        """Add a message.

        A FIFO queue does not add a repeated message, but gives it the id of the first one.
        """
        with self._messages_lock:
            if self.fifo_queue:
                per_group = self.deduplication_scope == "messageGroup"
                earlier = self._deduplication.earlier(message, per_group)
                if earlier is not None:
                    message.id = earlier.id
                    message.sequence_number = earlier.sequence_number
                    return
                self._sequence += 256
                message.sequence_number = f"{self._sequence:020d}"
            self._accept(message)
            if not self.fifo_queue and lag.happens(self.delays.repeated_share):
                again = deepcopy(message)
                due_ms = max(message.delayed_until, unix_time_millis())
                again.delayed_until = due_ms + 1000 * lag.up_to(self.delays.event_spread_s)
                self._accept(again)

    def take(
        self,
        count: int,
        wait_s: float,
        visibility_s: int | None = None,
        unless: Callable[[], bool] = lambda: False,
    ) -> list[Message]:
        """Receive up to `count` messages. The list is empty if none came in time.

        Wait up to `wait_s` for the first message, but only until `unless` returns true. Call `wake`
        to have `unless` checked at once. Without `visibility_s`, the queue's current visibility
        timeout applies.
        """
        deadline = time.monotonic() + wait_s
        with self._messages_lock:
            while True:
                messages = self._take_now(count, visibility_s)
                remaining_s = deadline - time.monotonic()
                if messages or remaining_s <= 0 or unless():
                    return messages
                pause_s = min(remaining_s, self._next_change_s())
                self._messages_lock.wait(pause_s)

    def wake(self) -> None:
        """Wake all receivers that wait in `take`, so that they check the queue again."""
        with self._messages_lock:
            self._messages_lock.notify_all()

    def delete_message(self, receipt_handle: str) -> None:
        """Delete a message if the receipt handle allows it (see `_may_delete`).

        Wake the receivers, because the next message of the same group may now be available.
        """
        with self._messages_lock:
            for message in self._messages:
                if message.had_receipt_handle(receipt_handle):
                    if not self._may_delete(message, receipt_handle):
                        return
                    break
            super().delete_message(receipt_handle)
            self._messages_lock.notify_all()

    def change_visibility(self, change: Callable[[], None]) -> None:
        """Run moto's own change under the lock.

        A message that becomes visible must wake the receivers that wait for it.
        """
        with self._messages_lock:
            change()
            self._messages_lock.notify_all()

    def redrive(self, message: Message) -> None:
        """Accept a message that another queue moved here after too many receives.

        Deduplication does not apply, because it is only for sent messages.
        """
        with self._messages_lock:
            message.visible_at = 0.0
            self._accept(message)

    def _accept(self, message: Message) -> None:
        """Append the message, and wake the receivers. The caller holds the queue's lock."""
        self._messages.append(message)
        self._messages_lock.notify_all()

    def _may_delete(self, message: Message, receipt_handle: str) -> bool:
        """Return whether this receipt handle may delete the message.

        After a later receive, an older handle deletes nothing. On a FIFO queue, an expired handle
        is an error.
        """
        is_latest_handle = bool(message.receipt_handle == receipt_handle)
        if self.fifo_queue and (not is_latest_handle or message.visible):
            reason = "Reason: The receipt handle has expired."
            raise InvalidParameterValue(
                f"Value {receipt_handle} for parameter ReceiptHandle is invalid. {reason}"
            )
        return is_latest_handle

    def _take_now(self, count: int, visibility_s: int | None) -> list[Message]:
        """Receive up to `count` messages without waiting.

        On a FIFO queue, a group gives no further message while one of its messages is in flight. A
        message that was received too often moves to the dead-letter queue.
        """
        now = unix_time_millis()
        self._messages: list[Message] = [
            message for message in self._messages if not self._expired(message, now)
        ]
        blocked: set[str] = set()
        if self.fifo_queue:
            in_flight = [message for message in self._messages if not message.visible]
            blocked = {message.group_id or "" for message in in_flight}
        if visibility_s is None:
            visibility_s = int(self.visibility_timeout)
        received: list[Message] = []
        for message in list(self._messages):
            if len(received) >= count:
                break
            group = message.group_id or ""
            if self.fifo_queue and group in blocked:
                continue
            if message.delayed or not message.visible:
                blocked.add(group)
            elif self._received_too_often(message):
                self._messages.remove(message)
                _ordered(self.dead_letter_queue).redrive(message)
            else:
                message.mark_received(visibility_timeout=visibility_s)
                received.append(message)
        return received

    def _received_too_often(self, message: Message) -> bool:
        """Return whether the message must move to the dead-letter queue, if the queue has one."""
        policy = self.redrive_policy
        if self.dead_letter_queue is None or not policy:
            return False
        receive_count = int(message.approximate_receive_count)
        return receive_count >= int(policy["maxReceiveCount"])

    def _expired(self, message: Message, now_ms: float) -> bool:
        """Return whether the message has reached the end of the queue's retention period."""
        retention_s = int(self.message_retention_period)
        sent_ms = message.sent_timestamp or 0
        expires_ms = sent_ms + retention_s * 1000
        return expires_ms <= now_ms

    def _next_change_s(self) -> float:
        """Return the time until the next message becomes visible by itself.

        moto shows a message only from the next millisecond on. If no message is delayed or in
        flight, return one hour.
        """
        now_ms = unix_time_millis()
        changes_ms: list[float] = [message.visible_at for message in self._messages]
        changes_ms += [message.delayed_until for message in self._messages]
        future_ms = [change_ms for change_ms in changes_ms if change_ms >= now_ms]
        if not future_ms:
            return 3600.0
        wait_ms = min(future_ms) - now_ms
        wait_s: float = wait_ms / 1000 + 0.001
        return wait_s


class OrderedSQS(SQSBackend):
    """moto's SQS with `OrderedQueue` for its queues."""

    def send_message(self, *given: Any, **named: Any) -> Message:
        """Store the trace of the sending function with the message."""
        if trace := trace_of_request():
            trace_attribute = {"DataType": "String", "StringValue": trace}
            named["system_attributes"] = {ATTRIBUTE: trace_attribute}
        return super().send_message(*given, **named)

    def receive_message(
        self,
        queue_name: str,
        count: int,
        wait_seconds_timeout: int,
        visibility_timeout: int,
        message_attribute_names: list[str] | None = None,
    ) -> list[Message]:
        """Receive messages, and wait up to `wait_seconds_timeout` for the first.

        Return copies, so that the stored messages keep the attributes that the caller did not ask
        for.
        """
        queue = _ordered(self.get_queue(queue_name))
        is_sampled = not wait_seconds_timeout and not queue.fifo_queue
        if is_sampled and lag.happens(lag.delays_of_request.get().empty_poll_share):
            return []
        received = queue.take(count, wait_seconds_timeout, visibility_timeout)
        messages = deepcopy(received)
        for message in messages:
            models._filter_message_attributes(message, message_attribute_names or [])
        return messages

    def change_message_visibility(
        self, queue_name: str, receipt_handle: str, visibility_timeout: int
    ) -> None:
        """Change the visibility timeout of a message, and wake the queue's receivers."""
        change = super().change_message_visibility
        queue = _ordered(self.get_queue(queue_name))
        queue.change_visibility(lambda: change(queue_name, receipt_handle, visibility_timeout))

    def purge_queue(self, queue_name: str) -> None:
        """Delete all messages under the queue's lock."""
        with self.get_queue(queue_name)._messages_lock:
            super().purge_queue(queue_name)


def queue_of(arn: str) -> OrderedQueue | None:
    """Return the queue with this ARN, or None if it does not exist."""
    backend = models.sqs_backends[ACCOUNT][REGION]
    name = arn.rsplit(":", 1)[-1]
    queue = backend.queues.get(name)
    return None if queue is None else _ordered(queue)


def install(clock: Callable[[], float] = time.time, delays: Delays = INSTANT) -> None:
    """Install the corrections in moto.

    Call this before the first backend is created. `clock` returns seconds. It measures the five
    minutes of deduplication.
    """
    queue_class = type(
        "ClockedQueue", (OrderedQueue,), {"clock": staticmethod(clock), "delays": delays}
    )
    replace(models, "Queue", queue_class)
    replace_backend(models.sqs_backends, OrderedSQS)


def _ordered(queue: Queue) -> OrderedQueue:
    """Return moto's queue as an `OrderedQueue`. The extension must be installed first."""
    if not isinstance(queue, OrderedQueue):
        raise RuntimeError(
            f"The queue {queue.name} was made before the SQS extension was installed."
        )
    return queue
