"""A Node whose name a new machine takes over."""

from __future__ import annotations

from collections.abc import Callable

from tests.model import worlds
from tests.model.world import World


def keeping(volumes: dict[str, str]) -> Callable[[World], None]:
    """Return a `settle` function under which these volumes never detach."""

    def settle(world: World) -> None:
        worlds.settle(world)
        world.attachments.update(volumes)

    return settle
