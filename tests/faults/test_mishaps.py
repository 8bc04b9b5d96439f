"""Every story reaches its expected result without a forbidden action, despite any disturbance."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from functools import partial

import pytest

from tests.faults import (
    test_announced_worker,
    test_changing_control_planes,
    test_control_planes,
    test_dead_worker,
    test_joining_worker,
    test_leaving_worker,
    test_unhealthy_control_plane,
    test_unhealthy_worker,
)
from tests.faults.driving import Story, run_for, run_to_end
from tests.faults.mishaps import MISHAPS, WEATHER
from tests.faults.test_unhealthy_worker import READS, TELLS
from tests.model.world import World
from tests.model.worlds import a_cluster


def to_its_end(check: Callable[[World], None], world: World) -> None:
    run_for(world, timedelta(minutes=3))
    run_to_end(world)
    check(world)


def a_control_plane_dies(world: World) -> None:
    test_control_planes.until_rest(world)
    test_control_planes.assert_healed(world)


def two_control_planes_die(world: World) -> None:
    test_control_planes.until_rest(world)
    test_control_planes.assert_whole(world, 5)


def the_replacement_dies_half_way(world: World) -> None:
    run_for(world, timedelta(seconds=25))
    test_control_planes.dies_on_its_way(world, test_control_planes.replacements(world)[-1])
    test_control_planes.until_rest(world)
    test_control_planes.assert_whole(world)


def three_workers() -> World:
    return a_cluster(3, volumes=False)


def announced(tell: test_announced_worker.Tell) -> Story:
    return Story(three_workers, lambda world: tell(world, True))


def two_of_five() -> World:
    return test_control_planes.a_death(5, test_control_planes.FIRST, test_control_planes.SECOND)


STORIES: dict[str, Story] = {
    "a worker dies": Story(
        test_dead_worker.a_death, partial(to_its_end, test_dead_worker.assert_healed)
    ),
    "a worker leaves by a scale-in": Story(
        test_leaving_worker.a_scale_in, partial(to_its_end, test_leaving_worker.assert_left)
    ),
    "a worker joins": Story(
        test_joining_worker.a_launch, partial(to_its_end, test_joining_worker.assert_joined)
    ),
    "a worker is stopped and started": Story(
        test_dead_worker.a_stop, test_dead_worker.starts_again
    ),
    "a control plane dies": Story(test_control_planes.a_death, a_control_plane_dies),
    "two control planes of five die": Story(two_of_five, two_control_planes_die),
    "a control plane dies, then its replacement": Story(
        test_control_planes.a_death, the_replacement_dies_half_way
    ),
    **{
        f"of control planes {name}": Story(
            partial(test_changing_control_planes.begin, name), story.tell
        )
        for name, story in test_changing_control_planes.STORIES.items()
    },
    **{name: announced(tell) for name, tell in test_announced_worker.STORIES.items()},
    **{
        f"a worker is silent, {name}": Story(test_unhealthy_worker.a_pool, tell)
        for name, tell in test_unhealthy_worker.STORIES.items()
    },
    **{
        f"a control plane is silent, {name}": Story(test_unhealthy_control_plane.a_plane, tell)
        for name, tell in test_unhealthy_control_plane.STORIES.items()
    },
}


def points() -> list[tuple[str, int]]:
    """Return the first call of each story, and the first write of each kind.

    Stories that begin with the same world share their writes.
    """
    found: list[tuple[str, int]] = []
    seen: set[tuple[object, str]] = set()
    for name, story in STORIES.items():
        world = story.begin()
        story.tell(world)
        found.append((name, 1))
        for call in world.calls:
            if call.method not in READS | TELLS and (story.begin, call.method) not in seen:
                seen.add((story.begin, call.method))
                found.append((name, call.number))
    return found


BEFALLS = [
    (*point, mishap)
    for place, point in enumerate(points())
    for mishap in list(MISHAPS)[place % 2 :: 2]
]
BEFALLS += [(name, 1, mishap) for name in STORIES for mishap in WEATHER]


@pytest.mark.parametrize(("name", "number", "mishap"), BEFALLS)
def test_outages_clock_changes_and_lost_requests_do_not_change_the_outcome(
    name: str, number: int, mishap: str
) -> None:
    world = STORIES[name].begin()
    (MISHAPS | WEATHER)[mishap](world, number)
    STORIES[name].tell(world)
