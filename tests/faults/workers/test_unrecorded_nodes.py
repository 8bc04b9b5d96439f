"""Only Regrow's record ties a Node without a providerID to an instance that has ended."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import Pause
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import JOINS_TAG, InstanceState
from tests.faults.helpers.driving import one_pass, run_for
from tests.model.builders import CLUSTER, ONE, machine
from tests.model.worlds import a_cluster, kill, let_go, listed_as, name_after_address

MINUTE = timedelta(minutes=1)
OF_AN_EARLIER_MACHINE = f"aws:///us-east-1a/{machine(0x99)}"


def unrecorded(provider_id=""):
    world = a_cluster(3, volumes=False)
    world.records.clear()
    group = world.group_of(ONE)
    world.groups[group.name] = replace(group, tags={**group.tags, JOINS_TAG: "by-itself"})
    return world, name_after_address(world, ONE, provider_id=provider_id)


def is_cleaned_up(world, name):
    run_for(world, 12 * MINUTE)
    assert world.instances[ONE].state is InstanceState.TERMINATED
    assert not world.violations
    return name not in world.nodes and name not in world.pods.values()


@pytest.mark.parametrize("provider_id", ["", OF_AN_EARLIER_MACHINE])
def test_a_machine_that_leaves_before_the_first_sweep_loses_its_node(provider_id):
    world, name = unrecorded(provider_id)
    let_go(world, ONE)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    assert world.records[ONE].node_name == name
    assert is_cleaned_up(world, name)


def in_service(world):
    """The event of its launch brings a pass."""


def shutting_down(world):
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)


def stopped(world):
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.STOPPED)


def never_ready(world):
    name = world.node_of(ONE).name
    world.nodes[name] = replace(world.nodes[name], ready=False)
    world.silent[name] = world.now - 10 * MINUTE


def in_standby(world):
    listed_as(world, ONE, "Standby")


def leaving_in_a_pause(world):
    world.pauses[CLUSTER] = Pause(CLUSTER, world.now + MINUTE, "maintenance")
    let_go(world, ONE)


@pytest.mark.parametrize(
    "state", [in_service, shutting_down, stopped, never_ready, in_standby, leaving_in_a_pause]
)
def test_one_pass_is_enough_to_clean_up_after_a_sudden_end(state):
    world, name = unrecorded()
    state(world)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    kill(world, ONE)
    assert is_cleaned_up(world, name)


@pytest.mark.parametrize("state", [never_ready, in_standby])
def test_the_sweep_records_a_machine_that_is_never_healthy(state):
    world, name = unrecorded()
    state(world)
    run_for(world, MINUTE / 2)
    assert world.records[ONE].node_name == name


@pytest.mark.parametrize("lifecycle_state", ["Pending:Wait", "Warmed:Running"])
def test_a_machine_that_has_yet_to_join_gets_no_record_that_would_lift_its_deadline(
    lifecycle_state,
):
    world, _ = unrecorded()
    never_ready(world)
    listed_as(world, ONE, lifecycle_state)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    assert ONE not in world.records
