"""Regrow leaves a worker alone that the operator takes out of service.

The worker later returns without any marks of Regrow.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import boto3
import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    EXCLUDED_LABEL,
    REGROW_ANNOTATIONS,
    ROLE_TAG,
    InstanceState,
)
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, WORKERS
from tests.model.world import World
from tests.model.worlds import a_cluster, kill, leave_group, let_go, listed_as, recommend

FEW = timedelta(minutes=3)


def a_look(world: World) -> None:
    world.passes.append(ReconcileRequest(ONE, "Auto Scaling says something"))


def starts(world: World) -> None:
    """Start the instance again, which EC2 counts as a launch. Its Node becomes Ready later."""
    there = world.instances[ONE]
    world.instances[ONE] = replace(
        there, state=InstanceState.RUNNING, address="10.77.1.1", launched_at=world.now
    )


def ready(world: World, *, is_so: bool = True) -> None:
    there = world.nodes[ONE]
    world.nodes[ONE] = replace(
        there, ready=is_so, resource_version=str(int(there.resource_version) + 1)
    )


def assert_clean(world: World) -> None:
    there = world.nodes[ONE]
    assert (there.uid, there.unschedulable, there.taints) == (f"uid-of-{ONE}", False, ())
    assert REGROW_ANNOTATIONS.isdisjoint(there.annotations)
    assert EXCLUDED_LABEL not in there.labels
    assert (world.cases, world.places, world.violations, world.alerts) == ({}, {}, [], [])


@pytest.mark.parametrize(
    "state", ["EnteringStandby", "Standby", "Detaching", "Detached", "Warmed:Running"]
)
def test_a_machine_in_standby_detached_or_in_a_warm_pool_is_left_alone(state: str) -> None:
    world = a_cluster(3)
    listed_as(world, ONE, state)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    a_look(world)
    run_for(world, FEW)
    assert (world.effects, world.cases, world.alerts, world.later) == ([], {}, [], [])


@pytest.mark.parametrize("state", ["Pending", "Pending:Wait"])
def test_a_machine_that_was_rebooted_in_standby_is_waited_for_when_it_comes_back(
    state: str,
) -> None:
    world = a_cluster(3)
    # Regrow records the machine while it is healthy.
    run_for(world, timedelta(minutes=1))
    listed_as(world, ONE, "Standby")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    ready(world, is_so=False)
    run_for(world, FEW)
    listed_as(world, ONE, state)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    a_look(world)
    run_for(world, timedelta(minutes=1))
    assert (world.effects, world.alerts) == ([], [])
    ready(world)
    run_for(world, timedelta(minutes=1))
    listed_as(world, ONE, "InService")
    run_for(world, FEW)
    assert_clean(world)
    assert ONE in {member.id for member in world.groups[WORKERS].members}


def test_a_machine_that_is_stopped_in_standby_comes_back_clean() -> None:
    world = a_cluster(3)
    # Regrow records the machine in service, and so knows that the standby is not its own.
    run_for(world, timedelta(minutes=1))
    listed_as(world, ONE, "Standby")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    kill(world, ONE, state=InstanceState.STOPPED)
    listed_as(world, ONE, "Standby")
    a_look(world)
    run_for(world, FEW)
    assert ("delete pod", "uid-of-web-1-0") in world.effects
    assert ("delete node", f"uid-of-{ONE}") not in world.effects
    starts(world)
    ready(world)
    run_for(world, FEW)
    listed_as(world, ONE, "Pending:Wait")
    a_look(world)
    run_for(world, FEW)
    assert_clean(world)


def test_a_machine_that_returns_to_its_warm_pool_is_drained_and_joins_again_clean() -> None:
    world = a_cluster(3, volumes=False)
    world.reused.add(ONE)
    let_go(world, ONE)
    a_look(world)
    run_for(world, FEW)
    harm = [effect for effect in world.effects if effect[0] == "evict pod"]
    assert sorted(harm) == [("evict pod", "uid-of-web-1-0"), ("evict pod", "uid-of-web-1-1")]
    assert world.groups[WORKERS].member(ONE) is not None
    assert (
        getattr(world.groups[WORKERS].member(ONE), "lifecycle_state", "")
        == "Warmed:Pending:Proceed"
    )
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.STOPPING)
    a_look(world)
    run_for(world, timedelta(minutes=1))
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.STOPPED, address=None)
    ready(world, is_so=False)
    listed_as(world, ONE, "Warmed:Stopped")
    before = list(world.effects)
    a_look(world)
    run_for(world, FEW)
    assert (world.effects, world.cases) == (before, {})

    starts(world)
    listed_as(world, ONE, "Pending:Wait")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    a_look(world)
    run_for(world, timedelta(minutes=1))
    assert world.effects == before
    ready(world)
    run_for(world, FEW)
    assert getattr(world.groups[WORKERS].member(ONE), "lifecycle_state", "") == "InService"
    assert_clean(world)
    assert [
        effect
        for effect in world.effects
        if effect[0] in ("fence", "delete node", "abandon launch")
    ] == []


def test_a_fresh_machine_that_goes_to_the_warm_pool_is_released_from_its_launch_hook() -> None:
    world = a_cluster(3)
    del world.nodes[ONE]
    listed_as(world, ONE, "Warmed:Pending:Wait")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    a_look(world)
    run_for(world, FEW)
    assert world.effects == [("complete hook", ONE)]


LIFECYCLE_STATES = (
    boto3.client("autoscaling", region_name="us-east-1")
    .meta.service_model.shape_for("LifecycleState")
    .enum
)
NOT_HANDLED = ("Quarantined", "ReplacingRootVolume", "RootVolumeReplaced")


@pytest.mark.parametrize("state", [*LIFECYCLE_STATES, "Dreaming:Wait"])
def test_only_states_that_regrow_does_not_handle_are_reported_once_a_day(state: str) -> None:
    world = a_cluster(3)
    listed_as(world, ONE, state)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    run_for(world, FEW)
    handled = state.partition(":")[0] not in (*NOT_HANDLED, "Dreaming")
    subject = f"Machines of {WORKERS} are in a lifecycle state that Regrow does not act on"
    assert [subject for subject, _ in world.alerts_in_words].count(subject) == (0 if handled else 1)
    assert handled or world.effects == []


def test_a_detached_machine_is_not_treated_as_a_failed_launch() -> None:
    world = a_cluster(3)
    leave_group(world, ONE)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    tags = {
        key: text
        for key, text in world.instances[ONE].tags.items()
        if key in (CLUSTER_TAG, ROLE_TAG)
    }
    world.instances[ONE] = replace(world.instances[ONE], tags=tags)
    a_look(world)
    run_for(world, FEW)
    kill(world, ONE)
    a_look(world)
    run_for(world, FEW)
    assert [effect for effect in world.effects if effect[0] == "abandon launch"] == []
    assert world.violations == []


def test_advice_about_a_machine_in_standby_changes_nothing() -> None:
    world = a_cluster(3)
    listed_as(world, ONE, "Standby")
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=2)
    world.passes.append(ReconcileRequest(ONE, "advice", notice=recommend(world, ONE)))
    run_for(world, FEW)
    assert (world.effects, world.later) == ([], [])
