"""Keeps an upgrade and the upkeep apart, because both restart a control plane's static pods."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .machine import STATE_FOLDER

UNFINISHED = STATE_FOLDER / "unfinished-upgrade"
"""Has the version and kubeadm's subcommand, from kubeadm's first change until all is done."""


@contextmanager
def upgrade_lock(state_folder: Path) -> Iterator[None]:
    with (state_folder / "upgrade.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
