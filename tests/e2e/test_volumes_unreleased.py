"""Show why Regrow keeps the Node of a dead machine until its volumes are released.

The test takes seven minutes, mostly because Kubernetes waits.
"""

from __future__ import annotations

import pytest

from lab.drills.workers.volume import judge_lines
from lab.drills.workers.volume_without_regrow import delete_the_node_first
from tests.e2e.scene import Scene

AT_LEAST_S = 330.0
"""Kubernetes waits for six minutes (attach-detach controller, ReconcilerMaxWaitForUnmountDuration).
"""


@pytest.mark.storage
@pytest.mark.before_release
def test_a_volume_is_blocked_for_six_minutes_if_its_node_is_deleted_too_early(scene: Scene) -> None:
    found = delete_the_node_first(scene.cluster, print)
    assert found.waited_s > AT_LEAST_S
    findings = judge_lines(found.lines, first=found.lines[0].writer, second=found.lines[-1].writer)
    assert [finding for finding in findings if not finding.kept] == []
    scene.sweep()
    scene.await_healed(found.victim)
