"""Whatever call fails or is the last of its function, a renewal ends as it would have.

`run_to_rest` checks that no taint, cordon, refresh or extra worker is left.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache

import pytest

from functions.domain.objects.requests import ALL_RENEWALS
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.renewal import Stage
from functions.errors import RetryableError
from tests.faults.helpers.driving import at
from tests.faults.helpers.renewals import NEW, Renewing, aged_cluster, minutes, outdated_cluster
from tests.model.builders import SETTINGS, machine
from tests.model.world import Call, Crash
from tests.model.worlds import CONTROL_PLANES, kill

YOUNG = machine(3)
QUICK = replace(
    SETTINGS, policy=replace(SETTINGS.policy, join_deadline=minutes(1.5), renew_settle=minutes(0.2))
)


@dataclass(frozen=True)
class Story:
    begin: Callable[[], Renewing]
    tell: Callable[[Renewing], None]


def by_age() -> Renewing:
    scene = aged_cluster(QUICK)
    scene.request()
    return scene


def it_finishes(scene: Renewing) -> None:
    scene.run_to_rest()
    assert (scene.renewal.stage, scene.old_left()) == (Stage.FINISHED, [YOUNG])
    assert (scene.protected(), scene.most_unready, scene.alerts) == ([], 1, [])


def never_joining() -> Renewing:
    scene = by_age()
    scene.new_workers_join = False
    return scene


def it_fails(scene: Renewing) -> None:
    scene.run_to_rest()
    assert (scene.renewal.stage, len(scene.old_left())) == (Stage.FAILED, 3)
    # After a crash between the alert and its record, the alert is sent again.
    assert (scene.protected(), set(scene.alerts)) == ([], {"renewal-failed"})


def with_extra_worker() -> Renewing:
    scene = by_age()
    scene.successors_start = False
    scene.run_until(lambda: machine(1) not in scene.world.nodes and scene.held())
    scene.request(stop=True)
    return scene


def it_stops(scene: Renewing) -> None:
    scene.run_until(lambda: scene.renewal.stage is Stage.STOPPED)
    scene.run_to_rest()
    assert (scene.old_left(), scene.protected(), scene.alerts) == ([machine(2), YOUNG], [], [])


def of_control_planes() -> Renewing:
    scene = outdated_cluster(1, control_planes=3, settings=QUICK)
    scene.launch_version(NEW, CONTROL_PLANES)
    group = scene.groups[CONTROL_PLANES]
    current = replace(group.members[2], template=NEW)
    scene.groups[CONTROL_PLANES] = replace(group, members=(*group.members[:2], current))
    scene.request(CONTROL_PLANES)
    return scene


def the_leader_goes_last(scene: Renewing) -> None:
    scene.run_to_rest()
    assert list(scene.ended_at) == [machine(0xC2), machine(0xC1)]
    assert scene.world.renewals[CONTROL_PLANES].stage is Stage.FINISHED


STORIES = {
    "finished": Story(by_age, it_finishes),
    "failed": Story(never_joining, it_fails),
    "stopped": Story(with_extra_worker, it_stops),
    "control planes": Story(of_control_planes, the_leader_goes_last),
}


@cache
def points(name: str) -> tuple[int, ...]:
    """Return the numbers of a story's calls. Of a wait's repeated calls, only the first count."""
    story = STORIES[name]
    scene = story.begin()
    world = scene.world
    first_at: dict[object, int] = {}

    def note(call: Call) -> None:
        reasons = tuple(renewal.reason for renewal in world.renewals.values())
        first_at.setdefault((call.method, len(world.effects), reasons), call.number)

    world.before = note
    story.tell(scene)
    return tuple(first_at.values())


# The calls are counted only when a test runs, so that collecting the tests stays quick.
SLICES = 100
FAULTS = {
    "killed before": ("before", Crash),
    "killed after": ("after", Crash),
    "failure": ("before", RetryableError),
    "lost answer": ("after", RetryableError),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", STORIES)
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("part", range(SLICES))
def test_a_fault_at_any_call_does_not_change_the_outcome(part: int, fault: str, name: str) -> None:
    side, error = FAULTS[fault]
    for number in points(name)[part::SLICES]:
        scene = STORIES[name].begin()
        setattr(scene.world, side, at(number, error("it did not work")))
        STORIES[name].tell(scene)


@pytest.mark.parametrize("steps", range(55))
@pytest.mark.parametrize("victim", [machine(2), YOUNG], ids=["outdated", "protected"])
def test_a_worker_that_dies_at_any_moment_is_cleaned_up_and_replaced(
    victim: InstanceId, steps: int
) -> None:
    scene = by_age()
    for _ in range(steps):
        scene.drive.step()
    if victim in scene.old_left():
        kill(scene.world, victim)
    scene.run_until(lambda: victim not in scene.world.nodes)
    scene.run_to_rest()
    assert (scene.renewal.stage, scene.protected(), scene.alerts) == (Stage.FINISHED, [], [])
    assert set(scene.old_left()) <= {YOUNG}


@pytest.mark.parametrize("steps", range(1, 55))
def test_the_sweep_finishes_a_renewal_whose_messages_are_lost(steps: int) -> None:
    scene = by_age()
    for _ in range(steps):
        scene.drive.step()
    for queue in (scene.world.passes, scene.world.later):
        queue[:] = [request for request in queue if request.instance != ALL_RENEWALS]
    it_finishes(scene)


def test_the_sweep_removes_a_taint_that_no_record_explains() -> None:
    scene = by_age()
    scene.drive.step()
    world = scene.world
    assert world.nodes[machine(1)].outdated_taint
    world.renewals, world.renewal_requests, world.is_renewing = {}, {}, False
    world.passes, world.later, world.refreshes = [], [], {}
    scene.run(minutes(2))
    assert not any(node.outdated_taint for node in world.nodes.values())
