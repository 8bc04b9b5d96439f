"""Run the functions in a fake world in which calls take time and EC2 throttles.

`Drive` asks what happens, and this asks how long it takes. Both queues deliver batches to as many
functions at once as the deployment allows. Every function starts cold.

An invocation runs as a whole when it begins, on a clock of its own. Its messages, and the times of
its effects, count from its end. Auto Scaling publishes no limits, so its requests are only counted.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from app import INTAKES_AT_ONCE
from functions.domain.objects.requests import BATCH_SIZE, BATCHES_AT_ONCE, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.errors import RegrowError, RetryableError
from functions.events.intake import enqueue_passes
from functions.reconcile.lease_check import request_lease_checks
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.sweep import run_sweep
from lab.cloud.delays import AWS
from lab.cloud.throttling import Throttle
from tests.faults.helpers.call_costs import cost_of
from tests.faults.helpers.driving import deliver_batch
from tests.model.fakes import outside_of
from tests.model.in_turn import InTurn
from tests.model.world import Call, World

# boto3 repeats a throttled request once, after a random wait of up to a second.
_RETRY_AFTER_S = 0.5


def seconds(count: float) -> timedelta:
    return timedelta(seconds=count)


@dataclass
class _Function:
    """The execution environments of a function that reads a queue."""

    at_once: int
    cold_start_s: float
    busy: int = 0
    warm: int = 0

    def begin(self) -> float:
        """Take an environment, and return the seconds until the handler begins."""
        self.busy += 1
        is_cold = self.busy > self.warm
        self.warm += is_cold
        return AWS.poller_s + (self.cold_start_s if is_cold else 0)


@dataclass
class TimedDrive:
    """`done_at` has the time of each effect. `ec2_requests` has the time and action of each."""

    world: World
    settings: Settings
    throttle: Throttle = field(default_factory=Throttle)
    ec2_requests: list[tuple[datetime, str]] = field(default_factory=list)
    autoscaling_requests: Counter[str] = field(default_factory=Counter)
    done_at: dict[tuple[str, str], datetime] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._agenda: list[tuple[datetime, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._intake = _Function(INTAKES_AT_ONCE, cold_start_s=0.5)
        self._remediate = _Function(BATCHES_AT_ONCE, cold_start_s=1.5)
        self._inbox: list[ReconcileRequest] = []
        self._passes: list[ReconcileRequest] = []
        self._hidden: set[InstanceId] = set()
        self._threads = _Threads(self.world)
        self._ports: Ports = replace(outside_of(self.world), thread_pool=self._threads.pool)
        self.world.before = self._pay_for

    def at(self, time: datetime, happen: Callable[[], None]) -> None:
        heapq.heappush(self._agenda, (time, next(self._order), happen))

    def repeat(self, happen: Callable[[], None], *, first: datetime, every: timedelta) -> None:
        self.at(first, happen)
        self.at(first, partial(self.repeat, happen, first=first + every, every=every))

    def announce(self, request: ReconcileRequest) -> None:
        """Let EventBridge deliver an event that asks for this pass."""
        event = replace(request, due_s=int(self.world.now.timestamp()))
        self.at(self.world.now + seconds(AWS.eventbridge_s), partial(self._inbox.append, event))

    def sweep(self) -> None:
        def run() -> None:
            # The schedule comes again in a minute.
            with suppress(RegrowError):
                request_lease_checks(self._ports, self.settings, lambda: self.world.now)
                run_sweep(self._ports, self.settings, now=self.world.now)

        self._invoke(run)

    def run_until(self, is_over: Callable[[], bool], *, at_most: timedelta) -> None:
        end = self.world.now + at_most
        while self._agenda and self._agenda[0][0] <= end and not is_over():
            self.world.now = self._agenda[0][0]
            while self._agenda and self._agenda[0][0] == self.world.now:
                heapq.heappop(self._agenda)[2]()
            self._poll()

    def _poll(self) -> None:
        while self._inbox and self._intake.busy < self._intake.at_once:
            batch = self._inbox[:BATCH_SIZE]
            del self._inbox[:BATCH_SIZE]
            bodies = [request.to_json() for request in batch]
            forward = partial(enqueue_passes, bodies, self._ports.queues, self._ports.log)
            self._start(self._intake, forward)
        while self._remediate.busy < self._remediate.at_once and (batch := self._receive()):
            self._start(self._remediate, partial(self._run_batch, batch))

    def _receive(self) -> list[ReconcileRequest]:
        """Take the oldest messages whose groups have no hidden message."""
        visible = (request for request in self._passes if request.instance not in self._hidden)
        batch = list(itertools.islice(visible, BATCH_SIZE))
        for request in batch:
            self._passes.remove(request)
        self._hidden.update(request.instance for request in batch)
        return batch

    def _run_batch(self, batch: list[ReconcileRequest]) -> None:
        returning = deliver_batch(self.world, batch, self._ports, self.settings)
        for group in dict.fromkeys(request.instance for request in batch):
            again = [one for one in batch if one.instance == group] if group in returning else []
            self.at(returning.get(group, self.world.now), partial(self._release, group, again))

    def _release(self, group: InstanceId, again: list[ReconcileRequest]) -> None:
        self._hidden.remove(group)
        self._passes[:0] = again

    def _start(self, function: _Function, handler: Callable[[], None]) -> None:
        def end() -> None:
            function.busy -= 1

        begins_at = self.world.now + seconds(function.begin())
        self.at(begins_at, lambda: self.at(self._invoke(handler), end))

    def _invoke(self, handler: Callable[[], None]) -> datetime:
        """Run the handler, and return when it ends. The world's clock stays at its beginning."""
        world = self.world
        began, known = world.now, len(world.effects)
        handler()
        ended, world.now = world.now, began
        for effect in world.effects[known:]:
            self.done_at.setdefault(effect, ended)
        self.at(ended, partial(self._passes.extend, world.passes))
        for request in world.later:
            due = datetime.fromtimestamp(request.due_s or 0, UTC)
            self.at(max(due, ended), partial(self._inbox.append, request))
        world.passes, world.later = [], []
        return ended

    def _pay_for(self, call: Call) -> None:
        cost = cost_of(call, self.world)
        self.autoscaling_requests.update(cost.autoscaling)
        for action in cost.ec2:
            if not self._admit(action):
                self.world.now += seconds(_RETRY_AFTER_S)
                if not self._admit(action):
                    raise RetryableError(f"EC2 {action}: RequestLimitExceeded")
        self.world.now += seconds(cost.waiting_s)
        self._threads.compute(seconds(cost.processor_s))

    def _admit(self, action: str) -> bool:
        self.ec2_requests.append((self.world.now, action))
        return self.throttle.admit(action, self.world.now.timestamp())


