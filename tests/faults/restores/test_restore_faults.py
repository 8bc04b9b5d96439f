"""At most one etcd cluster accepts writes, whatever happens at any call of a restore.

The world records a violation as soon as two clusters could; see disks.py. Each story begins
with the operator's request, and its calls are numbered from there until the restore is closed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from datetime import timedelta
from functools import cache

import pytest

from functions.domain.etcd.restore import Stage
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.errors import RegrowError, RetryableError
from infra.node.etcd_data.restore_record import RESTORING
from tests.faults.helpers.driving import one_pass
from tests.faults.helpers.restores import (
    ASK,
    FIFTH,
    FIRST,
    FOURTH,
    MINUTE,
    READS,
    SECOND,
    THIRD,
    Cluster,
)
from tests.model.disks import FIRST_CLUSTER
from tests.model.world import Call, Crash
from tests.model.worlds import CONTROL_PLANES, listed_as


def broken_hosts() -> Cluster:
    cluster = Cluster.of(3, ASK)
    cluster.break_hosts(FIRST, THIRD)
    return cluster


def two_survivors() -> Cluster:
    cluster = Cluster.of(5, ASK)
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.change_data(SECOND, behind=7)
    return cluster


def a_failing_step() -> Cluster:
    cluster = two_survivors()
    cluster.world.disks.failing[RESTORING] = 2
    return cluster


def all_lost() -> Cluster:
    cluster = Cluster.of(1, ASK)
    cluster.lose(FIRST)
    return cluster


@dataclass(frozen=True)
class Beginning:
    """A cluster right after the request, and the calls that follow if nothing goes wrong."""

    cluster: Cluster
    calls: list[Call]


@cache
def beginning(story: Callable[[], Cluster]) -> Beginning:
    cluster = story()
    cluster.run(MINUTE)
    # Each step is then seen while it runs, and when it has ended.
    cluster.world.disks.work_takes = timedelta(seconds=1)
    cluster.ask()
    cluster.world.calls.clear()
    undisturbed = deepcopy(cluster, {id(cluster.world.lock): cluster.world.lock})
    undisturbed.run_until(lambda: is_closed(undisturbed))
    return Beginning(cluster, undisturbed.world.calls)


def begin(story: Callable[[], Cluster]) -> Cluster:
    cluster = beginning(story).cluster
    return deepcopy(cluster, {id(cluster.world.lock): cluster.world.lock})


def is_closed(cluster: Cluster) -> bool:
    return cluster.stage in (Stage.DONE, Stage.FAILED, Stage.CANCELLED)


def finish(cluster: Cluster) -> None:
    """Every command arrives again at the end. The operator asks again after a thaw."""
    world = cluster.world
    cluster.run_until(lambda: is_closed(cluster))
    world.disks.deliver_late(world, world.disks.sent)
    if cluster.stage is not Stage.DONE:
        cluster.run(MINUTE)
        cluster.ask()
        cluster.run_until(lambda: cluster.stage is Stage.DONE)
        world.disks.deliver_late(world, world.disks.sent)
    # If the quorum is back before the last instance is started, its group replaces that one.
    for instance in world.instances.values():
        if instance.state is InstanceState.STOPPED:
            listed_as(world, instance.id, "Terminating:Wait")
    cluster.recover()


def assert_no_needless_loss(cluster: Cluster, story: Callable[[], Cluster]) -> None:
    assert cluster.world.restore
    if story is broken_hosts:
        assert cluster.world.disks.cluster == FIRST_CLUSTER
        assert sorted(cluster.done("stop")) == [FIRST, THIRD]
        return
    before = beginning(story).cluster
    saved = before.world.disks.bucket[before.world.snapshots[-1][1]]
    data = saved.data if story is all_lost else before.data_of(FIRST)
    cluster.assert_restored_from(data, number=cluster.world.restore.number)
    assert len(cluster.done("begin starting")) == 1
    assert story is a_failing_step or cluster.world.restore.number == 1


STORIES = (broken_hosts, two_survivors, a_failing_step, all_lost)


def at_calls(wanted: Callable[[Call], bool]) -> pytest.MarkDecorator:
    cases = [
        pytest.param(story, call.number, id=f"{story.__name__}-{call.number}-{call.method}")
        for story in STORIES
        for call in beginning(story).calls
        if wanted(call)
    ]
    return pytest.mark.parametrize(("story", "number"), cases)


at_every_call = at_calls(lambda _: True)
at_every_write = at_calls(lambda call: call.method not in READS)
at_every_command = at_calls(lambda call: call.service == "commands")


def once_at(number: int, act: Callable[[], None]) -> Callable[[Call], None]:
    return lambda call: act() if call.number == number else None


def raising(what: BaseException) -> Callable[[], None]:
    def act() -> None:
        raise what

    return act


@at_every_write
@pytest.mark.parametrize("when", ["before", "after"])
def test_a_function_that_is_killed_at_any_call_starts_no_second_etcd(
    story: Callable[[], Cluster], number: int, when: str
) -> None:
    cluster = begin(story)
    setattr(cluster.world, when, once_at(number, raising(Crash())))
    finish(cluster)
    assert_no_needless_loss(cluster, story)


@at_every_call
def test_an_answer_that_is_lost_at_any_call_starts_no_second_etcd(
    story: Callable[[], Cluster], number: int
) -> None:
    cluster = begin(story)
    cluster.world.after = once_at(number, raising(RetryableError("the answer is lost")))
    finish(cluster)
    assert_no_needless_loss(cluster, story)


@at_every_call
def test_a_function_that_others_overtake_at_any_call_starts_no_second_etcd(
    story: Callable[[], Cluster], number: int
) -> None:
    """It goes on with what it has read, after other passes have made several moves."""
    cluster = begin(story)

    def overtake() -> None:
        for _ in range(1 + number % 4):
            with suppress(RegrowError):
                one_pass(cluster.world, ReconcileRequest(ALL_CONTROL_PLANES, "twice"), ASK)
            cluster.world.now += timedelta(seconds=2)

    cluster.world.before = once_at(number, overtake)
    finish(cluster)
    assert_no_needless_loss(cluster, story)


@at_every_command
@pytest.mark.parametrize("place", [0, 1])
def test_a_machine_that_reboots_at_any_step_starts_no_second_etcd(
    story: Callable[[], Cluster], number: int, place: int
) -> None:
    cluster = begin(story)
    world = cluster.world
    one = (running(cluster) * 2)[place]
    world.after = once_at(number, lambda: world.disks.reboot(world, one))
    finish(cluster)
    assert_no_needless_loss(cluster, story)


@at_every_command
def test_commands_that_arrive_again_at_any_step_start_no_second_etcd(
    story: Callable[[], Cluster], number: int
) -> None:
    cluster = begin(story)
    world = cluster.world
    world.after = once_at(number, lambda: world.disks.deliver_late(world, world.disks.sent[::-1]))
    finish(cluster)
    assert_no_needless_loss(cluster, story)


def running(cluster: Cluster) -> list[InstanceId]:
    world = cluster.world
    members = sorted(member.id for member in world.groups[CONTROL_PLANES].members)
    return [one for one in members if world.instances[one].state is InstanceState.RUNNING]
