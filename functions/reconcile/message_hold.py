"""Hold the messages of a batch for a short time, and renew that while their passes run.

A hidden message keeps other passes away from its machine. After a crash, it does so until its
visibility timeout ends. The queue's own timeout is too long for a whole batch of machines, but
Lambda accepts none that is shorter than the function's.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from datetime import datetime, timedelta

from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.ports import Journal, Messages

HELD_FOR = timedelta(seconds=15)
# No step begins later after the last renewal. The rest of the time is for a step that has begun.
STEPS_BEGIN_WITHIN = timedelta(seconds=6)


class MessageHold:
    def __init__(self, messages: Messages, log: Journal, clock: Callable[[], datetime]) -> None:
        self._messages = messages
        self._log = log
        self._clock = clock
        self._renewed_at: datetime | None = None
        self._in_doubt_since: datetime | None = None

    def renew(self, held: Collection[InstanceId], *, done: Collection[InstanceId] = ()) -> None:
        """Delete the messages that are `done`, and hide those that are `held` for HELD_FOR."""
        now = self._clock()
        self._in_doubt_since = self._in_doubt_since or self._renewed_at or now
        try:
            if done:
                self._messages.delete(done)
        except (RetryableError, ConfigurationError) as error:
            self._log.info("messages_not_deleted", reason=str(error))
        try:
            if held:
                self._messages.hide(held, lasting=HELD_FOR)
        except (RetryableError, ConfigurationError) as error:
            self._log.info("messages_not_held", reason=str(error))
            if isinstance(error, ConfigurationError) and self._renewed_at is None:
                # The role lacks the right, so the queue's own timeout holds the messages.
                self._in_doubt_since = None
        else:
            self._renewed_at, self._in_doubt_since = now, None

    def now(self) -> datetime:
        """Return the time. Raise RetryableError if SQS may soon deliver the messages again.

        A pass asks for the time before each step. So it stops before another pass begins.
        """
        now, since = self._clock(), self._in_doubt_since
        if since and now - since > STEPS_BEGIN_WITHIN:
            raise RetryableError("SQS has not renewed the visibility timeout of this batch")
        return now
