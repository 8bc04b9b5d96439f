"""Stories of a worker that dies or is stopped."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from tests.faults.helpers.driving import run_for
from tests.model.builders import ONE, TARGET_GROUP, TWO, WORKERS, machine
from tests.model.world import World
from tests.model.worlds import a_cluster, kill

FIRST_LOOK = ReconcileRequest(ONE, "EC2 says terminated")
REPLACEMENT = machine(0x103)
HARM_OF_ONE_DEATH = sorted(
    [
        ("fence", f"uid-of-{ONE}"),
        ("delete pod", "uid-of-web-1-0"),
        ("delete pod", "uid-of-web-1-1"),
        ("deregister", ONE),
        ("delete node", f"uid-of-{ONE}"),
        ("complete hook", ONE),
    ]
)


def a_death(workers: int = 2) -> World:
    world = a_cluster(workers)
    kill(world, ONE)
    world.passes.append(FIRST_LOOK)
    return world


def assert_healed(world: World) -> None:
    """Assert the final state that every scenario must reach.

    The cluster has recovered. Each destructive action was taken once, and only on the dead machine.
    The replacement was admitted once, and no join credentials are left.
    """
    assert world.violations == []
    assert (world.cases, world.places) == ({}, {})
    assert (
        sorted(effect for effect in world.effects if effect[1] != REPLACEMENT) == HARM_OF_ONE_DEATH
    )
    entered = [what for what, whom in world.effects if whom == REPLACEMENT]
    assert sorted(entered) == sorted(["mint", "approve", "approve", "complete hook", "revoke"])
    assert not any(record.is_open for record in world.joins.values())
    assert {member.id for member in world.groups[WORKERS].members} == {TWO, REPLACEMENT}
    assert ONE not in world.nodes
    assert all(node.ready and not node.unschedulable for node in world.nodes.values())
    assert {one for one, of in world.targets if of == TARGET_GROUP} == {TWO, REPLACEMENT}
    uids = {pod.uid for pod in world.pods}
    assert uids == {
        "uid-of-web-1-0-again",
        "uid-of-web-1-1-again",
        "uid-of-web-2-0",
        "uid-of-web-2-1",
    }
    assert ONE not in world.pods.values()


def a_stop() -> World:
    """Return a cluster with a stopped worker whose group ignores its health and keeps it."""
    world = a_cluster()
    kill(world, ONE, state=InstanceState.STOPPED)
    world.groups[WORKERS] = a_cluster().groups[WORKERS]
    return world


def starts_again(world: World) -> None:
    run_for(world, timedelta(minutes=2))
    assert world.nodes[ONE].out_of_service
    world.instances[ONE] = replace(
        world.instances[ONE], state=InstanceState.RUNNING, address="10.77.1.1"
    )
    world.nodes[ONE] = replace(world.nodes[ONE], ready=True, resource_version="50")
    run_for(world, timedelta(minutes=2))
    restored = world.nodes[ONE]
    assert (restored.uid, restored.taints, restored.unschedulable) == (f"uid-of-{ONE}", (), False)
    assert (world.cases, world.places, world.violations) == ({}, {}, [])
