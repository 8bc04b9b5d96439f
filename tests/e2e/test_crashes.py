"""A case heals although the deployed function gets SIGKILL in the middle of its work."""

from __future__ import annotations

import pytest

from tests.e2e.killer import BACK_AFTER_S, killing
from tests.e2e.scene import Scene

STEPS = (
    "OpenCase",
    "Fence",
    "DeletePods",
    "AwaitDetach",
    "DeleteNode",
    "CompleteHook",
    "AwaitReplacement",
)


@pytest.mark.parametrize(
    "after", [pytest.param(STEPS[::2], marks=pytest.mark.before_release), STEPS[1::2]], ids="-".join
)
def test_a_dead_worker_heals_though_the_function_is_killed_after_each_of_these_steps(
    scene: Scene, after: tuple[str, ...]
) -> None:
    victim = scene.workers()[0]
    passes = scene.journal("remediate")
    with killing(scene, after) as killer:
        scene.kill(victim)
        scene.await_healed(victim, delayed_by_s=len(after) * BACK_AFTER_S)
    # A step is never logged if the kill hits its call, because the next pass finds it already done.
    # So there may be fewer crashes than steps.
    assert len(killer.crashes) >= 2
    assert passes.broken() >= 1, "a kill must come while a pass is at work"
    # Five crashes send a message to the dead-letter queue. The case does not depend on that
    # message.
    scene.dead_letters()
