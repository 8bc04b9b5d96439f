"""Unpacked images of earlier versions are deleted, unless a running world uses them."""

from __future__ import annotations

import json
import os
from pathlib import Path

from lab.machines.image_store import remove_unused
from lab.paths import WorldPaths, take_lock


def test_only_unused_image_stores_are_deleted(tmp_path: Path) -> None:
    stores = tmp_path / "image-stores"
    for name in ("up", "ended", "nobodys"):
        (stores / name).mkdir(parents=True)
    (stores / "lock").touch()
    held = world_of(stores / "up", "one")
    os.close(world_of(stores / "ended", "two"))
    try:
        remove_unused(tmp_path)
    finally:
        os.close(held)
    assert {entry.name for entry in stores.iterdir()} == {"up", "lock"}
    remove_unused(tmp_path)
    assert {entry.name for entry in stores.iterdir()} == {"lock"}


def world_of(store: Path, name: str) -> int:
    """Create a world with this store, and return its lock. The lock marks the world as running."""
    place = WorldPaths.of(name, store.parents[1])
    lock = take_lock(place.lock)
    assert lock is not None
    place.settings.write_text(json.dumps({"image_store": str(store)}))
    return lock
