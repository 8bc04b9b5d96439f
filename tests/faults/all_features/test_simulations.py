"""Run the simulations on a smaller scale than `python -m bench --simulations` does."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from functions.errors import RetryableError
from tests.faults.helpers.driving import at, run_for
from tests.faults.helpers.simulations import (
    ENDS,
    events_dropped,
    flapping,
    never_joins,
    zone_falls_silent,
)
from tests.model.builders import ONE, TWO, machine
from tests.model.world import World
from tests.model.worlds import a_cluster


@pytest.fixture(scope="module")
def dark() -> dict[str, Any]:
    return zone_falls_silent(100, 50)


@pytest.mark.before_release
def test_a_silent_zone_is_replaced_elsewhere_without_a_termination_and_with_one_alert(
    dark: dict[str, Any],
) -> None:
    assert dark["silent"] == 50
    assert dark["acts"] == {"cordon": 50, "complete hook": 50}
    assert dark["alerts"] == 1
    assert dark["alert_after_threshold_s"] <= 60


@pytest.mark.before_release
def test_a_machine_that_stays_silent_after_its_zone_is_back_is_replaced(
    dark: dict[str, Any],
) -> None:
    assert (dark["acts_after"]["restore"], dark["acts_after"]["replace"]) == (49, 50)
    assert dark["left_over_is_gone_after_s"] <= 15 * 60
    assert (dark["whole"], dark["violations"]) == (True, 0)


@pytest.mark.before_release
@pytest.mark.parametrize("seed", [1, 2])
def test_nothing_is_done_about_machines_that_flap_below_the_thresholds(seed: int) -> None:
    figures = flapping(seed, hours=6)
    assert min(figures["flaps"].values()) > 3, "it did flap"
    assert figures["acts"] == {}


@pytest.mark.slow
@pytest.mark.parametrize(("missing", "given_up"), [(1, 3), (2, 4), (3, 3)])
def test_launches_are_suspended_after_three_failures_and_resumed_after_an_hour(
    missing: int, given_up: int
) -> None:
    """If two launches fail together, Regrow cannot know yet that a third would fail too.

    Auto Scaling then replaces both, so four launches fail in total.
    """
    figures = never_joins(missing=missing)
    assert figures["given_up"] == figures["launches_in_any_hour"] == given_up
    assert figures["alerts_of_the_brake"] == 1
    assert (figures["whole"], figures["violations"]) == (True, 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_death_without_an_event_is_found_by_the_second_sweep(seed: int) -> None:
    figures = events_dropped(seed)
    assert figures["found"] == figures["deaths"]
    assert figures["found_after_s_at_most"] <= 120
    assert (figures["whole"], figures["violations"]) == (True, 0)


def a_failing_check() -> World:
    """Return a world in which the kubelet of ONE has just gone silent.

    The EC2 status checks of ONE have failed for an hour, during which the kubelet still answered.
    """
    world = a_cluster(3, volumes=False)
    world.impaired[ONE] = world.now
    run_for(world, timedelta(hours=1))
    assert world.effects == []
    world.silent[ONE] = world.now
    return world


def test_a_briefly_silent_kubelet_is_not_taken_for_dead_because_a_check_failed_long_ago() -> None:
    world = a_failing_check()
    run_for(world, timedelta(seconds=110))
    assert world.effects == []
    del world.silent[ONE]
    run_for(world, timedelta(minutes=10))
    assert world.effects == []


def test_a_silent_machine_with_a_failing_status_check_is_replaced_in_three_minutes() -> None:
    world = a_failing_check()
    run_for(world, timedelta(minutes=3))
    assert {what for what, _ in world.effects} & ENDS == {"replace"}


def test_an_unsent_alert_about_a_circuit_breaker_is_sent_by_the_next_sweep() -> None:
    world = a_cluster(10, volumes=False)
    run_for(world, timedelta(minutes=1))
    world.silent = dict.fromkeys([ONE, TWO, *map(machine, range(3, 8))], world.now)

    def nobody_hears(call: object) -> None:
        if getattr(call, "method", "") == "send":
            raise RetryableError("SNS does not answer")

    world.before = nobody_hears
    run_for(world, timedelta(minutes=2))
    assert world.alerts == []
    world.before = at(0, RetryableError("never"))
    run_for(world, timedelta(minutes=2))
    assert len(world.alerts) == 1
    assert world.effects == []
