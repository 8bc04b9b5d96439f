"""Disturb the world at any call of a function: time passes, and other services come and go."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.errors import RetryableError
from functions.reconcile.steps.etcd import LEASE
from tests.model.world import Call, World

# A restarting API server answers again after this time.
RESTARTS_IN = timedelta(seconds=20)

Mishap = Callable[[World, int], None]


def the_api_server_restarts(world: World, number: int) -> None:
    """Make the API server unreachable for a while from that call on, also for mint and approve."""
    away_until: list[datetime] = []

    def refuse(call: Call) -> None:
        if call.number == number:
            away_until.append(world.now + RESTARTS_IN)
        if call.service in ("kubernetes", "joining") and away_until and world.now < away_until[0]:
            raise RetryableError(f"{call.method}: connection refused")

    world.before = refuse


def tokens_and_leases_run_out(world: World, number: int) -> None:
    """Expire everything that is valid for minutes, such as tokens and leases, at that call.

    The lease of the current pass stays valid, because it lasts longer.
    """

    def expire(call: Call) -> None:
        if call.number == number:
            world.joins = {
                one: replace(join, token_expires_at=world.now) for one, join in world.joins.items()
            }
            world.taken_down = dict.fromkeys(world.taken_down, world.now)
            if world.lease and world.lease[1] < world.now + LEASE:
                world.lease = (world.lease[0], world.now)

    world.before = expire


def the_clock_moves(by: timedelta) -> Mishap:
    def mishap(world: World, number: int) -> None:
        def move(call: Call) -> None:
            if call.number == number:
                world.now += by

        world.before = move

    return mishap


def looks_come_twice_and_in_another_order(world: World, _: int) -> None:
    seen: set[ReconcileRequest] = set()

    def double(_: Call) -> None:
        new = [request for request in world.passes if request not in seen]
        if new:
            seen.update(new)
            world.passes = [*reversed(world.passes), *new]

    world.before = double


def every_other_look_is_lost(world: World, _: int) -> None:
    """Lose the initial events, and the delayed reconcile requests at every other call.

    The sweep keeps running.
    """

    def lose(call: Call) -> None:
        if call.number % 2:
            world.later.clear()
        if call.number == 1:
            world.passes.clear()

    world.before = lose


WEATHER: dict[str, Mishap] = {
    "reconcile requests come twice and in another order": looks_come_twice_and_in_another_order,
    "every other reconcile request is lost": every_other_look_is_lost,
}
MISHAPS: dict[str, Mishap] = {
    "the API server restarts": the_api_server_restarts,
    "tokens and leases run out": tokens_and_leases_run_out,
    "the clock is put forward": the_clock_moves(timedelta(seconds=45)),
    "the clock is put back": the_clock_moves(timedelta(seconds=-45)),
}
