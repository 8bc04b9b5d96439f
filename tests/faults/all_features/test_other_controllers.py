"""Regrow treats a step as successful if another controller does it first or at the same time.

This causes no error, no harm and no additional passes.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState, Taint
from tests.faults.helpers.driving import run_for, run_to_end
from tests.model.builders import ONE, TARGET_GROUP
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, interrupt, kill, leave_group, let_go

# A case may take this many passes, from its first pass to the last pass for the replacement.
MOST_PASSES = 30
UID = f"uid-of-{ONE}"


def passes(world: World) -> int:
    return sum(what == "pass" for what, _ in world.told)


def a_leaving_worker() -> World:
    world = a_cluster(3, volumes=False)
    let_go(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "its group terminates it"))
    return world


def a_dead_worker() -> World:
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "EC2 says terminated"))
    return world


def a_spot_machine() -> World:
    world = a_cluster(3, volumes=False)
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    return world


def delete_node(world: World) -> None:
    """Delete the Node as a cloud controller does. Its pods are garbage-collected with it."""
    world.nodes.pop(ONE, None)
    world.pods = {pod: where for pod, where in world.pods.items() if where != ONE}


def change(world: World, **changes: object) -> None:
    if there := world.nodes.get(ONE):
        version = str(int(there.resource_version) + 1)
        world.nodes[ONE] = replace(there, resource_version=version, **changes)  # type: ignore[arg-type]


def taint_and_drain(world: World) -> None:
    """Taint the Node and evict its pods, as an autoscaler does."""
    if there := world.nodes.get(ONE):
        change(
            world,
            unschedulable=True,
            taints=(*there.taints, Taint("ToBeDeletedByClusterAutoscaler", "NoSchedule")),
        )
    world.pods = {pod: where for pod, where in world.pods.items() if where != ONE}


def uncordon(world: World) -> None:
    change(world, unschedulable=False)


def deregister(world: World) -> None:
    world.targets.discard((ONE, TARGET_GROUP))


def complete_hook(world: World) -> None:
    """Complete the lifecycle hook of ONE as another handler does, even if pods still run there."""
    there = world.instances[ONE]
    if any(
        member.id == ONE and member.waits_in_any_hook
        for group in world.groups.values()
        for member in group.members
    ):
        leave_group(world, ONE)
        world.instances[ONE] = replace(there, state=InstanceState.TERMINATED, address=None)


DOINGS: tuple[Callable[[World], None], ...] = (
    delete_node,
    taint_and_drain,
    uncordon,
    deregister,
    complete_hook,
)
CASES: tuple[Callable[[], World], ...] = (a_leaving_worker, a_dead_worker, a_spot_machine)


def finish(world: World) -> None:
    run_to_end(world)
    run_for(world, timedelta(minutes=4))
    run_to_end(world)


def calls_until_it_is_gone(make: Callable[[], World]) -> range:
    world = make()
    gone: list[int] = []
    world.after = lambda call: (
        gone.append(call.number) if call.method == "free_cleanup_slot" else None
    )
    finish(world)
    return range(1, gone[0] + 1)


POINTS = [(make, number) for make in CASES for number in calls_until_it_is_gone(make)[::4]]


@pytest.mark.parametrize("do", DOINGS)
@pytest.mark.parametrize(("make", "number"), POINTS)
def test_other_tools_that_act_at_the_same_time_do_not_change_the_outcome(
    make: Callable[[], World], number: int, do: Callable[[World], None]
) -> None:
    world = make()

    def interfere(call: Call) -> None:
        if call.number == number:
            do(world)

    world.before = interfere
    finish(world)
    assert (world.violations, world.alerts) == ([], [])
    assert (world.cases, world.places) == ({}, {})
    assert ONE not in world.nodes
    assert ONE not in world.pods.values()
    failed = [
        fields for what, fields in world.told if what == "pass" and "failed" in str(fields["then"])
    ]
    assert len(failed) <= 1, "a conflict with who was just there at most"
    assert passes(world) <= MOST_PASSES


@pytest.mark.parametrize("make", CASES)
def test_a_case_takes_few_passes(make: Callable[[], World]) -> None:
    world = make()
    finish(world)
    assert passes(world) <= MOST_PASSES


@pytest.mark.parametrize("do", [taint_and_drain, delete_node])
def test_a_machine_that_is_already_drained_is_released_without_further_evictions(
    do: Callable[[World], None],
) -> None:
    world = a_leaving_worker()
    do(world)
    deregister(world)
    finish(world)
    assert [
        what for what, _ in world.effects if what in ("evict pod", "delete pod", "deregister")
    ] == []
    assert ("complete hook", ONE) in world.effects
    assert (world.violations, world.alerts, ONE in world.nodes) == ([], [], False)


def test_a_node_that_an_operator_keeps_uncordoning_is_cordoned_each_time_and_drained() -> None:
    world = a_leaving_worker()
    world.budgeted.add("web-1-0")
    for _ in range(10):
        uncordon(world)
        run_for(world, timedelta(minutes=1))
    cordons = [effect for effect in world.effects if effect == ("cordon", UID)]
    assert len(cordons) == 10
    world.budgeted.clear()
    finish(world)
    assert (world.violations, world.alerts, ONE in world.nodes) == ([], [], False)
