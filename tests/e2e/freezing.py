"""Freeze a program of a machine for a while."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from lab.linux.cgroups import Cgroup
from tests.e2e.scene import Scene


@contextmanager
def frozen(scene: Scene, machine: str) -> Iterator[None]:
    """Freeze all processes of the machine. Its network interface still answers."""
    group = Cgroup.of(scene.cluster.world.place.group, machine)
    group.freeze()
    try:
        yield
    finally:
        group.thaw()
