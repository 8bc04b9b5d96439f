"""A leaving machine is cordoned straight from its event, and its pass follows in any case."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.policy.policy import Mode
from functions.errors import ConfigurationError, RetryableError
from functions.events.intake import enqueue_passes
from functions.reconcile.early_cordon import cordon_early
from functions.reconcile.instance_pass import run_pass
from functions.settings import Settings
from tests.model import samples
from tests.model.builders import CLUSTER, ONE, SETTINGS, pause
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import CONTROL_PLANE, a_cluster, interrupt, let_go, recommend

SCALE_IN = ReconcileRequest(ONE, "its group terminates it")


def early(
    world: World, request: ReconcileRequest = SCALE_IN, settings: Settings = SETTINGS
) -> None:
    cordon_early(request, outside_of(world), settings, lambda: world.now)


def one_pass(world: World, request: ReconcileRequest = SCALE_IN) -> None:
    run_pass(request, outside_of(world), SETTINGS, lambda: world.now)


def scaled_in() -> World:
    world = a_cluster(4)
    let_go(world, ONE)
    return world


def test_a_scale_in_is_cordoned_and_recorded_and_nothing_else_happens() -> None:
    world = scaled_in()
    early(world)
    assert world.effects == [("cordon", world.nodes[ONE].uid)]
    assert (world.passes, world.later, world.heartbeats) == ([], [], [])
    assert [machine for machine, _ in world.history] == [ONE]
    assert len(world.events) == 1


def test_an_interruption_is_cordoned_with_its_notice() -> None:
    world = a_cluster(4)
    notice = interrupt(world, ONE)
    early(world, ReconcileRequest(ONE, "Spot", notice=notice))
    assert world.nodes[ONE].unschedulable
    assert world.nodes[ONE].notice == notice


def test_the_pass_that_follows_does_what_two_passes_would_have_done() -> None:
    world, usual = scaled_in(), scaled_in()
    early(world)
    one_pass(usual)
    for each in (world, usual):
        one_pass(each)
    assert world.effects[:2] == usual.effects[:2]
    assert world.targets == usual.targets
    assert (world.heartbeats, world.violations) == (usual.heartbeats, [])
    assert world.later or world.passes


def test_an_event_alone_cordons_nothing_if_aws_does_not_confirm_it() -> None:
    world = a_cluster(4)
    early(world)
    assert world.effects == []


def test_nothing_happens_in_a_pause() -> None:
    world = scaled_in()
    world.pauses[CLUSTER] = pause()
    early(world)
    assert (world.effects, world.history, world.alerts) == ([], [], [])


def test_nothing_happens_in_an_observed_group() -> None:
    world = scaled_in()
    early(world, settings=replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE)))
    assert (world.effects, world.history) == ([], [])


def test_a_control_plane_waits_for_the_pass_over_all_of_them() -> None:
    world = a_cluster(control_planes=3)
    let_go(world, CONTROL_PLANE)
    early(world, ReconcileRequest(CONTROL_PLANE, "its group terminates it"))
    assert world.effects == []


def test_a_node_that_a_pass_has_marked_is_left_to_the_queue() -> None:
    world = a_cluster(4)
    one_pass(world, ReconcileRequest(ONE, "advice", notice=recommend(world, ONE)))
    marked = world.nodes[ONE]
    let_go(world, ONE)
    early(world)
    assert world.nodes[ONE] == marked


def test_nothing_is_written_if_a_pass_has_changed_the_node_since_it_was_read() -> None:
    world = scaled_in()

    def pass_comes_first(call: Call) -> None:
        if call.method == "cordon":
            world.before = lambda _: None
            one_pass(world)

    world.before = pass_comes_first
    early(world)
    assert world.effects.count(("cordon", world.nodes[ONE].uid)) == 1
    assert len(world.history) == 1
    assert "early_cordon_failed" in dict(world.told)


def take_in(world: World, cordon: Callable[[ReconcileRequest], None], *events: object) -> None:
    ports = outside_of(world)
    enqueue_passes([json.dumps(event) for event in events], ports.queues, ports.log, cordon)


def about_another(name: str) -> object:
    event = json.dumps(samples.sample(name) | {"id": "another"})
    return json.loads(event.replace(samples.ONE, samples.TWO))


@pytest.mark.parametrize(
    ("name", "cordons"),
    [
        ("autoscaling-terminate-action", 1),
        ("spot-interruption-terminate", 1),
        ("autoscaling-launch-action", 0),
        ("spot-rebalance", 0),
        ("health-scheduled", 0),
        ("ec2-terminated", 0),
    ],
)
def test_only_a_termination_or_an_interruption_is_cordoned_early(name: str, cordons: int) -> None:
    world = World()
    cordoned: list[ReconcileRequest] = []
    take_in(world, cordoned.append, samples.sample(name))
    assert world.passes
    assert cordoned == world.passes[:cordons]


def test_the_pass_is_requested_only_after_the_cordon() -> None:
    world = World()
    queued_before: list[int] = []
    event = samples.sample("autoscaling-terminate-action")
    take_in(world, lambda _: queued_before.append(len(world.passes)), event)
    assert (queued_before, len(world.passes)) == ([0], 1)


@pytest.mark.parametrize("other", ["spot-interruption-terminate", "ec2-terminated"])
def test_several_machines_only_go_through_the_queue(other: str) -> None:
    world = World()
    cordoned: list[ReconcileRequest] = []
    event = samples.sample("spot-interruption-terminate")
    take_in(world, cordoned.append, event, about_another(other))
    assert (cordoned, len(world.passes)) == ([], 2)


@pytest.mark.parametrize("error", [RetryableError("timeout"), ConfigurationError("AccessDenied")])
def test_the_pass_is_requested_if_the_call_fails(error: Exception) -> None:
    def fail(_: ReconcileRequest) -> None:
        raise error

    world = World()
    take_in(world, fail, samples.sample("autoscaling-terminate-action"))
    assert len(world.passes) == 1
    assert dict(world.told)["early_cordon_failed"]["reason"] == str(error)
