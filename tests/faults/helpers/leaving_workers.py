"""A scale-in, and what must hold after it."""

from __future__ import annotations

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from tests.model.builders import ONE, TARGET_GROUP
from tests.model.world import World
from tests.model.worlds import a_cluster, let_go

FIRST_LOOK = ReconcileRequest(ONE, "its group terminates it")
OF_ONE_LEAVING = [
    ("cordon", f"uid-of-{ONE}"),
    ("deregister", ONE),
    ("evict pod", "uid-of-web-1-0"),
    ("evict pod", "uid-of-web-1-1"),
    ("complete hook", ONE),
    ("fence", f"uid-of-{ONE}"),
    ("delete node", f"uid-of-{ONE}"),
]


def a_scale_in() -> World:
    world = a_cluster(3)
    let_go(world, ONE)
    world.passes.append(FIRST_LOOK)
    return world


def assert_left(world: World) -> None:
    """Assert that ONE was drained and released once, and that the other machines are unchanged.

    The Node of ONE must be deleted after the instance has terminated.
    """
    assert world.violations == []
    assert (world.cases, world.places) == ({}, {})
    assert sorted(world.effects) == sorted(OF_ONE_LEAVING)
    effects = [effect for effect in world.effects if effect[0] != "deregister"]
    assert effects.index(("complete hook", ONE)) > effects.index(("evict pod", "uid-of-web-1-1"))
    assert world.instances[ONE].state is InstanceState.TERMINATED
    assert ONE not in world.nodes
    assert (ONE, TARGET_GROUP) not in world.targets
    assert len([uid for uid in (pod.uid for pod in world.pods) if uid.endswith("-again")]) == 2
