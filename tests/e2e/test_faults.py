"""The agent, systemd or the kubelet repairs each fault of a machine, or its Node reports it."""

from __future__ import annotations

import pytest

from tests.e2e.scene import Scene
from tools.bench.agent import look_after

NODE_NOT_READY_AFTER_S = 40.0


@pytest.mark.before_release
def test_every_fault_of_a_machine_is_repaired_or_reported(scene: Scene) -> None:
    # Some faults stay until the operator repairs them, so the test replaces this worker at the end.
    broken = min(scene.workers())
    found = look_after(scene.cluster, lambda _: None)
    assert (
        max(found[f"{part}_to_mended_s"] for part in ("kubelet_hangs", "runtime_hangs"))
        < NODE_NOT_READY_AFTER_S
    )
    told = {name for name in found if name.endswith("_to_reported_s")}
    assert told == {
        "scheduler_hangs_to_reported_s",
        "disk_full_to_reported_s",
        "clock_wrong_to_reported_s",
    }
    scene.kill(broken)
    scene.await_healed(broken)
