"""Regrow cordons and drains a worker for which AWS announces an event, despite any fault.

If the worker survives the event, Regrow returns it to service.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from itertools import takewhile

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from functions.domain.objects.notice import REBALANCE_VALID_FOR, Notice
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    EXCLUDED_LABEL,
    REGROW_ANNOTATIONS,
    InstanceId,
    InstanceState,
)
from functions.domain.policy.policy import Rebalance
from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from tests.faults.helpers.announced_workers import (
    DRAINING_ADVICE,
    EMPTIED,
    HALF_AN_HOUR,
    PODS,
    STORIES,
    UID,
    assert_clean,
    assert_harmed_once,
    of_the_one,
)
from tests.faults.helpers.driving import at, one_pass, run_for, run_to_end
from tests.model.builders import NOW, ONE, SETTINGS, TARGET_GROUP, TWO, WORKERS, machine
from tests.model.world import Call, Crash, World
from tests.model.worlds import a_cluster, interrupt, let_go, recommend, schedule, settle

IGNORING_ADVICE = replace(SETTINGS, policy=replace(SETTINGS.policy, rebalance=Rebalance.IGNORE))


def calls_of(name: str) -> list[Call]:
    world = a_cluster(3, volumes=False)
    STORIES[name](world, True)
    return world.calls


def points() -> list[tuple[str, int]]:
    """Return the calls of all stories at which to inject a fault.

    Skip a call if an earlier call had the same neighbours, because all passes for a waiting machine
    are alike. Stop when a case opens, because the tests for a dead worker cover the rest.
    """
    found: list[tuple[str, int]] = []
    told: set[tuple[str, ...]] = set()
    for name in STORIES:
        calls = list(takewhile(lambda call: call.method != "open_case", calls_of(name)))
        for index, call in enumerate(calls):
            around = tuple(one.method for one in calls[max(0, index - 2) : index + 2])
            if around not in told:
                told.add(around)
                found.append((name, call.number))
    return found


POINTS = points()


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize(("name", "number"), POINTS)
def test_a_function_killed_at_any_call_does_not_change_the_outcome(
    name: str, number: int, side: str
) -> None:
    world = a_cluster(3, volumes=False)
    setattr(world, side, at(number, Crash()))
    STORIES[name](world, True)


@pytest.mark.parametrize(("name", "number"), POINTS)
def test_a_single_failed_call_does_not_change_the_outcome(name: str, number: int) -> None:
    error: type[RegrowError] = (RetryableError, ConfigurationError, ConflictError)[number % 3]
    world = a_cluster(3, volumes=False)
    world.before = at(number, error("it did not work"))
    STORIES[name](world, True)


@pytest.mark.parametrize(("name", "number"), POINTS)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(name: str, number: int) -> None:
    world = a_cluster(3, volumes=False)
    world.after = at(number, RetryableError("the connection was closed"))
    STORIES[name](world, True)


@pytest.mark.parametrize(("name", "number"), POINTS)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(
    name: str, number: int
) -> None:
    looks = [ReconcileRequest(ONE, "the other pass")]
    drains = {"advice that drains": DRAINING_ADVICE}.get(name, SETTINGS)
    world = a_cluster(3, volumes=False)

    def other_pass(call: Call) -> None:
        if call.number == number:
            one_pass(world, looks[0], drains)
            settle(world)

    world.before = other_pass
    STORIES[name](world, True)


@pytest.mark.parametrize("name", ["spot", "maintenance", "maintenance moved"])
def test_with_no_event_at_all_the_sweep_finds_what_ec2_lists(name: str) -> None:
    STORIES[name](a_cluster(3, volumes=False), False)


@pytest.mark.parametrize("name", STORIES)
def test_events_that_arrive_five_times_have_their_effect_once(name: str) -> None:
    world = a_cluster(3, volumes=False)
    seen: set[ReconcileRequest] = set()

    def double(_: Call) -> None:
        for request in set(world.passes) - seen:
            seen.add(request)
            world.passes += [request] * 4

    world.before = double
    STORIES[name](world, True)


def test_recommendations_change_nothing_if_the_operator_ignores_them() -> None:
    world = a_cluster(3, volumes=False)
    notice = recommend(world, ONE)
    world.passes += [ReconcileRequest(ONE, "Spot", notice=notice)] * 3
    run_for(world, timedelta(minutes=5), settings=IGNORING_ADVICE)
    assert (world.effects, world.history, world.later) == ([], [], [])


def test_a_worker_is_uncordoned_when_the_operator_begins_to_ignore_recommendations() -> None:
    world = a_cluster(3, volumes=False)
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=recommend(world, ONE)))
    run_for(world, timedelta(minutes=2))
    run_for(world, timedelta(minutes=2), settings=IGNORING_ADVICE)
    assert_clean(world)


@pytest.mark.parametrize("announce", [interrupt, recommend])
def test_spot_events_about_an_on_demand_instance_change_nothing(
    announce: Callable[[World, InstanceId], Notice],
) -> None:
    world = a_cluster(3, volumes=False)
    notice = announce(world, ONE)
    world.interrupted.clear()
    world.instances[ONE] = replace(world.instances[ONE], is_spot=False)
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=notice))
    run_for(world, timedelta(minutes=5))
    assert (world.effects, world.history) == ([], [])


@pytest.mark.slow
@given(st.data())
@settings(max_examples=25, deadline=None, suppress_health_check=[HealthCheck.too_slow])
def test_announcements_in_any_order_and_number_cause_one_drain(data: st.DataObject) -> None:
    world = a_cluster(3, volumes=False)
    notices = [
        recommend(world, ONE),
        interrupt(world, ONE),
        schedule(world, ONE, NOW + HALF_AN_HOUR),
        None,
    ]
    looks = data.draw(st.lists(st.sampled_from(notices), min_size=1, max_size=8))
    world.passes += [
        ReconcileRequest(ONE, f"message {number}", notice=notice)
        for number, notice in enumerate(looks)
    ]
    run_to_end(world, choose=lambda waiting: data.draw(st.integers(0, len(waiting) - 1)))
    run_for(world, timedelta(minutes=4))
    run_to_end(world)
    assert_harmed_once(world)
    assert world.lost == []
    assert ONE not in world.nodes


def refusing(world: World, *methods: str, service: str = "") -> None:
    def refuse(call: Call) -> None:
        if call.method in methods or call.service == service:
            raise RetryableError(f"{call.service} does not answer")

    world.before = refuse


def test_an_interrupted_spot_machine_is_drained_while_dynamodb_does_not_answer() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, service="table")
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    run_for(world, timedelta(minutes=2))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])
    world.before = lambda _: None
    run_for(world, timedelta(minutes=4))
    assert_harmed_once(world)
    assert world.lost == []
    assert ONE not in world.nodes


def test_a_spot_machine_is_drained_in_time_after_a_minute_without_the_api_server() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, service="kubernetes")
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    run_for(world, timedelta(minutes=1))
    assert world.effects == []
    world.before = lambda _: None
    run_for(world, timedelta(minutes=5))
    assert_harmed_once(world)
    assert world.lost == []
    assert ONE not in world.nodes


def test_a_drain_for_maintenance_continues_while_ec2_returns_no_scheduled_events() -> None:
    world = a_cluster(3, volumes=False)
    world.passes.append(
        ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, NOW + HALF_AN_HOUR))
    )
    world.budgeted.add("web-1-0")
    run_for(world, timedelta(minutes=2))
    refusing(world, "scheduled_events", "all_scheduled_events")
    run_for(world, timedelta(minutes=5))
    assert world.nodes[ONE].unschedulable
    assert ("restore", UID) not in world.effects
    world.budgeted.clear()
    run_for(world, timedelta(minutes=1))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])
    schedule(world, ONE, NOW + HALF_AN_HOUR, "[Canceled] ")
    world.before = lambda _: None
    run_for(world, timedelta(minutes=2))
    assert_harmed_once(world)
    assert_clean(world)


def test_a_pod_with_local_data_stays_through_a_mere_reboot():
    world = a_cluster(3, volumes=False)
    kept = next(pod for pod in world.pods if pod.name == "web-1-0")
    world.pods[replace(kept, local_data=True)] = world.pods.pop(kept)
    world.passes.append(
        ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, NOW + HALF_AN_HOUR))
    )
    run_for(world, timedelta(minutes=40))
    assert [uid for what, uid in world.effects if what == "evict pod"] == ["uid-of-web-1-1"]
    assert world.alerts == []


def test_no_drain_for_maintenance_begins_while_ec2_does_not_confirm_the_event() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, "scheduled_events", "all_scheduled_events")
    world.passes.append(
        ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, NOW + HALF_AN_HOUR))
    )
    run_for(world, timedelta(minutes=3))
    assert world.effects == []
    world.before = lambda _: None
    run_for(world, timedelta(minutes=2))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])


@pytest.mark.parametrize("first", [recommend, interrupt])
def test_a_node_that_the_operator_had_cordoned_stays_cordoned_afterwards(
    first: Callable[[World, InstanceId], Notice],
) -> None:
    world = a_cluster(3, volumes=False)
    world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=True)
    world.cordoned_by_people.add(UID)
    notice = first(world, ONE)
    # AWS does not interrupt the instance after all.
    world.interrupted.clear()
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=notice))
    run_for(world, timedelta(minutes=1))
    world.now = NOW + REBALANCE_VALID_FOR
    run_for(world, timedelta(minutes=2))
    there = world.nodes[ONE]
    assert there.unschedulable
    assert REGROW_ANNOTATIONS.isdisjoint(there.annotations)
    assert EXCLUDED_LABEL not in there.labels


def test_a_spot_machine_returns_to_service_if_aws_does_not_interrupt_it_after_all() -> None:
    world = a_cluster(3, volumes=False)
    world.hooks[WORKERS] = ()
    notice = interrupt(world, ONE)
    # Move the deadline, so that the fake world does not interrupt the instance.
    world.interrupted[ONE] = replace(notice, until=NOW + timedelta(days=1))
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=notice))
    run_for(world, timedelta(minutes=2))
    assert of_the_one(world) == sorted([("cordon", UID), *EMPTIED])
    world.interrupted.clear()
    run_for(world, timedelta(minutes=11))
    assert_clean(world)


def test_a_spot_instance_that_was_stopped_and_started_forgets_its_old_interruption() -> None:
    world = a_cluster(3, volumes=False)
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE, "stop")))
    run_for(world, timedelta(minutes=4))
    assert world.nodes[ONE].out_of_service
    started = replace(
        world.instances[ONE],
        state=InstanceState.RUNNING,
        address="10.77.1.1",
        launched_at=world.now,
    )
    world.instances[ONE] = started
    world.nodes[ONE] = replace(world.nodes[ONE], ready=True, resource_version="70")
    run_for(world, timedelta(minutes=3))
    assert_harmed_once(world)
    assert_clean(world)


def two_announcements(world: World, *announce: Callable[[World], ReconcileRequest]) -> World:
    for one in announce:
        world.passes.append(one(world))
        run_for(world, timedelta(seconds=20))
    return world


def by_advice(world: World) -> ReconcileRequest:
    return ReconcileRequest(ONE, "advice", notice=recommend(world, ONE))


def by_spot(world: World) -> ReconcileRequest:
    return ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE))


def by_maintenance(world: World) -> ReconcileRequest:
    return ReconcileRequest(ONE, "Health", notice=schedule(world, ONE, world.now + HALF_AN_HOUR))


def by_hook(world: World) -> ReconcileRequest:
    let_go(world, ONE)
    return ReconcileRequest(ONE, "its group terminates it")


PAIRS = {
    "advice, then Spot": (by_advice, by_spot),
    "Spot, then advice": (by_spot, by_advice),
    "maintenance, then Spot": (by_maintenance, by_spot),
    "Spot, then maintenance": (by_spot, by_maintenance),
    "maintenance, then hook": (by_maintenance, by_hook),
    "hook, then maintenance": (by_hook, by_maintenance),
    "hook, then Spot": (by_hook, by_spot),
    "Spot, then hook": (by_spot, by_hook),
    "advice, then hook": (by_advice, by_hook),
    "hook, then advice": (by_hook, by_advice),
}


@pytest.mark.parametrize("name", PAIRS)
def test_two_announcements_about_one_machine_cause_one_drain(name: str) -> None:
    world = two_announcements(a_cluster(4, volumes=False), *PAIRS[name])
    run_for(world, timedelta(minutes=5))
    run_to_end(world)
    assert_harmed_once(world)
    assert world.alerts == []
    assert world.lost == []
    assert set(EMPTIED) <= set(world.effects)
    assert ONE not in world.nodes
    assert (world.cases, world.places) == ({}, {})


@pytest.mark.parametrize("name", [name for name in PAIRS if "Spot" in name])
def test_the_earlier_of_two_deadlines_counts_and_one_alert_names_the_remaining_pod(
    name: str,
) -> None:
    world = a_cluster(4, volumes=False)
    world.budgeted.add("web-1-0")
    two_announcements(world, *PAIRS[name])
    run_for(world, timedelta(minutes=12))
    assert world.violations == []
    assert [alert for alert, _ in world.alerts] == [f"drain-timed-out {ONE}"]
    assert "default/web-1-0" in world.alerts[0][1]
    assert ONE not in world.nodes


def test_a_machine_is_drained_and_released_although_it_cannot_be_deregistered() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, "deregister")
    world.passes.append(by_hook(world))
    run_for(world, timedelta(minutes=25))
    assert world.violations == []
    assert ("complete hook", ONE) in world.effects
    assert {("evict pod", pod) for pod in PODS} <= set(world.effects)


def test_a_machine_is_drained_and_released_although_lifecycle_heartbeats_fail() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, "heartbeat")
    world.passes.append(by_hook(world))
    run_for(world, timedelta(minutes=2))
    assert_harmed_once(world)
    assert ("complete hook", ONE) in world.effects
    assert "count heartbeat_failed" in [what for what, _ in world.told]


def test_a_machine_that_an_operator_excludes_from_load_balancers_returns_to_its_target_groups() -> (
    None
):
    world = a_cluster(3, volumes=False)
    world.nodes[ONE] = replace(world.nodes[ONE], labels={EXCLUDED_LABEL: "true"})
    world.passes.append(by_maintenance(world))
    run_for(world, timedelta(minutes=2))
    assert (ONE, TARGET_GROUP) not in world.targets
    schedule(world, ONE, NOW + HALF_AN_HOUR, "[Canceled] ")
    run_for(world, timedelta(minutes=2))
    assert (ONE, TARGET_GROUP) in world.targets
    assert EXCLUDED_LABEL in world.nodes[ONE].labels
    assert not world.nodes[ONE].unschedulable


def test_a_spot_machine_is_drained_although_it_cannot_be_deregistered() -> None:
    world = a_cluster(3, volumes=False)
    refusing(world, "deregister")
    world.passes.append(by_spot(world))
    run_for(world, timedelta(minutes=4))
    assert world.lost == []


def test_unfinished_requests_delay_evictions_by_at_most_a_third_of_the_time() -> None:
    world = a_cluster(3, volumes=False)
    world.requests_take = timedelta(hours=1)
    world.passes.append(by_spot(world))
    run_for(world, timedelta(seconds=30))
    assert not {("evict pod", pod) for pod in PODS} & set(world.effects)
    run_for(world, timedelta(seconds=20))
    assert {("evict pod", pod) for pod in PODS} <= set(world.effects)


def test_a_joining_machine_continues_to_join_despite_a_recommendation() -> None:
    """In a group without a launch hook, a machine is in service before it has a Node."""
    world = a_cluster(3, volumes=False)
    new = machine(0x105)
    workers = world.groups[WORKERS]
    launched_at = world.now - timedelta(seconds=5)
    world.instances[new] = replace(
        world.instances[TWO], id=new, address="10.77.1.105", launched_at=launched_at
    )
    world.groups[WORKERS] = replace(
        workers, members=(*workers.members, replace(workers.members[0], id=new)), desired=4
    )
    world.passes += [
        ReconcileRequest(new, "it is launched"),
        ReconcileRequest(new, "advice", notice=recommend(world, new)),
    ]
    run_for(world, timedelta(minutes=5))
    assert new in world.nodes
    assert not world.joins[new].is_open
    assert world.nodes[new].unschedulable, "once it has joined, the advice counts"
