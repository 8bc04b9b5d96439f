"""Remove the control groups and directories of dead worlds. Running worlds stay."""

from __future__ import annotations

import os
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from lab.linux import inotify
from lab.linux.cgroups import Cgroup, groups_of_worlds, remove_top_if_empty
from lab.paths import WORLD_NAME, WorldPaths, group_suffix, take_lock


def remove_dead_worlds(state: Path) -> list[str]:
    """Remove everything that dead worlds have left, and return the names of these worlds.

    A world can still run although its directory was deleted. So control groups without a directory
    are removed only if they have no processes.
    """
    worlds = list(WorldPaths.every(state))
    removed = [world.name for world in worlds if remove_dead_world(world)]
    # Read the groups first. A new world makes its directory before its groups.
    with_groups = _worlds_with_groups(state)
    with_directory = {world.name for world in WorldPaths.every(state)}
    for name in sorted(with_groups - with_directory):
        group = Cgroup.of(WorldPaths(state, name).group)
        if not group.pids():
            group.remove()
            removed.append(name)
    remove_top_if_empty()
    inotify.restore_limit_if_unused()
    return removed


def remove_dead_world(world: WorldPaths) -> bool:
    """Remove the directory and the control groups of a world. Return False if the world runs."""
    if not world.directory.is_dir():
        return True
    lock = take_lock(world.lock)
    if lock is None:
        return False
    try:
        remove_old_files(world)
        world.lock.unlink()
        # Another process may just have made a new lock in the directory. Then rmdir fails, and that
        # process uses or removes the directory.
        with suppress(OSError):
            world.directory.rmdir()
    finally:
        os.close(lock)
    return True


def keep_logs(world: WorldPaths, checkout: Path) -> None:
    """Copy the logs of a world and its machines, because the next `up` removes all dead worlds."""
    kept = checkout / "build" / "logs" / world.name
    shutil.rmtree(kept, ignore_errors=True)
    for directory in (world.log, *(machine.log for _, machine in world.machines())):
        if directory.is_dir():
            shutil.copytree(directory, kept / directory.relative_to(world.directory), symlinks=True)
    print(f"\nthe logs of world {world.name} are in {kept}", file=sys.__stderr__)


def remove_old_files(world: WorldPaths) -> None:
    """Remove the control groups and all files of a world that has ended, except its lock.

    The caller must hold the lock, which keeps other processes out.
    """
    empty_cgroups(world)
    for entry in world.directory.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        elif entry != world.lock:
            entry.unlink()


def _worlds_with_groups(state: Path) -> frozenset[str]:
    """Return the names of the worlds of this state directory that have control groups."""
    suffix = group_suffix(state)
    groups = [group for group in groups_of_worlds() if group.endswith(suffix)]
    names = [group.removesuffix(suffix) for group in groups]
    return frozenset(filter(WORLD_NAME.fullmatch, names))


def empty_cgroups(world: WorldPaths) -> None:
    """Kill all processes in the world's control groups, even frozen ones, and remove the groups."""
    group = Cgroup.of(world.group)
    group.kill()
    group.remove()


def remove_state(state: Path) -> None:
    """Remove the image stores if no world is left, and then the empty directories."""
    if any(WorldPaths.every(state)):
        return
    stores = state / "image-stores"
    if stores.is_dir():
        shutil.rmtree(stores)
    for directory in (state / "worlds", state):
        if directory.is_dir() and not any(directory.iterdir()):
            directory.rmdir()
