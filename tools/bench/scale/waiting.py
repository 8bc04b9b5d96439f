"""Count how long a handler waits for answers, without letting that time pass.

Each thread has a clock that only waits advance, so other load on the host does not. A task begins
at the time of its submitter, or when a worker of its pool is free. Whoever waits for a task or for
a lock continues at the time when that has ended. So ten calls in a row count ten times, and ten
parallel calls count once. `install` changes the standard library for the whole process.
"""

from __future__ import annotations

import concurrent.futures
import heapq
import http.client
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ALL_COMPLETED, Future, ThreadPoolExecutor
from typing import Any

LATENCY_HEADER = "X-Latency-Seconds"
_submit, _shutdown = ThreadPoolExecutor.submit, ThreadPoolExecutor.shutdown
_result, _wait = Future.result, concurrent.futures.wait
_getresponse = http.client.HTTPConnection.getresponse


class _Clock(threading.local):
    now_s = 0.0


_clock = _Clock()


def waited_s() -> float:
    """Return the longest chain of waits that has led to this point of this thread."""
    return _clock.now_s


def sleep(seconds: float) -> None:
    _clock.now_s += seconds


def _continue_after(ends_s: Iterable[float]) -> None:
    _clock.now_s = max([_clock.now_s, *ends_s])


class Lock:
    """A lock that delays its next holder, if a holder has waited for an answer."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._taken_s = self._free_s = 0.0

    def __enter__(self) -> None:
        self._lock.acquire()
        _continue_after([self._free_s])
        self._taken_s = _clock.now_s

    def __exit__(self, *_: object) -> None:
        if _clock.now_s > self._taken_s:
            self._free_s = _clock.now_s
        self._lock.release()


class Event(threading.Event):
    """An event whose waiters continue at the time when it was set."""

    _set_s = 0.0

    def set(self) -> None:
        self._set_s = _clock.now_s
        super().set()

    def wait(self, timeout: float | None = None) -> bool:
        is_set = super().wait(timeout)
        _continue_after([self._set_s])
        return is_set


def wait(
    futures: Iterable[Future[Any]], timeout: float | None = None, return_when: str = ALL_COMPLETED
) -> Any:
    """Wait without the `timeout`, so that a busy host changes no decision."""
    del timeout
    result = _wait(futures, None, return_when)
    _continue_after(end_s for future in result.done for end_s in _ends_of(future))
    return result


def _ends_of(future: Future[Any]) -> list[float]:
    return list(vars(future).get("ends_s", ()))


def _timed_submit(pool: Any, call: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
    # This heap has the time at which each idle worker became free.
    free_s = vars(pool).setdefault("free_s", [0.0] * pool._max_workers)
    submitted_s, ends_s = _clock.now_s, list[float]()

    def task() -> Any:
        _clock.now_s = max(submitted_s, heapq.heappop(free_s))
        try:
            return call(*arguments, **options)
        finally:
            ends_s.append(_clock.now_s)
            heapq.heappush(free_s, _clock.now_s)

    future = _submit(pool, task)
    vars(future)["ends_s"] = ends_s
    return future


def _timed_shutdown(pool: Any, wait: bool = True, **options: bool) -> None:
    _shutdown(pool, wait, **options)
    _continue_after(vars(pool).get("free_s", ()) if wait else ())


def _timed_result(future: Future[Any], timeout: float | None = None) -> Any:
    try:
        return _result(future, timeout)
    finally:
        _continue_after(_ends_of(future))


def _timed_response(connection: http.client.HTTPConnection) -> http.client.HTTPResponse:
    response = _getresponse(connection)
    sleep(float(response.headers[LATENCY_HEADER]))
    return response


def install(namespaces: Iterable[dict[str, Any]]) -> None:
    """Count from now on. `namespaces` are those of the modules whose threads wait."""
    for owner, name, timed in (
        (ThreadPoolExecutor, "submit", _timed_submit),
        (ThreadPoolExecutor, "shutdown", _timed_shutdown),
        (Future, "result", _timed_result),
        (http.client.HTTPConnection, "getresponse", _timed_response),
    ):
        setattr(owner, name, timed)
    for namespace in namespaces:
        for name, usual, counting in (
            ("Lock", threading.Lock, Lock),
            ("Event", threading.Event, Event),
            ("wait", _wait, wait),
        ):
            if namespace.get(name) is usual:
                namespace[name] = counting
