"""Stories of control planes that leave and join."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from datetime import timedelta
from functools import cache
from threading import RLock

from functions.domain.machine.facts import FailedLaunch
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from tests.faults.helpers.control_planes import (
    FIRST,
    SECOND,
    THIRD,
    a_death,
    assert_whole,
    dies_on_its_way,
    effects_on_control_planes,
    is_learner,
    is_voter,
    leaving,
    replacements,
    stop_when,
)
from tests.faults.helpers.driving import Story
from tests.faults.helpers.driving import run_for as run_at_once
from tests.model.builders import ONLY_ASKED, SETTINGS, machine
from tests.model.etcds import address
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, listed_as

MINUTE = timedelta(minutes=1)
NEW = {machine(0xD0 + number) for number in range(0x20)}


def run_for(world: World, duration: timedelta, settings=SETTINGS) -> None:
    """Let time pass, with each pass over all control planes as slow as on real machines.

    Other reconcile requests then have to wait in the queue.
    """
    run_at_once(world, duration, settings=settings, line_takes=timedelta(seconds=3))


def two_leave() -> World:
    world = leaving(FIRST)
    listed_as(world, SECOND, "Terminating:Wait")
    world.passes.append(ReconcileRequest(SECOND, "its group terminates it"))
    return world


def one_after_the_other(world: World) -> None:
    run_for(world, 12 * MINUTE)
    assert {member.name for member in world.etcd.values()}.isdisjoint({FIRST, SECOND})
    assert_whole(world)


def a_learner_is_left_behind() -> World:
    world = a_death()
    dies_on_its_way(world, stop_when(world, is_learner))
    return from_here(world)


def its_learner_goes(world: World) -> None:
    run_for(world, 12 * MINUTE)
    assert_whole(world)


def a_voter_has_no_node() -> World:
    """Return a world with a new etcd voter whose kubelet never reports, near its join deadline."""
    world = a_death()
    world.mute = set(NEW)
    stop_when(world, is_voter)
    run_for(world, SETTINGS.join_deadline - 2 * MINUTE)
    world.mute = set(replacements(world))
    return from_here(world)


def it_is_given_up(world: World) -> None:
    (mute,) = world.mute
    run_for(world, 15 * MINUTE)
    assert ("abandon launch", mute) in world.effects
    assert_whole(world)


def a_third_join_is_stuck() -> World:
    """Return a world with a stuck join near its deadline, after two failed launches in a row."""
    world = a_death()
    world.abandoned = {FailedLaunch(CONTROL_PLANES, machine(number)) for number in (0x40, 0x41)}
    world.stuck = set(NEW)
    run_for(world, SETTINGS.join_deadline - 2 * MINUTE)
    return from_here(world)


def no_fourth_is_launched_until_it_is_time(world: World) -> None:
    run_for(world, 10 * MINUTE)
    assert world.groups[CONTROL_PLANES].suspended_processes == {"Launch"}
    assert {member.name for member in world.etcd.values()} == {SECOND, THIRD}
    world.stuck.clear()
    run_for(world, 75 * MINUTE)
    assert [what for what, _ in world.effects].count("abandon launch") == 1
    assert_whole(world)


def one_is_stopped() -> World:
    world = a_cluster(2, volumes=False, control_planes=3)
    kill(world, FIRST, state=InstanceState.STOPPED)
    listed_as(world, FIRST, "InService")
    world.passes.append(ReconcileRequest(FIRST, "EC2 says stopped"))
    return world


def it_is_started_again(world: World) -> None:
    run_for(world, 4 * MINUTE)
    world.instances[FIRST] = replace(
        world.instances[FIRST], state=InstanceState.RUNNING, address=address(0xC1)
    )
    world.nodes[FIRST] = replace(world.nodes[FIRST], ready=True, resource_version="77")
    world.passes.append(ReconcileRequest(FIRST, "EC2 says running"))
    run_for(world, 6 * MINUTE)
    assert replacements(world) == []
    assert_whole(world)


def two_of_three_die() -> World:
    return from_here(a_death(3, FIRST, SECOND))


def nothing_is_touched(world: World) -> None:
    run_for(world, 4 * MINUTE, ONLY_ASKED)
    assert effects_on_control_planes(world) == []
    assert {member.name for member in world.etcd.values()} == {FIRST, SECOND, THIRD}
    assert "etcd-quorum-lost" in [alert for alert, _ in world.alerts]
    assert world.violations == []


def from_here(world: World) -> World:
    """Count calls from now on."""
    world.calls.clear()
    return world


STORIES = {
    "two leave": Story(two_leave, one_after_the_other),
    "a join dies": Story(a_learner_is_left_behind, its_learner_goes),
    "a voter has no Node": Story(a_voter_has_no_node, it_is_given_up),
    "a third join in a row is given up": Story(
        a_third_join_is_stuck, no_fourth_is_launched_until_it_is_time
    ),
    "the quorum is lost": Story(two_of_three_die, nothing_is_touched),
    "one is stopped and started": Story(one_is_stopped, it_is_started_again),
}


@cache
def begun(name: str) -> World:
    return STORIES[name].begin()


def begin(name: str) -> World:
    """Return a copy of the story's first state, because that state takes seconds to simulate."""
    world = begun(name)
    return deepcopy(world, {id(world.lock): RLock()})
