"""Lambda's pollers for queue mappings.

They receive messages from SQS, invoke the function, and delete the messages that it processed.
"""

from __future__ import annotations

import logging
import threading
import time

from moto.awslambda.exceptions import UnknownFunctionException
from moto.awslambda.models import EventSourceMapping
from moto.sqs.exceptions import SQSException
from moto.sqs.models import Message

from lab.cloud.access.access import UnknownAccessError, context_of
from lab.cloud.access.authority import Authority
from lab.cloud.access.policies import Decision
from lab.cloud.access.services.queues import of_a_poller
from lab.cloud.functions.deployed import deployed, lambda_backend
from lab.cloud.functions.environments import Functions
from lab.cloud.functions.invocation import LoopError, ThrottledError
from lab.cloud.functions.records import accepted, batch_event, failed_ids, trace_of
from lab.cloud.queues.fifo import OrderedQueue, queue_of

log = logging.getLogger(__name__)

_RECONCILE_PERIOD_S = 0.1
_LONG_POLL_S = 20.0
# If the function's role may not read the queue, check the role again after this time.
_RECHECK_ROLE_S = 2.0
# Lambda developer guide, "Scaling and concurrency of SQS": Lambda begins with five batches at a
# time. It adds 300 each minute, up to 1250.
_FIRST_BATCHES = 5
_MORE_BATCHES_EACH_S = 300 / 60
_MOST_BATCHES = 1250


def most_batches(busy_s: float, configured: int | None) -> int:
    """Return how many batches may be in flight after `busy_s` seconds with constant work.

    The mapping may set its own maximum.
    """
    mapping_limit = int(configured or _MOST_BATCHES)
    scaled_up_to = _FIRST_BATCHES + int(busy_s * _MORE_BATCHES_EACH_S)
    return min(mapping_limit, _MOST_BATCHES, scaled_up_to)


