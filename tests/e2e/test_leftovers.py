"""A world with real machines is killed, and the next world to start removes its leftovers.

tests/lab/local/worlds covers worlds whose machines run no Kubernetes. This module covers what
kubelets, container runtimes and pods add: mounts, nested cgroups and kernel settings.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from lab.cluster import wait_for
from lab.linux.cgroups import Cgroup
from lab.paths import CHECKOUT, WorldPaths, is_up
from lab.worlds.world import clean
from tests.lab.local.worlds.light import light_world
from tests.lab.local.worlds.traces import processes_of, traces

# This script runs in a separate process, because it enters the network of its world.
CLUSTER_UP = """
from lab import cluster
from lab.progress import Progress

cluster.up("doomed", delays="instant", workers=1, progress=Progress())
"""


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Use a separate state directory, so that other worlds on this host are not disturbed."""
    with tempfile.TemporaryDirectory(prefix="regrow-state-", dir="/var/tmp") as directory:
        monkeypatch.setenv("REGROW_STATE", directory)
        yield Path(directory)
        clean()


def test_a_new_world_removes_all_that_a_killed_world_of_real_machines_left_behind(
    state: Path,
) -> None:
    before = traces(state)
    subprocess.run([sys.executable, "-c", CLUSTER_UP], cwd=CHECKOUT, check=True)
    doomed = WorldPaths(state, "doomed")
    machines = [Cgroup.of(doomed.group, machine) for machine, _ in doomed.machines()]
    assert len(machines) == 2
    machines[0].freeze()
    for pid in processes_of(state):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)

    wait_for("the end of the world's first process", lambda: not is_up(doomed))

    light = light_world("next")
    assert not doomed.directory.exists()
    assert [group.pids() for group in machines] == [frozenset(), frozenset()]
    assert not any("doomed" in group for group in traces(state).groups)
    light.end()
    clean()
    assert traces(state) == before
