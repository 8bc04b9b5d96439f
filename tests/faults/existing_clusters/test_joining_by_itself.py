"""In a group with the tag `regrow:joins=by-itself`, machines join through the user's own script."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import JOINS_TAG, InstanceId, Node
from functions.sweep.sweep import run_sweep
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, SETTINGS, WORKERS
from tests.model.fakes import outside_of
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, leave_group

BY_ITSELF = {JOINS_TAG: "by-itself"}


def a_group(tags: dict[str, str] = BY_ITSELF) -> World:
    world = a_cluster(2, volumes=False)
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags)
    return world


def grow(world: World) -> None:
    ours = world.groups[WORKERS]
    world.groups[WORKERS] = replace(ours, desired=ours.desired + 1)


def newest(world: World) -> InstanceId:
    return max(world.instances.values(), key=lambda instance: instance.launched_at).id


def node_of(world: World, one: InstanceId) -> Node:
    node = world.node_of(one)
    assert node
    return node


def test_a_new_machine_without_a_provider_id_enters_service_when_its_node_is_ready() -> None:
    world = a_group()
    grow(world)
    run_for(world, timedelta(minutes=20))
    new = newest(world)
    assert node_of(world, new).provider_id == ""
    assert world.groups[WORKERS].in_service == 3
    assert [what for what, _ in world.effects] == ["complete hook"]
    assert (world.joins, world.alerts, world.violations) == ({}, [], [])


def test_a_dead_machine_is_replaced_by_one_that_joins_by_itself() -> None:
    world = a_group()
    kill(world, ONE)
    leave_group(world, ONE)
    run_for(world, timedelta(minutes=20))
    assert ONE not in world.nodes
    assert world.groups[WORKERS].in_service == 2
    assert (world.cases, world.joins, world.violations) == ({}, {}, [])


def test_a_machine_that_never_joins_by_itself_is_given_up_while_its_hook_holds_it() -> None:
    world = a_group()
    grow(world)
    run_for(world, timedelta(seconds=0))
    world.stuck |= {InstanceId(f"i-{number:017x}") for number in range(0x100, 0x110)}
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=1))
    (text,) = (text for alert, text in world.alerts if alert.startswith("launch-failed"))
    assert "it joins by itself, and has no Node" in text
    assert "mint" not in [what for what, _ in world.effects]


def test_slow_machines_in_a_hook_of_the_user_do_not_stop_the_launches_of_their_group():
    world = a_group()
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=5)
    slow = {InstanceId(f"i-{number:017x}") for number in range(0x100, 0x110)}
    world.stuck |= slow
    world.held_by_others |= slow
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=5))
    assert "suspend launch" not in [what for what, _ in world.effects]
    texts = [text for alert, text in world.alerts if alert.startswith("launch-failed")]
    assert len(texts) == 3
    assert all("so it keeps running, and drill-worker does not replace it" in it for it in texts)


@pytest.mark.parametrize(("own_tags", "asked"), [({}, True), (BY_ITSELF, False)])
def test_the_approver_is_asked_only_if_some_group_joins_by_regrow_s_rules(
    own_tags: dict[str, str], *, asked: bool
) -> None:
    world = a_group()
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], tags=own_tags)
    run_sweep(outside_of(world), SETTINGS, now=world.now)
    assert ("approve" in [call.method for call in world.calls]) is asked


@pytest.mark.parametrize("tags", [{}, {JOINS_TAG: "by itself"}])
def test_in_every_other_group_regrow_lets_machines_in(tags: dict[str, str]) -> None:
    world = a_group(tags)
    grow(world)
    run_for(world, timedelta(minutes=20))
    assert newest(world) in world.joins
    assert world.groups[WORKERS].in_service == 3