class Pollers:
    """Runs one poller for each enabled queue mapping of moto's Lambda.

    The function's role must allow Lambda to read the queue.
    """

    def __init__(self, functions: Functions, pickup_s: float = 0.0) -> None:
        """`pickup_s` is the time from when a message becomes visible until a poller has it."""
        self._functions = functions
        self._pickup_s = pickup_s
        self._pollers: dict[str, _Poller] = {}
        self._authority = Authority()
        self._recheck_role_at: dict[str, float] = {}
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._reconcile, name="pollers", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stop polling. A running batch ends by itself, or when the functions are stopped."""
        if self._stopping.is_set():
            return
        self._stopping.set()
        if self._thread.ident is not None:
            self._thread.join()
        for poller in self._pollers.values():
            poller.stop()

    def polled(self) -> frozenset[str]:
        """Return the ids of the mappings that have a poller."""
        return frozenset(self._pollers)

    def _reconcile(self) -> None:
        """Keep the pollers in line with the mappings, until `stop` is called."""
        while not self._stopping.wait(_RECONCILE_PERIOD_S):
            try:
                self._update_pollers()
            except Exception:
                log.exception("The pollers of the queue mappings could not be updated")

    def _update_pollers(self) -> None:
        """Stop the pollers of deleted or disabled mappings, and start missing ones."""
        mappings = {
            mapping.uuid: mapping
            for mapping in list(lambda_backend()._event_source_mappings.values())
        }
        for uuid, poller in list(self._pollers.items()):
            enabled = uuid in mappings and mappings[uuid].enabled
            if not enabled or not poller.alive:
                # Stop the poller before it is forgotten, because it may receive one more message
                # until it ends.
                poller.stop()
                del self._pollers[uuid]
        for uuid, mapping in mappings.items():
            if uuid in self._pollers or ":sqs:" not in mapping.event_source_arn:
                continue
            queue = queue_of(mapping.event_source_arn)
            if queue is not None and mapping.enabled and self._allowed(mapping):
                self._pollers[uuid] = _Poller(mapping, queue, self._functions, self._pickup_s)

    def _allowed(self, mapping: EventSourceMapping) -> bool:
        """Return whether the function's role lets Lambda poll the queue.

        After a denial, the role is checked again later.
        """
        recheck_at = self._recheck_role_at.get(mapping.uuid, 0.0)
        if time.monotonic() < recheck_at:
            return False
        try:
            role = deployed(mapping.function_arn).role
            context = context_of({"aws:PrincipalArn": role})
            needed_accesses = of_a_poller(mapping.event_source_arn)
            decisions = {
                self._authority.decision(role, role, access, context) for access in needed_accesses
            }
            if decisions == {Decision.ALLOWED}:
                return True
        except (UnknownFunctionException, UnknownAccessError) as error:
            log.error("%s is not polled: %s", mapping.event_source_arn, error)
        self._recheck_role_at[mapping.uuid] = time.monotonic() + _RECHECK_ROLE_S
        return False


class _Poller:
    """The poller of one mapping.

    It reads the mapping's settings for each batch, so an update needs no restart.
    """

    def __init__(
        self,
        mapping: EventSourceMapping,
        queue: OrderedQueue,
        functions: Functions,
        pickup_s: float,
    ) -> None:
        self._mapping = mapping
        self._queue = queue
        self._functions = functions
        self._pickup_s = pickup_s
        self._stopping = threading.Event()
        self._changed = threading.Condition()
        self._in_flight = 0
        self._busy_since: float | None = None
        self._thread = threading.Thread(target=self._poll, name=f"poller {queue.name}", daemon=True)
        self._thread.start()

    @property
    def alive(self) -> bool:
        """Whether the poller's thread runs, and its queue was neither deleted nor replaced."""
        return self._thread.is_alive() and queue_of(self._queue.queue_arn) is self._queue

    def stop(self) -> None:
        """Stop receiving, and wait for the poller's thread. Batches in flight continue."""
        self._stopping.set()
        self._queue.wake()
        with self._changed:
            self._changed.notify_all()
        self._thread.join()

    def _poll(self) -> None:
        """Receive batches until `stop` is called, and process each batch on its own thread."""
        while self._slot_free():
            messages = self._receive()
            if messages:
                with self._changed:
                    self._in_flight += 1
                worker = threading.Thread(
                    target=self._work, args=(messages,), name="batch", daemon=True
                )
                worker.start()

    def _slot_free(self) -> bool:
        """Wait until another batch may be in flight. Return False when the poller must stop."""
        with self._changed:
            while not self._stopping.is_set():
                if self._in_flight < self._most_batches():
                    return True
                self._changed.wait(0.2)
            return False

    def _most_batches(self) -> int:
        """Return how many batches may be in flight now.

        The limit grows while the poller is busy. It starts again when no batch is in flight.
        """
        if self._in_flight == 0:
            self._busy_since = None
        elif self._busy_since is None:
            self._busy_since = time.monotonic()
        busy_s = 0.0 if self._busy_since is None else time.monotonic() - self._busy_since
        scaling = self._mapping.scaling_config or {}
        return most_batches(busy_s, scaling.get("MaximumConcurrency"))

    def _receive(self) -> list[Message]:
        """Receive one batch.

        After the first message, wait for more until the batch is full or the mapping's batch window
        ends.
        """
        size = self._mapping.batch_size
        window_s = float(self._mapping.max_batch_window or 0)
        stopping = self._stopping.is_set
        messages = self._queue.take(min(size, 10), _LONG_POLL_S, unless=stopping)
        until = time.monotonic() + window_s
        while messages and len(messages) < size and not stopping():
            missing = size - len(messages)
            wait_s = max(0.0, until - time.monotonic())
            more = self._queue.take(min(missing, 10), wait_s, unless=stopping)
            if not more:
                break
            messages += more
        return messages

    def _work(self, messages: list[Message]) -> None:
        """Invoke the function with one batch, and delete the messages that it processed."""
        # Wait here, on the batch's own thread. Lambda has many pollers, and none of them waits for
        # another.
        time.sleep(self._pickup_s)
        try:
            # Remember the current receipt handles, because a message that becomes visible again
            # gets a new one.
            receipts = {message.id: message.receipt_handle or "" for message in messages}
            filters = self._mapping.filter_criteria
            matching = [message for message in messages if accepted(message, filters)]
            failed = self._invoke(matching) if matching else set()
            for message_id, receipt in receipts.items():
                if message_id not in failed:
                    self._delete(receipt)
        except Exception:
            log.exception("A batch of %s failed; its messages come back", self._queue.name)
        finally:
            with self._changed:
                self._in_flight -= 1
                self._changed.notify_all()

    def _invoke(self, messages: list[Message]) -> set[str]:
        """Invoke the function, and return the ids of the messages that must stay in the queue."""
        all_ids = {message.id for message in messages}
        payload = batch_event(messages, self._mapping.event_source_arn, self._mapping.region)
        try:
            invocation = self._functions.invoke(
                self._mapping.function_arn, payload, traces=map(trace_of, messages)
            )
        except (LoopError, ThrottledError, UnknownFunctionException) as error:
            log.info("%s: %s", self._queue.name, error)
            return all_ids
        if invocation.error is not None:
            return all_ids
        if "ReportBatchItemFailures" in (self._mapping.function_response_types or []):
            return failed_ids(invocation.payload, all_ids)
        return set()

    def _delete(self, receipt: str) -> None:
        """Delete the message with this receipt handle. If SQS refuses, only log the error."""
        try:
            self._queue.delete_message(receipt)
        except SQSException as error:
            # The batch took longer than the visibility timeout. Another receiver may have the
            # message by now.
            log.info("%s: not deleted: %s", self._queue.name, error)
