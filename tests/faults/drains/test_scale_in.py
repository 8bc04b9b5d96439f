"""Regrow drains a worker that its group terminates, despite any fault.

It never completes the lifecycle hook too early.
"""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState, Transition
from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from tests.faults.helpers.driving import at, one_pass, run_for, run_to_end, with_another_pass_at
from tests.faults.helpers.leaving_workers import FIRST_LOOK, a_scale_in, assert_left
from tests.model.builders import CLUSTER, NOW, ONE, TWO, WORKERS, join, pause
from tests.model.world import Call, Crash
from tests.model.worlds import a_cluster, interrupt, let_go, schedule


def calls_of_an_undisturbed_case() -> list[Call]:
    world = a_scale_in()
    run_to_end(world, sweeps=False)
    assert_left(world)
    return world.calls


NUMBERS = range(1, len(calls_of_an_undisturbed_case()) + 1)


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_drain_continues_after_a_function_was_killed_at_any_call(number: int, side: str) -> None:
    world = a_scale_in()
    setattr(world, side, at(number, Crash()))
    run_to_end(world)
    assert_left(world)


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError, ConflictError])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_single_failed_call_does_not_change_the_outcome(
    number: int, error: type[RegrowError]
) -> None:
    world = a_scale_in()
    world.before = at(number, error("it did not work"))
    run_to_end(world)
    assert_left(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(number: int) -> None:
    world = a_scale_in()
    world.after = at(number, RetryableError("the connection was closed"))
    run_to_end(world)
    assert_left(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(number: int) -> None:
    world = with_another_pass_at(number, a_scale_in(), ReconcileRequest(ONE, "the other pass"))
    run_to_end(world)
    assert_left(world)


def test_a_machine_and_its_lifecycle_hook_wait_for_a_pod_that_a_budget_protects() -> None:
    world = a_scale_in()
    world.budgeted.add("web-1-0")
    run_for(world, timedelta(minutes=20))
    assert world.instances[ONE].state is InstanceState.RUNNING
    assert ("evict pod", "uid-of-web-1-1") in world.effects
    assert ("complete hook", ONE) not in world.effects
    beats = [
        machine for machine, transition in world.heartbeats if transition is Transition.TERMINATING
    ]
    assert 40 <= len(beats) <= 61, "one each twenty seconds or so"
    assert set(beats) == {ONE}
    world.budgeted.clear()
    run_to_end(world)
    assert_left(world)
    assert world.alerts == []


def test_the_history_says_what_a_drain_waits_for_although_functions_are_killed() -> None:
    world = a_scale_in()
    world.budgeted.add("web-1-0")
    # From the third pass on, every pass waits for the same thing.
    kills = [Crash(), Crash(), Crash()]

    def killed(call: Call) -> None:
        if kills and call.method == "write_history":
            raise kills.pop()

    world.before = killed
    run_for(world, timedelta(minutes=5))
    assert kills == []
    assert (
        len(
            [
                entry
                for whom, entry in world.history
                if whom == ONE and "web-1-0" in str(entry["then"])
            ]
        )
        == 1
    )


@pytest.mark.slow
def test_a_drain_ends_at_its_deadline_and_an_alert_names_the_remaining_pod() -> None:
    world = a_scale_in()
    world.budgeted.add("web-1-0")
    run_for(world, timedelta(minutes=70))
    assert world.violations == []
    assert ("complete hook", ONE) in world.effects
    ((alert, text),) = [alert for alert in world.alerts if alert[0].endswith(ONE)]
    assert alert == f"drain-timed-out {ONE}"
    assert "web-1-0" in text


@pytest.mark.slow
@pytest.mark.parametrize("cancelled", [False, True])
def test_a_lifecycle_hook_long_after_a_drain_for_maintenance_gets_its_full_time(
    *, cancelled: bool
) -> None:
    """If the maintenance is cancelled, the machine still does not return to service.

    The reason is that its registration with the load balancer fails.
    """
    world = a_cluster(3, volumes=False)
    world.budgeted.add("web-1-0")
    schedule(world, ONE, NOW - timedelta(minutes=5))
    run_for(world, timedelta(minutes=65))
    if cancelled:
        schedule(world, ONE, NOW - timedelta(minutes=5), "[Canceled] ")
        world.before = without_registration
    let_go(world, ONE)
    world.passes.append(FIRST_LOOK)
    run_for(world, timedelta(minutes=58))
    assert ("complete hook", ONE) not in world.effects
    run_for(world, timedelta(minutes=4))
    assert ("complete hook", ONE) in world.effects
    assert f"drain-timed-out {ONE}" in [alert for alert, _ in world.alerts]


def without_registration(call: Call) -> None:
    if call.method == "register":
        raise ConfigurationError("RegisterTargets: AccessDenied")


def without_table(call: Call) -> None:
    if call.service == "table":
        raise RetryableError("DynamoDB does not answer")


def test_a_drain_for_a_spot_interruption_continues_while_dynamodb_does_not_answer() -> None:
    world = a_cluster(3)
    notice = interrupt(world, ONE)
    world.before = without_table
    one_pass(world, ReconcileRequest(ONE, "Spot", notice=notice))
    one_pass(world, world.passes.pop())
    assert ("evict pod", "uid-of-web-1-0") in world.effects


def test_a_scale_in_waits_while_pauses_cannot_be_read_from_dynamodb() -> None:
    world = a_scale_in()
    world.before = without_table
    run_for(world, timedelta(minutes=10))
    assert world.effects == []
    assert set(world.heartbeats) == {(ONE, Transition.TERMINATING)}


@pytest.mark.parametrize("drained", [False, True])
def test_one_failed_read_of_the_table_ends_no_pause(*, drained: bool) -> None:
    world = a_scale_in()
    if drained:
        world.pods.clear()
    world.pauses[CLUSTER] = pause(minutes=60)
    for _ in range(3):
        world.before = without_table
        one_pass(world, FIRST_LOOK)
        world.before = lambda _: None
        run_for(world, timedelta(minutes=2))
    assert world.effects == []


def test_a_paused_machine_is_not_drained_and_its_hook_waits_for_the_end_of_the_pause() -> None:
    world = a_scale_in()
    world.pauses[CLUSTER] = pause(minutes=60)
    run_for(world, timedelta(minutes=59))
    assert world.effects == []
    assert (ONE, Transition.TERMINATING) in world.heartbeats
    world.now = NOW + timedelta(minutes=61)
    run_for(world, timedelta(minutes=2))
    assert_left(world)


@pytest.mark.slow
def test_no_lifecycle_hook_times_out_during_a_long_outage_of_the_api_server() -> None:
    world = a_scale_in()

    def away(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError("the API server does not answer")

    world.before = away
    run_for(world, timedelta(minutes=40))
    assert world.effects == []
    world.before = lambda _: None
    run_for(world, timedelta(minutes=2))
    assert_left(world)


def test_a_machine_is_released_although_its_join_token_cannot_be_deleted() -> None:
    world = a_scale_in()
    world.joins[ONE] = join(ONE)

    def broken(call: Call) -> None:
        if call.method == "mint":
            raise ConfigurationError("Lambda Invoke: AccessDenied")

    world.before = broken
    run_for(world, timedelta(minutes=3))
    assert ("complete hook", ONE) in world.effects
    assert ONE not in world.nodes
    world.before = lambda _: None
    run_for(world, timedelta(minutes=2))
    assert not world.joins[ONE].is_open


@pytest.mark.slow
def test_a_machine_is_released_at_its_deadline_although_the_alert_cannot_be_sent() -> None:
    world = a_scale_in()
    world.budgeted.add("web-1-0")

    def silent(call: Call) -> None:
        if call.method == "send":
            raise RetryableError("SNS does not answer")

    world.before = silent
    run_for(world, timedelta(minutes=70))
    assert ("complete hook", ONE) in world.effects
    assert "alert_failed" in [what for what, _ in world.told]


def test_with_no_event_at_all_the_sweep_drains() -> None:
    world = a_scale_in()
    world.passes.clear()
    run_for(world, timedelta(minutes=3))
    run_to_end(world)
    assert_left(world)


def test_a_machine_that_never_joined_is_released_at_once() -> None:
    world = a_scale_in()
    del world.nodes[ONE]
    world.pods = {pod: where for pod, where in world.pods.items() if where != ONE}
    one_pass(world, FIRST_LOOK)
    assert ("complete hook", ONE) in world.effects
    assert {TWO} <= {member.id for member in world.groups[WORKERS].members}
