"""A pod that tolerates the cordon returns to the drained Node. Regrow evicts it only once."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import UNSCHEDULABLE_TAINT, Pod, Toleration
from tests.faults.helpers.drains import alert_about_pods, seconds, with_pod
from tests.faults.helpers.renewals import renew
from tests.faults.helpers.unhealthy_workers import Faulty
from tests.model.builders import NOW, ONE
from tests.model.worlds import interrupt, let_go, schedule

EVERY_TAINT = Toleration("")


def keep_on_node(world, toleration=EVERY_TAINT, **fields):
    """Run a pod there, and create it again after each eviction. Its times have whole seconds."""

    def controller(_):
        # The model expects every machine to end empty.
        world.violations[:] = [one for one in world.violations if "with ['operator-" not in one]
        is_missing = not any(pod.owner == "operator" for pod in world.pods)
        if is_missing and ONE in world.nodes and ("complete hook", ONE) not in world.effects:
            name = f"operator-{len(world.effects)}"
            pod = Pod("ops", name, name, False, owner="operator", tolerations=(toleration,))
            world.pods[replace(pod, created_at=world.now.replace(microsecond=0), **fields)] = ONE

    world.now = NOW - timedelta(hours=1)
    controller(None)
    world.now, world.before = NOW + timedelta(milliseconds=400), controller


def evictions(world):
    return sum(what == "evict pod" and "operator" in uid for what, uid in world.effects)


def maintain(world, machine):
    schedule(world, machine, NOW + timedelta(minutes=3))


@pytest.mark.parametrize("leaves", [let_go, interrupt, renew, maintain])
@pytest.mark.parametrize("toleration", [EVERY_TAINT, Toleration(UNSCHEDULABLE_TAINT, "NoSchedule")])
def test_a_returning_pod_is_evicted_once_and_causes_no_alert(leaves, toleration):
    world = with_pod()
    keep_on_node(world, toleration)
    leaves(world, ONE)
    at = seconds(world, 4)
    assert evictions(world) == 1
    assert alert_about_pods(world) is None
    assert leaves in (interrupt, maintain) or at["complete hook"] <= 10


@pytest.mark.parametrize("leaves", [let_go, interrupt, renew, maintain])
@pytest.mark.parametrize("is_daemonset", [True, False])
def test_a_returning_pod_that_fails_at_once_is_evicted_once(leaves, is_daemonset):
    world = with_pod()
    world.budgeted.add("web")
    keep_on_node(world, finished=True, is_daemonset=is_daemonset)
    leaves(world, ONE)
    seconds(world, 3)
    assert evictions(world) == 1


def test_a_returning_pod_does_not_hold_a_reboot():
    faulty = Faulty()
    keep_on_node(faulty.world)
    faulty.run(5)
    assert evictions(faulty.world) == 1
    assert faulty.seconds["reboot"] <= 20


def test_the_last_attempt_of_a_drain_leaves_a_returned_pod_alone():
    world = with_pod()
    world.budgeted.add("web")
    keep_on_node(world)
    interrupt(world, ONE)
    seconds(world, 3)
    assert evictions(world) == 1
    assert "operator" not in alert_about_pods(world)


@pytest.mark.parametrize(
    "fields",
    [
        {"tolerations": (Toleration("", "NoExecute"),)},
        {"tolerations": (EVERY_TAINT,), "owner": None},
    ],
)
def test_another_pod_that_arrives_with_the_cordon_is_still_evicted(fields):
    world = with_pod(created_at=NOW + timedelta(seconds=1), **fields)
    let_go(world, ONE)
    assert "evict pod" in seconds(world, 1)
