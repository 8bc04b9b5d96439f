"""A pass stays for the last pods of a drain, but only briefly and only where that saves time."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import NOTICE_ANNOTATION, InstanceState
from functions.errors import RetryableError
from functions.reconcile.instance_pass import run_pass
from functions.reconcile.last_pods import BEGINS_WITHIN, LONGEST_STAY, MAX_HELD_MACHINES
from functions.reconcile.plans.drain import FAST_REQUEUE_PERIOD
from tests.model.builders import NOW, ONE, SETTINGS, machine, pause, pod
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, interrupt, let_go, listed_as

SECOND = timedelta(seconds=1)
TIMEOUT = 30 * SECOND
COMPLETED = ("complete hook", ONE)
ENDING = replace(pod("slow"), is_terminating=True)


def a_pass(world: World, *, may_stay: bool = True) -> None:
    world.passes.clear()
    request = ReconcileRequest(ONE, "its drain goes on", due_s=0)
    run_pass(request, outside_of(world), SETTINGS, lambda: world.now, may_stay=may_stay)


def draining(*, pod_ends_after: timedelta = timedelta.max, held: int = 1) -> World:
    """Return a world in which ONE is cordoned in its hook, with two running pods and ENDING."""
    world = a_cluster(workers=4, volumes=False)
    for number in range(1, held + 1):
        let_go(world, machine(number))
    world.pods[ENDING] = ONE
    world.now = NOW - 3 * SECOND
    a_pass(world)
    world.now = NOW
    world.calls.clear()

    def end_pod(_: Call) -> None:
        if world.now - NOW >= pod_ends_after:
            world.pods.pop(ENDING, None)

    world.before = end_pod
    return world


def stays(world: World) -> bool:
    a_pass(world)
    return [call.method for call in world.calls].count("pods_on") > 1


def test_the_hook_is_completed_a_moment_after_the_last_pod_is_gone() -> None:
    world = draining(pod_ends_after=0.75 * SECOND)
    a_pass(world)
    assert COMPLETED in world.effects
    assert (world.now - NOW, world.violations) == (0.8 * SECOND, [])
    entry = world.history[-1][1]
    assert entry["because"] == "its last pod is gone"
    assert "CompleteHook" in str(entry["steps"])


def test_a_stay_ends_soon_asks_only_kubernetes_and_the_next_pass_follows_at_once() -> None:
    world = draining()
    a_pass(world)
    assert COMPLETED not in world.effects
    assert world.now - NOW == LONGEST_STAY
    methods = [call.method for call in world.calls]
    began = methods.index("pods_on", methods.index("enqueue_now"))
    assert set(methods[began:]) == {"pods_on"}
    assert ([request.instance for request in world.passes], world.later) == ([ONE], [])


def test_a_pod_that_arrives_during_the_stay_keeps_the_hook() -> None:
    world = draining(pod_ends_after=SECOND)

    def bind_pod(_: Call) -> None:
        if world.now > NOW:
            world.pods[pod("late")] = ONE

    world.after = bind_pod
    a_pass(world)
    assert ENDING not in world.pods
    assert COMPLETED not in world.effects


def test_a_failed_read_ends_the_stay_and_does_not_count_as_an_empty_node() -> None:
    world = draining()

    def fail(_: Call) -> None:
        if world.now > NOW:
            raise RetryableError("no answer")

    world.before = fail
    a_pass(world)
    assert COMPLETED not in world.effects
    assert (world.now - NOW, len(world.passes)) == (0.1 * SECOND, 1)


def test_a_slow_api_server_is_asked_less_often() -> None:
    world = draining()

    def answer_slowly(call: Call) -> None:
        if call.method == "pods_on":
            world.now += 0.5 * SECOND

    world.after = answer_slowly
    a_pass(world)
    assert [call.method for call in world.calls].count("pods_on") == 1 + 2


def _budget_blocks(world: World) -> None:
    world.budgeted.add("web-1-0")


def _annotation_keeps_a_pod(world: World) -> None:
    world.pods[replace(pod("kept"), opt_out_annotation="regrow.dev/do-not-evict")] = ONE


def _pod_hangs_for_minutes(world: World) -> None:
    world.now += FAST_REQUEUE_PERIOD


def _machine_shuts_down(world: World) -> None:
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)


def _no_hook_holds_it(world: World) -> None:
    listed_as(world, ONE, "InService")
    notice = interrupt(world, ONE, "stop")
    outside_of(world).kubernetes.annotate(world.nodes[ONE], NOTICE_ANNOTATION, notice.to_json())


def _paused(world: World) -> None:
    world.pauses[ONE] = pause(ONE)


@pytest.mark.parametrize(
    "change",
    [
        _budget_blocks,
        _annotation_keeps_a_pod,
        _pod_hangs_for_minutes,
        _machine_shuts_down,
        _no_hook_holds_it,
        _paused,
    ],
)
def test_a_pass_does_not_stay_if(change: Callable[[World], None]) -> None:
    assert stays(draining())
    world = draining()
    change(world)
    assert not stays(world)
    assert world.passes == []


def test_a_pass_does_not_stay_while_many_machines_wait() -> None:
    assert stays(draining(held=MAX_HELD_MACHINES))
    assert not stays(draining(held=MAX_HELD_MACHINES + 1))


def test_a_pass_that_shares_its_invocation_does_not_stay() -> None:
    world = draining()
    a_pass(world, may_stay=False)
    assert (world.now, len(world.later)) == (NOW, 1)


def _slowed(world: World, method: str, duration: timedelta) -> World:
    def take_time(call: Call) -> None:
        if call.method == method:
            world.now += duration

    world.after = take_time
    return world


def test_a_pass_that_was_slow_does_not_stay() -> None:
    spare = BEGINS_WITHIN - LONGEST_STAY
    assert stays(_slowed(draining(), "groups", spare))
    assert not stays(_slowed(draining(), "groups", spare + SECOND))


def test_after_a_slow_step_the_hook_is_left_to_the_next_pass() -> None:
    world = _slowed(draining(pod_ends_after=SECOND), "targets_in_vpc", BEGINS_WITHIN)
    a_pass(world)
    assert COMPLETED not in world.effects
    a_pass(world)
    assert COMPLETED in world.effects


@pytest.mark.parametrize("good_calls", range(6))
def test_the_latest_stay_ends_in_time_whenever_calls_begin_to_hang(good_calls: int) -> None:
    world = _slowed(draining(pod_ends_after=BEGINS_WITHIN), "groups", BEGINS_WITHIN - LONGEST_STAY)
    end_pod = world.before
    late_calls: list[Call] = []

    def hang(call: Call) -> None:
        end_pod(call)
        if world.now < NOW + BEGINS_WITHIN:
            return
        late_calls.append(call)
        if len(late_calls) > good_calls:
            world.now += (7 if call.service == "kubernetes" else 13) * SECOND
            raise RetryableError("timed out")

    world.before = hang
    a_pass(world)
    assert len(late_calls) > good_calls
    assert world.now - NOW < TIMEOUT
    assert len(world.passes) == 1
