"""Lambda's queue for asynchronous invocations.

A failed invocation is retried twice. Then it goes to the dead-letter queue or to the failure
destination.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any
from uuid import uuid4

from moto.awslambda.exceptions import UnknownFunctionException

from lab.cloud.functions.deployed import AsynchronousSettings, asynchronous_settings
from lab.cloud.functions.invocation import Invocation, ThrottledError
from lab.cloud.queues.destinations import send, service_of
from lab.cloud.timers import Timers

log = logging.getLogger(__name__)

# Lambda backs off from 1 s to 5 min while a function is throttled.
_THROTTLED_FIRST_S = 1.0
_THROTTLED_LAST_S = 300.0


@dataclass(frozen=True)
class _Item:
    """One queued invocation.

    - `function` is the function's ARN.
    - `since` is the time of the monotonic clock when the invocation was accepted.
    - `errors` and `throttles` count the earlier attempts that failed or were throttled.
    """

    function: str
    payload: bytes
    request_id: str
    since: float
    errors: int = 0
    throttles: int = 0


class AsynchronousQueue:
    """Runs each invocation soon and at least once.

    After the last failure, the function's settings say where the invocation goes.
    """

    def __init__(
        self, invoke: Callable[[str, bytes], Invocation], retry_after_s: tuple[float, float]
    ) -> None:
        """`invoke` runs a function once. `retry_after_s` has the delays before the retries."""
        self._invoke = invoke
        self._retry_after_s = retry_after_s
        self._timers = Timers()

    def put(self, function_arn: str, payload: bytes) -> str:
        """Accept an invocation, and return its request id at once."""
        item = _Item(function_arn, payload, str(uuid4()), time.monotonic())
        self._timers.after(0.0, self._run, item)
        return item.request_id

    def stop(self) -> None:
        """Begin no further invocation.

        Invocations that wait for a retry are lost, because the local cluster ends too.
        """
        self._timers.stop()

    def _run(self, item: _Item) -> None:
        """Invoke the function once. Then report the result or schedule a retry."""
        try:
            settings = asynchronous_settings(item.function)
            invocation = self._invoke(item.function, item.payload)
        except ThrottledError:
            self._throttled(item)
            return
        except UnknownFunctionException:
            log.warning(
                "%s is gone: its asynchronous invocation %s is dropped",
                item.function,
                item.request_id,
            )
            return
        except Exception as error:
            # Lambda itself could not run the function. Treat this like an error of the function, so
            # that it is retried.
            log.exception("%s could not be run", item.function)
            payload = json.dumps({"errorMessage": str(error)}).encode()
            invocation = Invocation(payload=payload, error="Unhandled")
        if invocation.error is None:
            self._send_record(settings.on_success, item, invocation, "Success")
        elif item.errors < settings.retries and not self._too_old(item, settings):
            retry_index = min(item.errors, len(self._retry_after_s) - 1)
            delay_s = self._retry_after_s[retry_index]
            retry = replace(item, errors=item.errors + 1)
            self._timers.after(delay_s, self._run, retry)
        else:
            self._give_up(item, settings, invocation)

    def _throttled(self, item: _Item) -> None:
        """Schedule the next attempt, with a longer delay each time.

        Give up when the invocation is too old.
        """
        settings = asynchronous_settings(item.function)
        if self._too_old(item, settings):
            self._give_up(item, settings, Invocation(error="Throttled"))
            return
        delay_s = min(_THROTTLED_FIRST_S * 2**item.throttles, _THROTTLED_LAST_S)
        retry = replace(item, throttles=item.throttles + 1)
        self._timers.after(delay_s, self._run, retry)

    def _too_old(self, item: _Item, settings: AsynchronousSettings) -> bool:
        """Return whether the invocation was accepted longer ago than the maximum event age."""
        return time.monotonic() - item.since > settings.max_age_s

    def _give_up(self, item: _Item, settings: AsynchronousSettings, invocation: Invocation) -> None:
        """Send the invocation to the failure destination and the dead-letter queue, if set."""
        answer_start = invocation.payload[:200]
        log.warning(
            "%s failed and is not retried (%s): %r", item.function, item.request_id, answer_start
        )
        self._send_record(settings.on_failure, item, invocation, "RetriesExhausted")
        if settings.dead_letter:
            attributes = {
                "RequestID": item.request_id,
                "ErrorCode": "200",
                "ErrorMessage": _error_message(invocation.payload)[:1024] or "unknown",
            }
            send(settings.dead_letter, item.payload.decode(), attributes=attributes)

    def _send_record(
        self, destination: str | None, item: _Item, invocation: Invocation, condition: str
    ) -> None:
        """Send the record of this invocation to the destination, if there is one."""
        if destination is None:
            return
        response_context = {"statusCode": 200, "executedVersion": "$LATEST"}
        if invocation.error:
            response_context["functionError"] = invocation.error
        timestamp = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z"
        record = {
            "version": "1.0",
            "timestamp": timestamp,
            "requestContext": {
                "requestId": item.request_id,
                "functionArn": f"{item.function}:$LATEST",
                "condition": condition,
                "approximateInvokeCount": item.errors + 1,
            },
            "requestPayload": _json(item.payload),
            "responseContext": response_context,
            "responsePayload": _json(invocation.payload),
        }
        if service_of(destination) == "lambda":
            self.put(destination, json.dumps(record).encode())
        else:
            send(destination, json.dumps(record))


def _error_message(payload: bytes) -> str:
    """Return the message in the answer of a failed invocation.

    An invocation that was only throttled has no answer.
    """
    answer = _json(payload)
    if isinstance(answer, dict):
        return str(answer.get("errorMessage", ""))
    return str(answer or "")


def _json(text: bytes) -> Any:
    """Return the parsed JSON. Empty input gives None, and invalid JSON is returned as text."""
    try:
        return json.loads(text or b"null")
    except ValueError:
        return text.decode(errors="replace")
