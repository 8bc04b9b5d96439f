"""Raise the host's limit of inotify instances while worlds run on cgroup v2.

There, containerd watches each container and each sandbox for out-of-memory events with an instance
of its own. All machines count as the host's root, for whom the kernel's default of 128 is too low.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.linux.cgroups import groups_of_worlds, hierarchies

SETTING = "fs.inotify.max_user_instances"
RAISED = 1024
_LIMIT = Path("/proc/sys", *SETTING.split("."))
_SAVED = Path("/run/regrow-inotify-limit")
"""The host's own limit, or empty. Like the raised limit, the file does not outlast a reboot."""


def headroom() -> int:
    """Return by how many instances this process may raise the limit."""
    if not os.access(_LIMIT, os.W_OK):
        return 0
    return max(0, RAISED - int(_LIMIT.read_text()))


def raise_limit() -> bool:
    """Raise the limit, and return whether it changed.

    The new world must have its control group already, so that no other world restores the limit.
    """
    if not hierarchies()[0].unified or not os.access(_LIMIT, os.W_OK):
        return False
    with _locked():
        if not headroom():
            return False
        _SAVED.write_text(_LIMIT.read_text())
        _LIMIT.write_text(str(RAISED))
    return True


def restore_limit_if_unused() -> None:
    """Restore the host's limit if no world is left. A value that somebody has set since stays."""
    if not os.access(_SAVED, os.W_OK):
        return
    with _locked():
        saved = _SAVED.read_text()
        if not saved or groups_of_worlds():
            return
        if int(_LIMIT.read_text()) == RAISED:
            _LIMIT.write_text(saved)
        _SAVED.write_text("")


@contextmanager
def _locked() -> Iterator[None]:
    with _SAVED.open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