class _Threads:
    """The threads of an invocation. They wait at the same time, but share one processor."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._computed = timedelta(0)

    def pool(self, at_most: int) -> Executor:
        return _Pool(self)

    def compute(self, duration: timedelta) -> None:
        self._computed += duration
        self._world.now += duration

    @property
    def waited_until(self) -> datetime:
        """The clock without the processor's time. Only this part differs between threads."""
        return self._world.now - self._computed

    @waited_until.setter
    def waited_until(self, time: datetime) -> None:
        self._world.now = time + self._computed


class _Task(Future[Any]):
    """A finished task. Whoever asks for its result waits until it would have ended."""

    def __init__(self, threads: _Threads, run: Callable[[], Any]) -> None:
        super().__init__()
        self._threads = threads
        began = threads.waited_until
        self._outcome = InTurn(1).submit(run)
        self._ended, threads.waited_until = threads.waited_until, began
        self.set_result(None)

    def join(self) -> None:
        self._threads.waited_until = max(self._threads.waited_until, self._ended)

    def result(self, timeout: float | None = None) -> Any:
        self.join()
        return self._outcome.result()


class _Pool(Executor):
    def __init__(self, threads: _Threads) -> None:
        self._threads = threads
        self._tasks: list[_Task] = []

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        self._tasks.append(_Task(self._threads, partial(fn, *args, **kwargs)))
        return self._tasks[-1]

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        for task in self._tasks:
            task.join()
