"""Runs checks at the same time, with a time limit. A hanging check does not stop the others."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from concurrent.futures import TimeoutError as NotYetError
from typing import Generic, TypeVar

from ..base.failures import NodeError

Result = TypeVar("Result")


class Checks(Generic[Result]):
    """Checks with a time limit. A check that is still running is not started again.

    A check is a function without arguments, and is known by its name. Keep the same object for all
    rounds, because it remembers which checks are still running.
    """

    def __init__(self) -> None:
        self._running: dict[str, Future[Result | NodeError]] = {}

    def take(
        self, checks: Mapping[str, Callable[[], Result]], within_s: float
    ) -> dict[str, Result | NodeError]:
        """Return the result of each check, or a NodeError that says why it has none.

        All checks share the time limit `within_s`. A check that takes longer keeps running. The
        next call waits for that same run, so a check that hangs occupies only one thread.
        """
        for name, check in checks.items():
            if name not in self._running:
                self._running[name] = _start(name, check)
        deadline = time.monotonic() + within_s
        results: dict[str, Result | NodeError] = {}
        for name in checks:
            remaining_s = max(0.0, deadline - time.monotonic())
            try:
                future = self._running[name]
                results[name] = future.result(remaining_s)
                del self._running[name]
            except NotYetError:
                results[name] = NodeError(f"it did not end within {within_s:.0f} s")
        return results


def _start(name: str, check: Callable[[], Result]) -> Future[Result | NodeError]:
    """Start the check in a thread that does not keep the program from ending.

    If the check raises an error, the future has a NodeError as its result, not as its exception.
    """
    future: Future[Result | NodeError] = Future()

    def run() -> None:
        try:
            future.set_result(check())
        except NodeError as problem:
            future.set_result(problem)
        except Exception as problem:
            # Whatever the error is, the other checks go on.
            reason = f"{type(problem).__name__}: {problem}"
            future.set_result(NodeError(reason))

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    return future
