"""The launch of a worker, and what must hold after its join."""

from __future__ import annotations

from dataclasses import replace

from tests.model.builders import TARGET_GROUP, WORKERS, machine
from tests.model.world import World
from tests.model.worlds import a_cluster, launch

NEW = machine(0x42)
ENTRY = ["mint", "approve", "approve", "complete hook", "revoke"]


def a_launch() -> World:
    world = a_cluster()
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    launch(world, NEW)
    return world


def assert_joined(world: World) -> None:
    """Assert that NEW was admitted once and is in service, with no join credentials left."""
    assert world.violations == []
    assert sorted(what for what, whom in world.effects if whom == NEW) == sorted(ENTRY)
    assert not any(record.is_open for record in world.joins.values())
    member = world.groups[WORKERS].member(NEW)
    assert member
    assert member.in_service
    assert (NEW, TARGET_GROUP) in world.targets
    assert world.nodes[NEW].ready
    assert world.abandoned == set()
