"""Run the delayed actions of the local AWS, each on its own thread."""

from __future__ import annotations

import heapq
import itertools
import logging
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

log = logging.getLogger(__name__)


@dataclass(order=True)
class Timer:
    """One action that will run later.

    `due` is a time of the monotonic clock. `order` sorts timers that are due at the same time.
    """

    due: float
    order: int
    action: Callable[[], Any] = field(compare=False)
    cancelled: bool = field(default=False, compare=False)

    def cancel(self) -> None:
        """Prevent the action. This has no effect if the action has already begun."""
        self.cancelled = True


class Timers:
    """Run each action on its own thread when it is due, so that no action delays another.

    An exception is logged with its trace, because no caller could handle it.
    """

    def __init__(self) -> None:
        self._due: list[Timer] = []
        self._changed = threading.Condition()
        self._numbers = itertools.count()
        self._stopped = False
        self._actions: set[threading.Thread] = set()
        """The threads of the actions that run now."""
        self._thread = threading.Thread(target=self._run, name="timers", daemon=True)
        self._thread.start()

    def after(self, delay_s: float, action: Callable[..., Any], *arguments: Any) -> Timer:
        """Call `action(*arguments)` in `delay_s` seconds. After `stop`, no new action begins."""
        due = time.monotonic() + max(0.0, delay_s)
        timer = Timer(due, next(self._numbers), partial(action, *arguments))
        with self._changed:
            heapq.heappush(self._due, timer)
            self._changed.notify()
        return timer

    def stop(self, within_s: float = 0.0) -> None:
        """Begin no more actions, and wait up to `within_s` for those that have begun.

        An action that takes longer continues on its daemon thread.
        """
        until = time.monotonic() + within_s
        with self._changed:
            self._stopped = True
            self._due.clear()
            self._changed.notify()
        self._thread.join()
        for thread in list(self._actions):
            remaining_s = max(0.0, until - time.monotonic())
            thread.join(remaining_s)

    def _run(self) -> None:
        """Start a thread for each timer that becomes due, until `stop` is called."""
        while (timer := self._next()) is not None:
            if not timer.cancelled:
                thread = threading.Thread(target=self._perform, args=(timer,), daemon=True)
                self._actions.add(thread)
                thread.start()

    def _next(self) -> Timer | None:
        """Wait until the earliest timer is due, and return it. Return None after `stop`."""
        with self._changed:
            while not self._stopped:
                now = time.monotonic()
                if self._due and self._due[0].due <= now:
                    return heapq.heappop(self._due)
                wait_s = self._due[0].due - now if self._due else None
                self._changed.wait(wait_s)
            return None

    def _perform(self, timer: Timer) -> None:
        """Run the timer's action. Log its exception, unless the timers have been stopped."""
        try:
            timer.action()
        except Exception:
            if not self._stopped:
                log.exception("A timer's action failed")
        finally:
            self._actions.discard(threading.current_thread())
