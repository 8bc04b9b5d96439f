"""Many workers die together. Only a death without proof, or the operator's limit, needs a slot."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.errors import RetryableError
from functions.reconcile.notify import MAX_SINGLE_ALERTS
from functions.settings import AlertLevel, Settings
from tests.faults.helpers.driving import Drive, one_pass, run_for, run_to_end
from tests.model.builders import LIMITED, ONE, SETTINGS, THREE, TWO, WORKERS, machine
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill, leave_group, settle

DEAD = [machine(number) for number in range(1, 25)]


def deaths(state: InstanceState = InstanceState.TERMINATED, *, announced: bool = True) -> World:
    world = a_cluster(workers=len(DEAD) + 2, pods_each=1)
    run_for(world, timedelta(minutes=15))
    kill(world, *DEAD, state=state)
    world.passes += [ReconcileRequest(one, f"EC2 says {state.value}") for one in DEAD if announced]
    return world


def assert_healed(world: World) -> None:
    assert (world.violations, world.cases, world.places, world.slot_waiters) == ([], {}, {}, [])
    assert not set(DEAD) & set(world.nodes)
    assert len(world.groups[WORKERS].members) == len(DEAD) + 2
    assert sum(what == "delete node" for what, _ in world.effects) == len(DEAD)


@pytest.mark.slow
@pytest.mark.parametrize("state", [InstanceState.TERMINATED, InstanceState.STOPPED])
def test_proven_deaths_are_all_tainted_in_their_first_pass(state: InstanceState) -> None:
    world = deaths(state)
    for request in world.passes[:]:
        one_pass(world, request)
    assert all(world.nodes[one].out_of_service for one in DEAD)
    run_to_end(world)
    assert_healed(world)
    assert world.alerts == []


def test_one_sweep_finds_all_proven_deaths_whose_events_were_lost() -> None:
    world = deaths(announced=False)
    Drive(world, SETTINGS, next_sweep=world.now).run(timedelta(seconds=10))
    assert not set(DEAD) & set(world.nodes)


def test_the_operators_limit_applies_to_proven_deaths_and_causes_one_alert() -> None:
    world = deaths()
    run_to_end(world, settings=LIMITED)
    assert world.most_in_flight == LIMITED.max_in_flight == 2
    assert_healed(world)
    assert len(world.alerts) == 1


def test_instances_that_ec2_has_forgotten_are_cleaned_up_two_at_a_time() -> None:
    world = deaths()
    for one in DEAD:
        del world.instances[one]
        leave_group(world, one)
    run_to_end(world)
    assert world.most_in_flight == SETTINGS.max_in_flight == 2
    assert_healed(world)


def two_in_slots_and_one_waiting() -> World:
    world = a_cluster(workers=4)
    kill(world, ONE, TWO, THREE)
    for one in (ONE, TWO, THREE):
        one_pass(world, ReconcileRequest(one, "EC2 says terminated"), LIMITED)
    settle(world)
    world.passes.clear()
    return world


def test_a_freed_slot_wakes_a_waiting_machine() -> None:
    world = two_in_slots_and_one_waiting()
    assert not world.nodes[THREE].out_of_service
    one_pass(world, ReconcileRequest(ONE, "its volumes may be detached"), LIMITED)
    (woken,) = world.passes
    one_pass(world, woken, LIMITED)
    assert world.nodes[THREE].out_of_service


def test_the_sweep_finds_a_waiting_machine_that_could_not_be_woken() -> None:
    world = two_in_slots_and_one_waiting()

    def refuse(call: Call) -> None:
        if call.method == "enqueue_now":
            raise RetryableError("SQS does not answer")

    world.before = refuse
    one_pass(world, ReconcileRequest(ONE, "its volumes may be detached"), LIMITED)
    assert (ONE in world.nodes, world.passes) == (False, [])
    world.before = lambda _: None
    world.later.clear()
    run_for(world, timedelta(seconds=10), settings=LIMITED)
    assert THREE not in world.nodes


def alerts_by_kind(world: World, settings: Settings, minutes: int) -> dict[str, int]:
    run_for(world, timedelta(minutes=minutes), settings=settings)
    kinds = [alert.split()[0] for alert, _ in world.alerts]
    return {kind: kinds.count(kind) for kind in kinds}


def test_an_operator_who_wants_every_alert_gets_a_few_and_one_message_for_the_rest() -> None:
    sent = alerts_by_kind(deaths(), replace(SETTINGS, alert_level=AlertLevel.ALL), minutes=4)
    assert list(sent.values()) == [MAX_SINGLE_ALERTS + 1] * 2


def test_volumes_that_stay_attached_to_all_dead_machines_cause_only_a_few_alerts() -> None:
    world = deaths()
    attached = dict(world.attachments)
    world.after = lambda _: world.attachments.update(attached)
    impatient = replace(SETTINGS, detach_deadline=timedelta(seconds=10))
    assert alerts_by_kind(world, impatient, minutes=2) == {
        "volumes-attached": MAX_SINGLE_ALERTS + 1
    }
