"""A clean-up removes empty directories. That must not fail a world that starts meanwhile."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from lab.linux.cgroups import TOP, Cgroup, Hierarchy
from lab.paths import take_lock


def side_by_side(step):
    """Run the step often in four threads, and return its results."""
    with ThreadPoolExecutor(4) as together:
        rounds = together.map(lambda thread: [step(thread) for _ in range(1000)], range(4))
        return [result for results in rounds for result in results]


def test_a_lock_is_taken_while_others_remove_its_directory(tmp_path):
    lock = tmp_path / "world" / "lock"

    def take_and_remove(_):
        if (descriptor := take_lock(lock)) is None:
            return False
        lock.unlink()
        with suppress(OSError):
            lock.parent.rmdir()
        os.close(descriptor)
        return True

    assert any(side_by_side(take_and_remove))


@pytest.mark.parametrize(
    "obstruct", [lambda path: path.touch(), lambda path: path.symlink_to("no")]
)
def test_a_lock_fails_at_once_if_something_else_has_the_name_of_its_directory(tmp_path, obstruct):
    obstruct(tmp_path / "world")
    with pytest.raises(FileExistsError):
        take_lock(tmp_path / "world" / "lock")


def test_a_control_group_is_created_while_others_remove_its_empty_parent(tmp_path):
    def create_and_remove(thread):
        group = Cgroup(f"{TOP}/{thread}", (Hierarchy(tmp_path, "cpu"),))
        group.create()
        is_created = (tmp_path / group.name).is_dir()
        group.remove()
        with suppress(OSError):
            (tmp_path / TOP).rmdir()
        return is_created

    assert all(side_by_side(create_and_remove))
