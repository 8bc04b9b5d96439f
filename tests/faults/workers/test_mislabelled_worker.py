"""A worker whose Node has the control-plane label does not block any healing.

Regrow does not tell the operator to terminate it either. Operators set that label so that pods
which require it can be scheduled on the worker.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import CONTROL_PLANE_LABEL, InstanceId
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, TWO, machine
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, leave_group

FIRST, SECOND, THIRD = (machine(number) for number in (0xC1, 0xC2, 0xC3))


def with_label(*workers: InstanceId, control_planes: int = 3) -> World:
    world = a_cluster(3, control_planes=control_planes)
    # Regrow records every machine with its true role.
    run_for(world, timedelta(minutes=5))
    for worker in workers:
        world.nodes[worker] = replace(world.nodes[worker], labels={CONTROL_PLANE_LABEL: ""})
    run_for(world, timedelta(minutes=5))
    return world


def assert_left_alone(world: World, *workers: InstanceId) -> None:
    for worker in workers:
        assert [effect for effect in world.effects if worker in effect[1]] == []
        assert [
            text for _, text in world.alerts if "terminate-instance" in text and worker in text
        ] == []
    assert world.violations == []


@pytest.mark.slow
@pytest.mark.parametrize("dead", [FIRST, SECOND, THIRD])
@pytest.mark.parametrize("labelled", [(ONE,), (ONE, TWO)])
def test_a_dead_control_plane_is_replaced_beside_a_worker_with_its_label(
    labelled: tuple[InstanceId, ...], dead: InstanceId
) -> None:
    world = with_label(*labelled)
    kill(world, dead)
    world.passes.append(ReconcileRequest(dead, "EC2 says terminated"))
    run_for(world, timedelta(minutes=20))
    assert len(world.etcd) == 3
    assert dead not in world.nodes
    assert_left_alone(world, *labelled)


@pytest.mark.slow
def test_a_worker_with_the_control_plane_label_is_reported_once_a_day() -> None:
    world = with_label(ONE)
    run_for(world, timedelta(hours=3))
    ((alert, text),) = world.alerts
    assert alert == f"conflicting-data {ONE}"
    assert CONTROL_PLANE_LABEL in text


def test_a_group_of_control_planes_can_grow_beside_a_worker_with_their_label() -> None:
    world = with_label(ONE, control_planes=1)
    ours = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(ours, desired=2)
    run_for(world, timedelta(minutes=20))
    assert len(world.etcd) == 2
    assert_left_alone(world, ONE)


def test_a_worker_that_loses_the_label_is_healed_like_any_other() -> None:
    world = with_label(ONE)
    world.nodes[ONE] = replace(world.nodes[ONE], labels={})
    kill(world, ONE)
    leave_group(world, ONE)
    run_for(world, timedelta(minutes=10))
    assert ONE not in world.nodes
    assert world.cases == {}
