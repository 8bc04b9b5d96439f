"""Run the functions in a fake world until they are idle. Simulate queues, schedule and time."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from functions.domain.requests import ALL_CONTROL_PLANES, ALL_LEASES, ReconcileRequest
from functions.errors import RegrowError
from functions.events.intake import enqueue_passes
from functions.reconcile.control_plane_pass import run_control_plane_pass
from functions.reconcile.instance_pass import run_pass
from functions.reconcile.lease_check import request_lease_checks, run_lease_check
from functions.reconcile.sweep import run_sweep
from functions.settings import Settings
from tests.unit.functions.builders import NOW, SETTINGS
from tests.unit.functions.fake_world import Call, Crash, World
from tests.unit.functions.fakes import outside_of
from tests.unit.functions.worlds import settle

# After this time, SQS delivers the message of a killed function again.
VISIBILITY = timedelta(seconds=40)
MAX_RECEIVE_COUNT = 5
_SWEEP_EVERY = timedelta(minutes=1)
_GIVE_UP_AFTER = timedelta(hours=2)


@dataclass(frozen=True)
class Story:
    """A test scenario.

    `begin` creates the world. `tell` plays the events and checks the result. Calls are numbered
    from the beginning of the world.
    """

    begin: Callable[[], World]
    tell: Callable[[World], None]


def one_pass(world: World, request: ReconcileRequest, settings: Settings = SETTINGS) -> None:
    if request.instance == ALL_LEASES:
        run_lease_check(request, outside_of(world), settings, lambda: world.now)
        return
    run = run_control_plane_pass if request.instance == ALL_CONTROL_PLANES else run_pass
    run(request, outside_of(world), settings, lambda: world.now)


def run_to_end(
    world: World,
    *,
    settings: Settings = SETTINGS,
    sweeps: bool = True,
    choose: Callable[[list[ReconcileRequest]], int] = lambda _: 0,
) -> None:
    """Deliver reconcile requests until none is waiting and no case or join is open.

    `choose` picks the waiting request that comes next.
    """
    drive = Drive(world, settings, sweeps, choose, next_sweep=world.now + _SWEEP_EVERY)
    end = world.now + _GIVE_UP_AFTER
    while (
        world.passes
        or world.later
        or world.cases
        or any(join.is_open for join in world.joins.values())
    ):
        assert world.now < end, f"not at rest: {world.cases}, {world.passes}, {world.later}"
        drive.step()


def run_for(
    world: World,
    duration: timedelta,
    *,
    settings: Settings = SETTINGS,
    line_takes: timedelta = timedelta(0),
) -> None:
    """Let that much time pass, with a sweep in each minute."""
    Drive(world, settings, next_sweep=world.now, line_takes=line_takes).run(duration)


def nothing_else(world: World) -> None:
    """Leave the world unchanged. This is the default `weather` of a `Drive`."""


@dataclass
class Drive:
    """Simulates the queues, the schedule and the passing of time.

    `weather` applies any other changes to the world whenever time has passed.
    """

    world: World
    settings: Settings
    sweeps: bool = True
    choose: Callable[[list[ReconcileRequest]], int] = lambda _: 0
    next_sweep: datetime = NOW
    weather: Callable[[World], None] = nothing_else
    settles: Callable[[World], None] = settle
    # This is how long a pass over all control planes takes.
    line_takes: timedelta = timedelta(0)
    # With these checks, the queues are never empty.
    checks_leases: bool = False
    receives: dict[ReconcileRequest, int] = field(default_factory=dict)

    def run(self, duration: timedelta) -> None:
        """Let that much time pass."""
        end = self.world.now + duration
        while self.world.now < end:
            self.step()

    def step(self) -> None:
        """Deliver one reconcile request, or let time pass until something is due."""
        if self.world.passes:
            self._pass(self.world.passes.pop(self.choose(self.world.passes)))
            self.settles(self.world)
        else:
            ticks = (
                datetime.fromtimestamp(request.due_s or 0, UTC) for request in self.world.later
            )
            self.world.now = max(self.world.now, min([self.next_sweep, *ticks]))
            self.weather(self.world)
            self._deliver_due()
        if self.sweeps and self.world.now >= self.next_sweep:
            self.sweep()
        elif self.world.now >= self.next_sweep:
            self.next_sweep = self.world.now + _SWEEP_EVERY

    def _pass(self, request: ReconcileRequest) -> None:
        """Run one pass. If it raises or is killed, retry it after the visibility timeout.

        A request is delivered at most five times.
        """
        calls = len(self.world.calls)
        try:
            one_pass(self.world, request, self.settings)
            # A pass with at most one call was skipped, so it takes no time.
            if request.instance == ALL_CONTROL_PLANES and len(self.world.calls) > calls + 1:
                self.world.now += self.line_takes
        except (RegrowError, Crash):
            self.receives[request] = self.receives.get(request, 0) + 1
            self.world.now += VISIBILITY
            if self.receives[request] < MAX_RECEIVE_COUNT:
                self.world.passes.append(request)

    def _deliver_due(self) -> None:
        due = [
            request
            for request in self.world.later
            if (request.due_s or 0) <= self.world.now.timestamp()
        ]
        self.world.later = [request for request in self.world.later if request not in due]
        ports = outside_of(self.world)
        try:
            enqueue_passes([request.to_json() for request in due], ports.queues, ports.log)
        except (RegrowError, Crash):
            self.world.later += due
            self.world.now += VISIBILITY

    def sweep(self) -> None:
        self.next_sweep = self.world.now + _SWEEP_EVERY
        # A sweep that fails is not repeated: the schedule comes again in a minute.
        with suppress(RegrowError, Crash):
            if self.checks_leases:
                request_lease_checks(outside_of(self.world), self.settings, lambda: self.world.now)
            run_sweep(outside_of(self.world), self.settings, now=self.world.now)
        self.settles(self.world)


def at(number: int, what: BaseException) -> Callable[[Call], None]:
    """Raise `what` at the call of that number, once."""

    def interfere(call: Call) -> None:
        if call.number == number:
            raise what

    return interfere


def with_another_pass_at(number: int, world: World, request: ReconcileRequest) -> World:
    """Run a complete second pass right before the call with that number."""

    def other_pass(call: Call) -> None:
        if call.number == number:
            one_pass(world, request)
            settle(world)

    world.before = other_pass
    return world
