"""Regrow reads Nodes as AWS's cloud controller does, and frees their volumes although it runs."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState, instance_of_provider_id
from functions.errors import ConfigurationError
from regrow.existing.stopping import restore_all_nodes
from tests.faults.helpers.driving import Drive, one_pass, run_for
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, TWO, pause
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, kill, let_go, name_after_address

MINUTE = timedelta(minutes=1)


def with_a_volume():
    world = a_cluster(3)
    world.nodes[ONE] = replace(world.nodes[ONE], has_volumes_attached=True)
    world.silent[ONE] = NOW
    return world


def cloud_controller(world):
    """Delete the Node of a terminated instance before Regrow's next call."""
    if ONE in world.nodes and world.instances[ONE].state is InstanceState.TERMINATED:
        world.delete_node(ONE)


def shut_down(world):
    world.before = lambda _: cloud_controller(world)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    one_pass(world, ReconcileRequest(ONE, "EC2: shutting-down"))
    kill(world, ONE)


def assert_tainted_before_it_went(world):
    run_for(world, 6 * MINUTE)
    assert ("fence", f"uid-of-{ONE}") in world.effects
    assert ONE not in world.nodes
    assert world.violations == []


def test_the_node_of_an_instance_that_shuts_down_is_kept_until_its_volumes_are_free():
    world = with_a_volume()
    shut_down(world)
    assert_tainted_before_it_went(world)


def test_the_node_of_a_dead_host_is_kept_before_its_hook_is_completed():
    world = with_a_volume()
    world.impaired[ONE] = NOW
    world.before = lambda _: cloud_controller(world)
    assert_tainted_before_it_went(world)


def test_a_node_without_volumes_gets_no_finalizer():
    world = a_cluster(3, volumes=False)
    shut_down(world)
    run_for(world, MINUTE)
    assert ONE not in world.nodes
    assert "add finalizer" not in dict(world.effects)


def test_a_finalizer_that_is_refused_does_not_hold_the_clean_up():
    def refuse(call):
        if call.method == "add_finalizer":
            raise ConfigurationError("an admission webhook denies it")

    world = with_a_volume()
    world.impaired[ONE] = NOW
    world.before = refuse
    assert_tainted_before_it_went(world)


def test_a_pause_keeps_a_deleted_node_for_three_minutes_at_most():
    world = with_a_volume()
    shut_down(world)
    world.pauses[CLUSTER] = pause(CLUSTER)
    drive = Drive(world, SETTINGS)
    drive.run(2 * MINUTE)
    assert ONE in world.nodes
    drive.run(2 * MINUTE)
    assert ONE not in world.nodes


def test_observe_and_uninstall_remove_the_finalizer():
    world = with_a_volume()
    shut_down(world)
    restore_all_nodes(outside_of(world).kubernetes)
    assert ONE not in world.nodes


@pytest.mark.parametrize(
    "form",
    [
        "aws:///us-east-1a/{}",
        "aws:////{}",
        "aws:///{}",
        "aws://us-east-1a/{}",
        "{}",
        "aws:///a/b/{}/",
    ],
)
def test_a_scale_in_is_drained_with_each_form_of_provider_id(form):
    world = a_cluster(3)
    name_after_address(world, ONE, provider_id=form.format(ONE))
    let_go(world, ONE)
    run_for(world, MINUTE)
    assert [what for what, _ in world.effects].count("evict pod") == 2


@pytest.mark.parametrize(
    "text", [f"aws:///a/{TWO}?/{ONE}", f"aws:///a/{ONE}/b", f"x{ONE}", "aws://"]
)
def test_a_provider_id_whose_path_does_not_end_in_an_id_names_no_instance(text):
    assert instance_of_provider_id(text) is None


def test_a_node_with_an_unreadable_provider_id_is_not_taken_for_missing():
    world = a_cluster(3)
    name_after_address(world, ONE, provider_id="other://cloud/7")
    let_go(world, ONE)
    run_for(world, 2 * MINUTE)
    assert world.effects == []
    assert world.heartbeats
    assert (
        "cannot read the providerID other://cloud/7"
        in dict(world.alerts)[f"conflicting-data {ONE}"]
    )
