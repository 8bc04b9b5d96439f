"""Regrow admits a legitimate replacement despite any fault, and gives up one that never joins."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import FailedLaunch
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState, Transition
from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from functions.sweep.sweep import run_sweep
from tests.faults.helpers.driving import (
    VISIBILITY,
    at,
    one_pass,
    run_for,
    run_to_end,
    with_another_pass_at,
)
from tests.faults.helpers.joining_workers import NEW, a_launch, assert_joined
from tests.model.builders import (
    CLUSTER,
    NOW,
    SETTINGS,
    WORKERS,
    approval,
    machine,
    node,
    pause,
)
from tests.model.fakes import outside_of
from tests.model.fakes.autoscaling import HOOK_TIMEOUT
from tests.model.world import Call, Crash, World
from tests.model.worlds import a_cluster, launch, listed_as

LOOK = ReconcileRequest(NEW, f"{WORKERS} launches it")


def never_joining(world: World) -> None:
    """Stop all new machines from sending certificate requests."""
    world.mute = {machine(number) for number in range(0x42, 0x142)}


def calls_of_an_undisturbed_case() -> list[Call]:
    world = a_launch()
    run_to_end(world, sweeps=False)
    assert_joined(world)
    return world.calls


NUMBERS = range(1, len(calls_of_an_undisturbed_case()) + 1)


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_machine_joins_although_a_function_is_killed_at_any_call(number: int, side: str) -> None:
    world = a_launch()
    setattr(world, side, at(number, Crash()))
    run_to_end(world)
    assert_joined(world)


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError, ConflictError])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_single_failed_call_does_not_change_the_outcome(
    number: int, error: type[RegrowError]
) -> None:
    world = a_launch()
    world.before = at(number, error("it did not work"))
    run_to_end(world)
    assert_joined(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(number: int) -> None:
    world = a_launch()
    world.after = at(number, RetryableError("the connection was closed"))
    run_to_end(world)
    assert_joined(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(number: int) -> None:
    world = with_another_pass_at(number, a_launch(), ReconcileRequest(NEW, "the other pass"))
    run_to_end(world)
    assert_joined(world)


def test_the_sweep_lets_a_new_machine_join_without_any_event() -> None:
    world = a_launch()
    world.passes.clear()
    run_for(world, timedelta(minutes=3))
    assert_joined(world)


def test_a_launch_waits_and_is_not_given_up_while_the_api_server_does_not_answer() -> None:
    world = a_launch()

    def away(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError("the API server does not answer")

    world.before = away
    run_for(world, timedelta(minutes=7))
    assert [what for what, whom in world.effects if whom == NEW] == []
    assert len([beat for beat in world.heartbeats if beat == (NEW, Transition.LAUNCHING)]) >= 7
    world.before = lambda _: None
    run_for(world, timedelta(minutes=1))
    assert_joined(world)


def out_of_reach(service: str) -> Callable[[Call], None]:
    def away(call: Call) -> None:
        if call.service == service:
            raise RetryableError(f"{service} does not answer")

    return away


@pytest.mark.slow
@pytest.mark.parametrize("what", ["kubernetes", "table", "ec2", "a pause"])
def test_all_launches_join_after_an_outage_or_a_pause_of_twenty_minutes(what: str) -> None:
    world = a_cluster()
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=5)
    waiting = [machine(number) for number in (0x42, 0x43, 0x44)]
    for one in waiting:
        launch(world, one)
    if what == "a pause":
        world.pauses[CLUSTER] = pause(minutes=20)
    else:
        world.before = out_of_reach(what)
    run_for(world, timedelta(minutes=20))
    world.before = lambda _: None
    run_for(world, timedelta(minutes=3))
    assert {"abandon launch", "suspend launch"}.isdisjoint(did for did, _ in world.effects)
    assert all((there := world.member(one)) and there.in_service for one in waiting)
    assert (world.abandoned, world.groups[WORKERS].suspended_processes) == (set(), frozenset())


def test_a_machine_from_a_warm_pool_gets_the_full_time_to_join() -> None:
    world = a_cluster()
    launch(world, NEW)
    listed_as(world, NEW, "Warmed:Running")
    run_for(world, timedelta(minutes=30))
    assert world.effects == []
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    listed_as(world, NEW, "Pending:Wait")
    world.hooks_end[NEW, Transition.LAUNCHING] = world.now + HOOK_TIMEOUT
    run_for(world, timedelta(minutes=3))
    assert_joined(world)


def test_a_broken_launch_gets_the_full_time_after_an_outage_and_is_then_given_up() -> None:
    world = a_launch()
    world.before = out_of_reach("kubernetes")
    run_for(world, timedelta(minutes=20))
    world.before = lambda _: None
    never_joining(world)
    run_for(world, SETTINGS.join_deadline - timedelta(seconds=30))
    assert ("abandon launch", NEW) not in world.effects
    run_for(world, timedelta(minutes=2))
    assert ("abandon launch", NEW) in world.effects


def test_a_broken_launch_is_given_up_although_the_api_server_answers_only_at_times() -> None:
    world = a_launch()
    never_joining(world)

    def hardly_there(call: Call) -> None:
        if call.service == "kubernetes" and world.now.minute % 4:
            raise RetryableError("no answer")

    world.before = hardly_there
    run_for(world, timedelta(minutes=30))
    assert ("abandon launch", NEW) in world.effects


def test_nothing_is_minted_approved_or_given_up_while_the_table_is_out_of_reach() -> None:
    world = a_launch()

    def refuse(call: Call) -> None:
        if call.service == "table":
            raise RetryableError("DynamoDB does not answer")

    world.before = refuse
    run_for(world, timedelta(minutes=10))
    assert world.effects == []


def test_no_lifecycle_hook_times_out_during_a_long_outage_of_the_api_server() -> None:
    world = a_launch()

    def away(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError("the API server does not answer")

    world.before = away
    run_for(world, timedelta(minutes=30))
    assert world.effects == []
    assert world.groups[WORKERS].member(NEW)


def test_no_machine_joins_and_no_lifecycle_hook_times_out_during_a_pause() -> None:
    world = a_launch()
    world.pauses[CLUSTER] = pause(minutes=60)
    run_for(world, timedelta(minutes=59))
    assert world.effects == []


@pytest.mark.parametrize("method", ["mint", "approve"])
def test_a_ready_machine_goes_into_service_when_the_other_functions_do_not_answer(
    method: str,
) -> None:
    world = a_launch()
    one_pass(world, LOOK)
    world.nodes[NEW] = node(NEW)

    def broken(call: Call) -> None:
        if call.method == method:
            raise RetryableError("the function does not answer")

    world.before = broken
    one_pass(world, LOOK)
    assert ("complete hook", NEW) in world.effects
    world.before = lambda _: None
    run_for(world, timedelta(minutes=3))
    assert not world.joins[NEW].is_open


@pytest.mark.parametrize("method", ["console_output", "send"])
def test_a_launch_is_given_up_although_its_boot_log_or_the_alert_fails(method: str) -> None:
    world = a_launch()
    never_joining(world)

    def broken(call: Call) -> None:
        if call.method == method:
            raise ConfigurationError("AccessDenied")

    world.before = broken
    run_for(world, timedelta(minutes=9))
    assert ("abandon launch", NEW) in world.effects
    (kept,) = [entry for whom, entry in world.history if whom == NEW and "boot_log" in entry]
    assert kept["gave_up"]


def test_a_pause_or_an_error_delays_the_end_of_a_launch_suspension_and_nothing_else() -> None:
    world = a_cluster()
    over = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"}), launch_suspended_until=NOW
    )
    world.groups[WORKERS] = over
    world.pauses[CLUSTER] = pause(minutes=2)
    run_for(world, timedelta(minutes=1))
    assert ("resume launch", WORKERS) not in world.effects
    world.pauses.clear()

    def broken(call: Call) -> None:
        if call.method == "resume_launch":
            raise ConfigurationError("AccessDenied")

    world.before = broken
    run_for(world, timedelta(minutes=1))
    assert "resume_failed" in [what for what, _ in world.told]
    called = [call.method for call in world.calls]
    assert "approve" in called[called.index("resume_launch") :], "the sweep went on"
    world.before = lambda _: None
    run_for(world, timedelta(minutes=1))
    assert ("resume launch", WORKERS) in world.effects


def test_a_refused_machine_gets_no_token_and_one_alert_says_why() -> None:
    world = a_launch()
    world.refused[NEW] = "its image has kubeadm v1.35.1, the cluster is v1.36.3"
    run_for(world, timedelta(minutes=4))
    assert world.effects == []
    ((alert, text),) = world.alerts
    assert alert == f"join-refused {NEW}"
    assert "v1.35.1" in text
    assert "v1.36.3" in text


def test_a_launch_that_never_joins_is_given_up_after_its_deadline_with_its_boot_log_kept() -> None:
    world = a_launch()
    world.consoles[NEW] = "regrow: waiting for the bundle"
    never_joining(world)
    run_for(world, timedelta(minutes=9))
    assert ("abandon launch", NEW) in world.effects
    assert world.instances[NEW].state is InstanceState.TERMINATED
    assert not world.joins[NEW].is_open
    (kept,) = [entry for whom, entry in world.history if whom == NEW and "boot_log" in entry]
    assert kept["boot_log"] == "regrow: waiting for the bundle"
    assert str(kept["gave_up"]).endswith("8 min 10 s after its launch")
    told = [text for alert, text in world.alerts if alert == f"launch-failed {NEW}"]
    assert len(told) == 1
    assert "waiting for the bundle" in told[0]
    assert {transition for whom, transition in world.heartbeats if whom == NEW} == {
        Transition.LAUNCHING
    }


def a_launch_to_give_up() -> World:
    """Return a world with a launch that the next pass will give up."""
    world = a_launch()
    world.consoles[NEW] = "regrow: waiting for the bundle"
    one_pass(world, LOOK)
    world.approvals[NEW] = approval(
        NEW, launched_at=NOW, denial_reason="it asked to be another node"
    )
    return world


def calls_of_giving_up() -> range:
    world = a_launch_to_give_up()
    before = len(world.calls)
    one_pass(world, LOOK)
    assert ("abandon launch", NEW) in world.effects
    return range(before + 1, len(world.calls) + 1)


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("number", calls_of_giving_up())
def test_a_function_killed_while_it_gives_a_launch_up_loses_neither_boot_log_nor_alert(
    number: int, side: str
) -> None:
    world = a_launch_to_give_up()
    setattr(world, side, at(number, Crash()))
    with pytest.raises(Crash):
        one_pass(world, LOOK)
    world.now += VISIBILITY
    world.passes.append(LOOK)
    run_for(world, timedelta(minutes=2))
    assert world.effects.count(("abandon launch", NEW)) == 1
    assert [
        entry
        for whom, entry in world.history
        if whom == NEW and entry.get("boot_log") == world.consoles[NEW]
    ]
    told = [text for alert, text in world.alerts if alert == f"launch-failed {NEW}"]
    assert 1 <= len(told) <= 2, "twice where it was killed between telling and writing that down"
    assert world.consoles[NEW] in told[0]


@pytest.mark.slow
def test_three_failed_launches_in_a_row_suspend_launches_for_a_time_with_one_alert() -> None:
    world = a_launch()
    never_joining(world)
    run_for(world, timedelta(minutes=40))
    abandoned = [whom for what, whom in world.effects if what == "abandon launch"]
    assert len(abandoned) == len(set(abandoned)) == 3
    assert world.groups[WORKERS].suspended_processes == {"Launch"}
    assert world.groups[WORKERS].launch_suspended_until
    assert [alert for alert, _ in world.alerts].count("launches-suspended") == 1
    world.mute.clear()
    run_for(world, timedelta(minutes=70))
    assert (
        world.groups[WORKERS].suspended_processes,
        world.groups[WORKERS].launch_suspended_until,
    ) == (
        frozenset(),
        None,
    )
    assert all(member.in_service for member in world.groups[WORKERS].members)
    assert len(world.groups[WORKERS].members) == 3


def test_a_launch_that_joins_resets_the_count_of_failed_launches() -> None:
    world = a_launch()
    never_joining(world)
    run_for(world, timedelta(minutes=17))
    assert len(world.abandoned) == 2
    world.mute.clear()
    run_to_end(world)
    assert world.abandoned == set()


def test_a_machine_whose_certificate_request_was_denied_is_given_up_at_once() -> None:
    world = a_launch()
    one_pass(world, LOOK)
    world.approvals[NEW] = approval(
        NEW, launched_at=NOW, denial_reason="it asked to be another node"
    )
    one_pass(world, LOOK)
    assert ("abandon launch", NEW) in world.effects
    assert not world.joins[NEW].is_open
    assert any("it asked to be another node" in text for _, text in world.alerts)


def end_all_that_arrive(world: World) -> None:
    """Terminate all new instances before they join. Their launch hooks still hold them."""
    for one in [
        there.id
        for there in world.groups[WORKERS].members
        if there.waits_in_hook(Transition.LAUNCHING)
    ]:
        world.instances[one] = replace(
            world.instances[one], state=InstanceState.TERMINATED, address=None
        )


def test_the_third_failed_launch_in_a_row_suspends_the_group_before_its_hook_completes() -> None:
    world = a_launch()
    world.before = lambda _: end_all_that_arrive(world)
    run_for(world, timedelta(minutes=20))
    ends = [what for what, _ in world.effects if what in ("abandon launch", "suspend launch")]
    assert ends == ["abandon launch", "abandon launch", "suspend launch", "abandon launch"]
    assert [alert for alert, _ in world.alerts].count("launches-suspended") == 1


def test_launches_that_the_operator_suspended_stay_suspended_after_a_third_failure() -> None:
    world = a_launch()
    world.abandoned = {FailedLaunch(WORKERS, machine(number)) for number in (0x40, 0x41)}
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    end_all_that_arrive(world)
    run_for(world, timedelta(hours=2))
    assert ("abandon launch", NEW) in world.effects
    assert world.groups[WORKERS].suspended_processes == {"Launch"}
    assert world.groups[WORKERS].launch_suspended_until is None


def test_regrow_never_resumes_launches_that_the_operator_suspended_later() -> None:
    world = a_cluster()
    until = NOW + SETTINGS.launch_suspension
    world.groups[WORKERS] = replace(world.groups[WORKERS], launch_suspended_until=until)
    run_sweep(outside_of(world), SETTINGS, now=NOW + timedelta(seconds=50))
    assert world.groups[WORKERS].launch_suspended_until == until, (
        "another pass may be about to suspend it"
    )
    run_for(world, timedelta(minutes=3))
    assert world.groups[WORKERS].launch_suspended_until is None
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    run_for(world, timedelta(hours=2))
    assert world.groups[WORKERS].suspended_processes == {"Launch"}
