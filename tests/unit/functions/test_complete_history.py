"""A step that has changed something is in the history, however the rest of its pass goes."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.errors import RetryableError
from functions.reconcile.execute import time_for_step
from functions.reconcile.instance_pass import run_pass
from functions.reconcile.message_hold import STEPS_BEGIN_WITHIN, MessageHold
from tests.model.builders import NOW, ONE, SETTINGS, pod
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, let_go

SECOND = timedelta(seconds=1)
ENDING = replace(pod("slow"), is_terminating=True)


class UnreachableMessages:
    def hide(self, groups, *, lasting):
        raise RetryableError("SQS does not answer")

    def delete(self, groups):
        raise RetryableError("SQS does not answer")


def leaving():
    world = a_cluster(workers=4, volumes=False)
    let_go(world, ONE)
    return world


def dead():
    world = a_cluster(workers=4, volumes=False)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.TERMINATED)
    return world


def a_pass(world, clock=None):
    request = ReconcileRequest(ONE, "its drain goes on", due_s=0)
    run_pass(request, outside_of(world), SETTINGS, clock or (lambda: world.now), may_stay=True)


def recorded(world):
    return [step["step"] for _, entry in world.history for step in entry["steps"]]


def slow_down(world, method, duration):
    def take_time(call):
        if call.method == method:
            world.now += duration

    world.after = take_time


def expiring_clock(world):
    hold = MessageHold(UnreachableMessages(), outside_of(world).log, lambda: world.now)
    hold.renew([ONE])
    return lambda: time_for_step(hold.now, lambda: world.now)


@pytest.mark.parametrize("hold_expires", [False, True])
@pytest.mark.parametrize("seconds", [0, 4, 13])
def test_a_hook_that_is_completed_slowly_during_a_stay_is_recorded(seconds, hold_expires):
    world = leaving()
    world.pods[ENDING] = ONE
    world.now = NOW - 3 * SECOND
    a_pass(world)
    world.now = NOW
    world.before = lambda _: world.now > NOW and world.pods.pop(ENDING, None)
    slow_down(world, "complete_hooks", seconds * SECOND)
    a_pass(world, expiring_clock(world) if hold_expires else None)
    assert ("complete hook", ONE) in world.effects
    assert recorded(world).count("CompleteHook") == 1


def test_a_step_that_outlasts_the_hold_is_recorded_and_no_other_step_begins():
    world = dead()
    slow_down(world, "open_case", STEPS_BEGIN_WITHIN + SECOND)
    with pytest.raises(RetryableError, match="visibility timeout"):
        a_pass(world, expiring_clock(world))
    assert recorded(world) == ["OpenCase"]
    assert world.nodes[ONE] == dead().nodes[ONE]


def test_steps_are_recorded_if_the_next_pass_cannot_be_ordered():
    world = leaving()

    def fail(call):
        if call.method.startswith("enqueue"):
            raise RetryableError("SQS does not answer")

    world.before = fail
    with pytest.raises(RetryableError, match="SQS"):
        a_pass(world)
    assert recorded(world).count("Cordon") == 1
