"""Every story reaches its expected result without a forbidden action, despite any disturbance."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from functools import partial

import pytest

from tests.faults.helpers import (
    announced_workers,
    changing_control_planes,
    control_planes,
    dead_workers,
    joining_workers,
    leaving_workers,
    unhealthy_control_planes,
    unhealthy_workers,
)
from tests.faults.helpers.disturbances import MISHAPS, WEATHER
from tests.faults.helpers.driving import Story, run_for, run_to_end
from tests.faults.helpers.unhealthy_workers import READS, TELLS
from tests.model.world import World
from tests.model.worlds import a_cluster


def to_its_end(check: Callable[[World], None], world: World) -> None:
    run_for(world, timedelta(minutes=3))
    run_to_end(world)
    check(world)


def a_control_plane_dies(world: World) -> None:
    control_planes.until_rest(world)
    control_planes.assert_healed(world)


def two_control_planes_die(world: World) -> None:
    control_planes.until_rest(world)
    control_planes.assert_whole(world, 5)


def the_replacement_dies_half_way(world: World) -> None:
    run_for(world, timedelta(seconds=25))
    control_planes.dies_on_its_way(world, control_planes.replacements(world)[-1])
    control_planes.until_rest(world)
    control_planes.assert_whole(world)


def three_workers() -> World:
    return a_cluster(3, volumes=False)


def announced(tell: announced_workers.Tell) -> Story:
    return Story(three_workers, lambda world: tell(world, True))


def two_of_five() -> World:
    return control_planes.a_death(5, control_planes.FIRST, control_planes.SECOND)


STORIES: dict[str, Story] = {
    "a worker dies": Story(dead_workers.a_death, partial(to_its_end, dead_workers.assert_healed)),
    "a worker leaves by a scale-in": Story(
        leaving_workers.a_scale_in, partial(to_its_end, leaving_workers.assert_left)
    ),
    "a worker joins": Story(
        joining_workers.a_launch, partial(to_its_end, joining_workers.assert_joined)
    ),
    "a worker is stopped and started": Story(dead_workers.a_stop, dead_workers.starts_again),
    "a control plane dies": Story(control_planes.a_death, a_control_plane_dies),
    "two control planes of five die": Story(two_of_five, two_control_planes_die),
    "a control plane dies, then its replacement": Story(
        control_planes.a_death, the_replacement_dies_half_way
    ),
    **{
        f"of control planes {name}": Story(partial(changing_control_planes.begin, name), story.tell)
        for name, story in changing_control_planes.STORIES.items()
    },
    **{name: announced(tell) for name, tell in announced_workers.STORIES.items()},
    **{
        f"a worker is silent, {name}": Story(unhealthy_workers.a_pool, tell)
        for name, tell in unhealthy_workers.STORIES.items()
    },
    **{
        f"a control plane is silent, {name}": Story(control_planes.a_plane, tell)
        for name, tell in unhealthy_control_planes.STORIES.items()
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
