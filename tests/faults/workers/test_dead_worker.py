"""A dead worker's case has the same result despite any fault, and repeats no harmful action."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from functions.domain.machine.facts import Absent
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.errors import ConfigurationError, ConflictError, RegrowError, RetryableError
from tests.faults.helpers.dead_workers import (
    FIRST_LOOK,
    a_death,
    a_stop,
    assert_healed,
    starts_again,
)
from tests.faults.helpers.driving import at, one_pass, run_for, run_to_end, with_another_pass_at
from tests.model.builders import CLUSTER, ONE, TWO, WORKERS, machine, node, pause
from tests.model.world import Call, Crash
from tests.model.worlds import a_cluster, kill, settle


def calls_of_an_undisturbed_case() -> list[Call]:
    world = a_death()
    run_to_end(world, sweeps=False)
    return world.calls


CALLS = calls_of_an_undisturbed_case()
NUMBERS = range(1, len(CALLS) + 1)


def test_a_dead_worker_is_healed_with_no_alert_and_within_a_minute() -> None:
    world = a_death()
    started = world.now
    run_to_end(world, sweeps=False)
    assert_healed(world)
    assert world.alerts == []
    assert world.now - started < timedelta(minutes=1)


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_dead_worker_is_healed_although_a_function_is_killed_at_any_call(
    number: int, side: str
) -> None:
    world = a_death()
    setattr(world, side, at(number, Crash()))
    run_to_end(world)
    assert_healed(world)


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError, ConflictError])
@pytest.mark.parametrize("number", NUMBERS)
def test_a_single_failed_call_does_not_change_the_outcome(
    number: int, error: type[RegrowError]
) -> None:
    world = a_death()
    world.before = at(number, error("it did not work"))
    run_to_end(world)
    assert_healed(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(number: int) -> None:
    world = a_death()
    world.after = at(number, RetryableError("the connection was closed"))
    run_to_end(world)
    assert_healed(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(number: int) -> None:
    world = with_another_pass_at(number, a_death(), ReconcileRequest(ONE, "the other pass"))
    run_to_end(world)
    assert_healed(world)


@pytest.mark.parametrize("number", NUMBERS)
def test_a_pass_that_was_frozen_and_goes_on_after_the_end_harms_nothing(number: int) -> None:
    world = a_death()

    def everything_else(call: Call) -> None:
        if call.number == number:
            world.before = lambda _: None
            world.passes.append(FIRST_LOOK)
            run_to_end(world)

    world.before = everything_else
    run_to_end(world)
    assert_healed(world)


def test_two_passes_at_once_in_threads_come_to_the_same_end() -> None:
    world = a_death()
    with ThreadPoolExecutor(2) as together:
        passes = [together.submit(one_pass, world, FIRST_LOOK) for _ in range(2)]
    assert [one.exception() for one in passes] == [None, None]
    settle(world)
    run_to_end(world)
    assert_healed(world)


@pytest.mark.parametrize("service", ["ec2", "autoscaling", "kubernetes", "table"])
@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
def test_nothing_is_changed_while_a_service_is_out_of_reach_and_all_heals_when_it_is_back(
    service: str, error: type[RegrowError]
) -> None:
    world = a_death()

    def out_of_reach(call: Call) -> None:
        if call.service == service:
            raise error(f"{service} does not answer")

    world.before = out_of_reach
    run_for(world, timedelta(minutes=10))
    assert (world.effects, world.cases) == ([], {})
    world.before = lambda _: None
    run_for(world, timedelta(minutes=5))
    assert_healed(world)


def test_in_a_wrong_region_nothing_happens_and_one_alert_is_sent() -> None:
    world = a_death(workers=3)
    there = dict(world.instances)
    world.instances.clear()
    run_for(world, timedelta(minutes=30))
    assert (world.effects, world.cases) == ([], {})
    assert [alert for alert, _ in world.alerts] == ["sweep-stopped"]
    assert "wrong region or account" in world.alerts[0][1]
    world.instances.update(there)
    run_for(world, timedelta(minutes=5))
    assert world.cases == {}
    assert ONE not in world.nodes


@pytest.mark.parametrize("of", [CLUSTER, WORKERS, ONE])
def test_a_paused_machine_is_left_alone_until_the_pause_is_over_and_then_healed(of: str) -> None:
    world = a_death()
    world.pauses[of] = pause(of, minutes=30)
    run_for(world, timedelta(minutes=29))
    assert (world.effects, world.cases) == ([], {})
    assert [alert for alert, _ in world.alerts] == [f"action-postponed {ONE}"]
    run_for(world, timedelta(minutes=5))
    assert_healed(world)


def test_with_no_event_at_all_the_sweep_heals() -> None:
    world = a_death()
    world.passes.clear()
    run_for(world, timedelta(minutes=3))
    assert_healed(world)


def test_a_machine_that_ec2_has_forgotten_is_healed_by_its_record() -> None:
    world = a_cluster()
    # Run until Regrow's record of the machine is old enough to be trusted.
    run_for(world, timedelta(minutes=15))
    del world.instances[ONE]
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], members=(world.groups[WORKERS].members[1],)
    )
    run_for(world, timedelta(minutes=3))
    assert ONE not in world.nodes
    assert (world.cases, world.violations) == ({}, [])
    assert ("delete node", f"uid-of-{ONE}") in world.effects


@pytest.mark.parametrize("ec2_says", ["terminated, without tags", "nothing"])
def test_a_node_recreated_with_the_certificate_of_a_dead_machine_is_deleted_and_reported(
    ec2_says: str,
) -> None:
    world = a_cluster(3, volumes=False)
    run_for(world, timedelta(minutes=15))
    kill(world, ONE)
    run_for(world, timedelta(minutes=20))
    assert (ONE in world.nodes, world.cases, world.alerts) == (False, {}, [])
    world.instances[ONE] = replace(world.instances[ONE], tags={})
    if ec2_says == "nothing":
        del world.instances[ONE]
    for again in range(2):
        world.nodes[ONE] = node(ONE, uid=f"forged-{again}", created_at=world.now)
        run_for(world, timedelta(minutes=10))
        assert (ONE in world.nodes, world.cases) == (False, {})
    assert [alert for alert, _ in world.alerts] == ["certificate-in-use"]
    assert world.violations == []


def test_a_node_that_a_restored_etcd_brings_back_is_deleted_without_an_alert() -> None:
    world = a_cluster(3, volumes=False)
    run_for(world, timedelta(minutes=15))
    was = world.nodes[ONE]
    kill(world, ONE)
    run_for(world, timedelta(minutes=20))
    world.nodes[ONE] = was
    run_for(world, timedelta(minutes=10))
    assert (ONE in world.nodes, world.cases, world.alerts) == (False, {}, [])


def test_volumes_that_never_detach_keep_the_node_and_cause_one_alert() -> None:
    world = a_death()
    world.attachments["csi-stuck"] = ONE
    world.after = lambda _: world.attachments.update({"csi-stuck": ONE})
    run_for(world, timedelta(minutes=30))
    assert ONE in world.nodes
    assert world.nodes[ONE].out_of_service
    assert [alert for alert, _ in world.alerts] == [f"volumes-attached {ONE}"]
    assert world.places == {}, "it waits for a person, and no other machine for it"
    world.after = lambda _: None
    run_for(world, timedelta(minutes=5))
    assert_healed(world)


def test_a_stopped_machine_keeps_its_node_and_gets_it_back_when_it_starts() -> None:
    starts_again(a_stop())


def test_another_node_of_the_same_name_is_not_harmed_by_a_plan_made_for_the_old_one() -> None:
    world = a_death()
    uid = "uid-of-the-new-one"

    def renamed(call: Call) -> None:
        if call.method == "fence":
            world.before = lambda _: None
            world.nodes[ONE] = replace(world.nodes[ONE], uid=uid, resource_version="1")

    world.before = renamed
    one_pass(world, FIRST_LOOK)
    assert [effect for effect in world.effects if effect[1] == uid] == []
    assert not world.nodes[ONE].out_of_service


def test_a_clean_up_ends_although_somebody_else_completed_the_lifecycle_hook() -> None:
    world = a_death()

    def complete_by_another(call: Call) -> None:
        if call.method == "complete_hooks":
            left = tuple(member for member in world.groups[WORKERS].members if member.id != ONE)
            world.groups[WORKERS] = replace(world.groups[WORKERS], members=left)

    world.before = complete_by_another
    run_to_end(world)
    assert (world.cases, world.violations) == ({}, [])
    assert isinstance(world.nodes.get(ONE, Absent()), Absent)


def test_an_instance_of_no_group_is_left_alone() -> None:
    world = a_cluster()
    stranger = machine(0x999)
    world.instances[stranger] = replace(
        world.instances[ONE], id=stranger, state=InstanceState.TERMINATED, tags={}
    )
    world.passes.append(ReconcileRequest(stranger, "EC2 says terminated"))
    run_for(world, timedelta(minutes=3))
    assert (world.effects, world.cases, world.history) == ([], {}, [])


LOOKS = st.lists(
    st.sampled_from([ONE, TWO, InstanceId("i-00000000000000003")]), min_size=1, max_size=8
)


@pytest.mark.slow
@given(st.data(), LOOKS)
@settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])
def test_reconcile_requests_in_any_order_and_number_have_the_same_outcome(
    data: st.DataObject, looks: list[InstanceId]
) -> None:
    world = a_death()
    world.passes += [ReconcileRequest(one, f"message {number}") for number, one in enumerate(looks)]
    run_to_end(world, choose=lambda waiting: data.draw(st.integers(0, len(waiting) - 1)))
    assert_healed(world)
