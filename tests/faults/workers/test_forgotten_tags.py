"""EC2 removes the tags of a terminated instance. Regrow cleans up after it even if it was never
healthy.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG, STANDALONE, InstanceId
from tests.faults.helpers.control_planes import (
    a_death,
    dies_on_its_way,
    is_learner,
    member_of,
    stop_when,
)
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, join, launched, machine, node, pause
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, add_group, kill, launch

NEW = machine(0x50)


def forget(world: World, dead: InstanceId, *, all_of_it: bool) -> None:
    """Remove the tags of a terminated instance, as EC2 does first, or the whole instance."""
    if all_of_it:
        del world.instances[dead]
    else:
        world.instances[dead] = replace(world.instances[dead], tags={})


@pytest.mark.slow
@pytest.mark.parametrize(("paused", "all_of_it"), [(CLUSTER, True), (CONTROL_PLANES, False)])
def test_the_learner_of_a_control_plane_that_died_during_a_pause_is_removed_after_it(
    paused: str, *, all_of_it: bool
) -> None:
    world = a_death()
    learner = stop_when(world, is_learner)
    member = member_of(world, learner)
    world.pauses[paused] = replace(pause(paused), until=world.now + timedelta(minutes=15))
    dies_on_its_way(world, learner)
    run_for(world, timedelta(minutes=11))
    forget(world, learner, all_of_it=all_of_it)
    run_for(world, timedelta(minutes=3))
    assert member in world.etcd
    run_for(world, timedelta(minutes=6))
    members = world.groups[CONTROL_PLANES].members
    assert [there.in_service for there in members] == [True] * 3
    assert {there.name for there in world.etcd.values()} == {there.id for there in members}
    assert (world.cases, world.violations) == ({}, [])


@pytest.mark.slow
@pytest.mark.parametrize("all_of_it", [False, True])
def test_the_case_of_a_worker_that_was_never_ready_ends_with_its_group(*, all_of_it: bool) -> None:
    world = a_cluster(2, volumes=False)
    add_group(world, "spare", 1)
    launch(world, NEW, group_name="spare")
    world.sold_out = True
    world.joins[NEW] = join(NEW, launched_at=world.now, group="spare")
    world.nodes[NEW] = node(NEW, ready=False)
    dies_on_its_way(world, NEW)
    run_for(world, timedelta(minutes=15))
    assert NEW not in world.nodes
    assert set(world.cases) == {NEW}, "it waits for a replacement"
    forget(world, NEW, all_of_it=all_of_it)
    run_for(world, timedelta(minutes=2))
    del world.groups["spare"]
    run_for(world, timedelta(minutes=5))
    assert (world.cases, world.violations) == ({}, [])


@pytest.mark.parametrize("all_of_it", [False, True])
def test_a_worker_of_no_group_that_was_never_ready_is_cleaned_up_and_reported(
    *, all_of_it: bool
) -> None:
    world = a_cluster(2, volumes=False)
    tags = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}
    world.instances[NEW] = launched(NEW, tags=tags)
    world.joins[NEW] = join(NEW, group=STANDALONE)
    world.nodes[NEW] = node(NEW, ready=False)
    kill(world, NEW)
    world.now += timedelta(minutes=15)
    forget(world, NEW, all_of_it=all_of_it)
    run_for(world, timedelta(minutes=5))
    assert NEW not in world.nodes
    assert (world.cases, world.violations) == ({}, [])
    assert [alert for alert, _ in world.alerts] == [f"not-replaced {NEW}"]
