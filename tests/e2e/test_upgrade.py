"""The functions are redeployed during a drain, and the new functions continue that drain."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from lab.cluster import create, describe, wait_for
from lab.drills.helpers.blocked_drain import BUDGET, held_pod
from lab.progress import Progress
from tests.e2e.scene import Scene, settings_of

SETTING = "REGROW_JOIN_DEADLINE_S"


def test_a_drain_goes_on_when_its_functions_are_replaced(scene: Scene) -> None:
    leaving = scene.workers()[0]
    with held_pod(scene.cluster, leaving) as budget:
        scene.client("autoscaling").terminate_instance_in_auto_scaling_group(
            InstanceId=leaving, ShouldDecrementDesiredCapacity=False
        )
        wait_for("a drain that waits for its pod", lambda: waits(scene, leaving))
        with deployed_with(scene, "500"):
            passes = scene.journal("remediate")
            assert scene.place_in_group(leaving) == "Terminating:Wait"
            wait_for("a pass of the new functions", lambda: bool(passes.lines(machine=leaving)))
            budget.delete()
            scene.await_healed(leaving)


def waits(scene: Scene, machine: str) -> bool:
    return any(BUDGET in str(entry.get("then")) for entry in scene.history(machine))


@contextmanager
def deployed_with(scene: Scene, value: str) -> Iterator[None]:
    """Redeploy with a changed setting, by the command that operators run. Revert at the end."""
    described = describe(scene.cluster, workers=2, worker_groups=1, control_planes=1)
    progress = Progress(sys.__stderr__)
    create(scene.cluster, f"{described}[settings]\n{SETTING} = {value}\n", progress)
    try:
        assert settings_of(scene.cluster)[SETTING] == value
        yield
    finally:
        create(scene.cluster, described, progress)
    assert SETTING not in settings_of(scene.cluster)
