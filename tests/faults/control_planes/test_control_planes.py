"""The control planes recover despite any fault, and the quorum of etcd is never at risk."""

from __future__ import annotations

import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from itertools import count
from threading import Barrier, Event

import pytest

from functions.control_planes.control_plane_pass import run_control_plane_pass
from functions.domain.objects.requests import ALL_CONTROL_PLANES as LINE
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState, Pod, Transition
from functions.errors import ConfigurationError, RegrowError, RetryableError
from tests.faults.helpers.control_planes import (
    FIRST,
    SECOND,
    THIRD,
    a_death,
    assert_healed,
    assert_whole,
    dies_on_its_way,
    effects_on_control_planes,
    is_learner,
    is_voter,
    leaving,
    member_of,
    replacements,
    stop_when,
    until_rest,
)
from tests.faults.helpers.driving import at, one_pass, run_for, run_to_end, with_another_pass_at
from tests.model.builders import CLUSTER, NOW, ONE, ONLY_ASKED, SETTINGS, machine, pause, said
from tests.model.etcds import address, etcd_member, unstarted
from tests.model.fakes import outside_of
from tests.model.fakes.commands import FakeCommands
from tests.model.upkeep import QUOTA
from tests.model.world import Call, Crash, World
from tests.model.worlds import (
    API_TARGET_GROUP,
    CONTROL_PLANES,
    a_cluster,
    interrupt,
    kill,
    launch,
    leave_group,
    listed_as,
)

FEW = timedelta(minutes=4)


def calls_of_an_undisturbed_case() -> list[Call]:
    world = a_death()
    run_to_end(world, sweeps=False)
    assert_healed(world)
    return world.calls


READS = frozenset({
    "groups", "instances", "instance", "all_scheduled_events", "spot_interruptions", "nodes",
    "node",
    "pods_on",
    "static_pods", "attachments_of", "health", "targets", "cases", "records", "joins", "pauses",
    "load_instance_state",
    "membership",
    "stored_snapshot", "last_control_plane_pass", "snapshot_begun", "snapshot", "etcd", "admission",
    "lasting_snapshot",
})  # fmt: skip
CALLS = calls_of_an_undisturbed_case()
NUMBERS = [call.number for call in CALLS]
# Some faults are injected only at writes, because a read changes nothing.
WRITES = [call.number for call in CALLS if call.method not in READS]


def order(world: World, *effects: tuple[str, str]) -> list[int]:
    return [world.effects.index(effect) for effect in effects]


def test_a_dead_control_plane_is_replaced_with_no_alert_and_within_a_minute() -> None:
    world = a_death()
    run_to_end(world, sweeps=False)
    assert_healed(world)
    assert world.alerts == []
    assert world.now - NOW < timedelta(minutes=1)


def test_a_dead_control_plane_is_cleaned_up_in_order_before_its_replacement_joins() -> None:
    world = a_death()
    run_to_end(world, sweeps=False)
    (new,) = replacements(world)
    steps = [("deregister", FIRST), ("fence", f"uid-of-{FIRST}"), ("remove member", FIRST)]
    steps += [
        ("delete node", f"uid-of-{FIRST}"),
        ("complete hook", FIRST),
        ("mint", new),
        ("complete hook", new),
    ]
    assert order(world, *steps) == sorted(order(world, *steps))


@pytest.mark.parametrize("victim", [FIRST, SECOND, THIRD])
@pytest.mark.parametrize("control_planes", [3, 4, 5, 7])
def test_any_dead_control_plane_is_replaced_in_groups_of_three_to_seven(
    control_planes: int, victim: InstanceId
) -> None:
    world = a_death(control_planes, victim)
    run_to_end(world, sweeps=False)
    assert_whole(world, control_planes)


def test_queued_reconcile_requests_that_an_earlier_pass_has_covered_are_skipped() -> None:
    world = a_cluster(1, volumes=False, control_planes=3)

    def taken(due_s: int) -> bool:
        before = len(world.calls)
        one_pass(world, ReconcileRequest(LINE, "a wait is over", due_s=due_s))
        return [call.method for call in world.calls[before:]] != ["last_control_plane_pass"]

    now_s = int(NOW.timestamp())
    assert taken(now_s)
    assert not taken(now_s)
    assert taken(now_s + 1)
    world.before = blind
    world.now += timedelta(minutes=1)
    assert taken(now_s + 60)
    world.before = lambda _: None
    assert taken(now_s + 60), "the one before has learnt nothing"
    kill(world, SECOND)
    world.now += timedelta(minutes=1)
    assert taken(now_s + 120)
    assert ("remove member", SECOND) in world.effects
    assert taken(now_s + 120), "the one before had no turn left for the others"


def blind(call: Call) -> None:
    if call.service == "kubernetes":
        raise RetryableError("the API server does not answer")


def test_a_leader_that_dies_is_healed_with_no_alert_although_an_election_takes_its_time() -> None:
    world = a_death()
    world.elected_at = world.now + timedelta(seconds=5)
    run_to_end(world, sweeps=False)
    assert_healed(world)
    assert world.alerts == []


def test_with_no_event_at_all_the_sweep_heals() -> None:
    world = a_death()
    world.passes.clear()
    run_for(world, FEW)
    assert_healed(world)


def test_a_replacement_with_the_address_of_the_dead_joins_as_itself() -> None:
    world = a_death()
    new = machine(0xE1)
    launch(world, new, group_name=CONTROL_PLANES)
    world.instances[new] = replace(world.instances[new], address=address(0xC1))
    run_for(world, timedelta(seconds=30))
    assert ("remove member", FIRST) in world.effects
    assert ("mint", new) in world.effects
    assert world.violations == []


SIDES = [("before", number) for number in NUMBERS] + [("after", number) for number in WRITES]


@pytest.mark.parametrize(("side", "number"), SIDES)
def test_a_control_plane_is_replaced_although_a_function_is_killed_at_any_call(
    side: str, number: int
) -> None:
    world = a_death()
    setattr(world, side, at(number, Crash()))
    until_rest(world)
    assert_healed(world)


ERRORS = [(RetryableError, number) for number in NUMBERS] + [
    (ConfigurationError, number) for number in WRITES[::2]
]


@pytest.mark.parametrize(("error", "number"), ERRORS)
def test_a_single_failed_call_does_not_change_the_outcome(
    error: type[RegrowError], number: int
) -> None:
    world = a_death()
    world.before = at(number, error("it did not work"))
    until_rest(world)
    assert_healed(world)


@pytest.mark.parametrize("number", WRITES)
def test_a_call_whose_answer_is_lost_is_made_again_without_harm(number: int) -> None:
    world = a_death()
    world.after = at(number, RetryableError("the connection was closed"))
    until_rest(world)
    assert_healed(world)


@pytest.mark.parametrize("number", WRITES)
def test_a_second_pass_between_any_two_calls_of_the_first_does_no_harm(number: int) -> None:
    """A FIFO message group delivers one reconcile request at a time.

    Two passes can still overlap if SQS delivers a request again while a function hangs.
    """
    world = with_another_pass_at(number, a_death(), ReconcileRequest(LINE, "the other pass"))
    until_rest(world)
    assert_healed(world)


@pytest.mark.parametrize("seed", range(100))
def test_ten_events_in_any_order_remove_one_control_plane_at_a_time(seed: int) -> None:
    chance = random.Random(seed)  # noqa: S311 - a seed makes the order the same each time
    world = a_cluster(1, volumes=False, control_planes=5)
    victims = chance.sample([machine(0xC0 + number) for number in range(1, 6)], 2)
    kill(world, *victims)
    about = [*victims, *victims, *(machine(0xC0 + number) for number in range(1, 6)), LINE]
    events = [ReconcileRequest(one, f"event {number}") for number, one in enumerate(about)] * 2
    chance.shuffle(events)
    world.passes += events
    run_to_end(world, choose=lambda waiting: chance.randrange(len(waiting)))
    assert_whole(world, 5)
    assert world.most_control_planes_in_flight == 1
    assert world.alerts == []


def test_a_dead_control_plane_is_removed_before_a_new_one_joins() -> None:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=4)
    new = machine(0xDD)
    launch(world, new, group_name=CONTROL_PLANES)
    kill(world, SECOND)
    world.passes.append(ReconcileRequest(SECOND, "EC2 says terminated"))
    run_to_end(world, sweeps=False)
    assert order(world, ("remove member", SECOND), ("mint", new)) == sorted(
        order(world, ("remove member", SECOND), ("mint", new))
    )
    assert_whole(world, 4)


@pytest.mark.parametrize("wanted", [4, 5, 7])
def test_new_control_planes_join_one_after_the_other(wanted: int) -> None:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=wanted)
    joining = []

    def count(_: Call) -> None:
        joining.append(sum(record.is_open for record in world.joins.values()))

    world.before = count
    run_for(world, timedelta(minutes=5))
    assert_whole(world, wanted)
    assert max(joining) == 1


def test_two_dead_control_planes_of_five_are_replaced_one_after_the_other() -> None:
    world = a_death(5, FIRST, SECOND)
    run_to_end(world)
    assert_whole(world, 5)
    assert world.most_control_planes_in_flight == 1
    assert world.alerts == []


def test_one_pass_removes_only_one_of_two_dead_etcd_members() -> None:
    world = a_death(5, FIRST, SECOND)
    run_control_plane_pass(
        ReconcileRequest(LINE, "a test"), outside_of(world), SETTINGS, lambda: world.now
    )
    assert [what for what, _ in world.effects].count("remove member") == 1


def a_death_beside_a_stuck_join() -> tuple[World, InstanceId]:
    """Kill one of five control planes, keep its replacement a learner, and then kill SECOND."""
    world = a_death(5)
    learner = stop_when(world, is_learner)
    world.stuck.add(learner)
    kill(world, SECOND)
    world.passes.append(ReconcileRequest(SECOND, "EC2 says terminated"))
    return world, learner


@pytest.mark.slow
def test_a_stuck_join_is_given_up_although_a_dead_control_plane_waits_for_its_end() -> None:
    world, learner = a_death_beside_a_stuck_join()
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=15))
    assert ("abandon launch", learner) in world.effects
    assert_whole(world, 5)


def test_a_dead_learner_is_removed_while_the_machine_that_waits_for_it_holds_the_only_slot() -> (
    None
):
    world, learner = a_death_beside_a_stuck_join()
    run_for(world, timedelta(seconds=30))
    assert set(world.cases) >= {SECOND}
    world.instances[learner] = replace(
        world.instances[learner], state=InstanceState.TERMINATED, address=None
    )
    listed_as(world, learner, "Terminating:Wait")
    run_for(world, timedelta(minutes=10))
    assert_whole(world, 5)


def a_finalizer_holds_its_node(world: World) -> None:
    world.finalized.add(f"uid-of-{FIRST}")


def a_pod_comes_back_to_its_node(world: World) -> None:
    """Keep recreating a pod on FIRST that tolerates every taint and belongs to no DaemonSet."""
    made = count()

    def make(call: Call) -> None:
        if (
            call.method == "pods_on"
            and FIRST in world.nodes
            and not any(pod.name == "operator" for pod in world.pods)
        ):
            world.pods[
                Pod("kube-system", "operator", f"uid-of-operator-{next(made)}", finished=False)
            ] = FIRST

    world.before = make


def no_node_may_be_deleted(world: World) -> None:
    def deny(call: Call) -> None:
        if call.method == "delete_node":
            raise RetryableError("an admission webhook denied the request")

    world.before = deny


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [3, 5])
@pytest.mark.parametrize(
    "hinder", [a_finalizer_holds_its_node, a_pod_comes_back_to_its_node, no_node_may_be_deleted]
)
def test_control_planes_are_replaced_while_an_earlier_clean_up_cannot_finish(
    hinder: Callable[[World], None], control_planes: int
) -> None:
    world = a_death(control_planes)
    hinder(world)
    run_for(world, timedelta(minutes=20))
    kill(world, SECOND)
    run_for(world, timedelta(minutes=20))
    assert len(replacements(world)) == len(world.etcd) - control_planes + 2 == 2
    assert all(member.voter and member.healthy for member in world.etcd.values())


@pytest.mark.slow
def test_a_replacement_joins_while_another_lifecycle_hook_keeps_the_dead_machine() -> None:
    world = a_death()
    world.held_by_others.add(FIRST)
    run_for(world, timedelta(minutes=10))
    (new,) = replacements(world)
    assert new in world.serving
    assert world.violations == []


@pytest.mark.slow
def test_two_dead_control_planes_of_three_cause_one_alert_that_names_the_run_book() -> None:
    world = a_death(3, FIRST, SECOND)
    run_for(world, timedelta(minutes=20), settings=ONLY_ASKED)
    assert effects_on_control_planes(world) == []
    assert world.cases == {}
    ((alert, text),) = [told for told in world.alerts if told[0] != "sweep-stopped"]
    assert alert == "etcd-quorum-lost"
    assert "1 of 3 voters answer" in text
    assert "regrow runbook etcd" in text
    assert "snapshots/etcd/the-first.db" in text


def test_healing_continues_when_etcd_has_a_quorum_again() -> None:
    world = a_death(3, FIRST, SECOND)
    run_for(world, FEW, settings=ONLY_ASKED)
    world.instances[SECOND] = replace(
        world.instances[SECOND], state=InstanceState.RUNNING, address=address(0xC2)
    )
    world.nodes[SECOND] = replace(world.nodes[SECOND], ready=True)
    listed_as(world, SECOND, "InService")
    # Remove the replacement that the group launched for SECOND.
    leave_group(world, replacements(world)[-1])
    run_for(world, timedelta(minutes=8), settings=ONLY_ASKED)
    assert_whole(world)


@pytest.mark.slow
def test_the_last_control_plane_is_never_taken_out_of_etcd() -> None:
    world = a_death(1)
    run_for(world, timedelta(minutes=15), settings=ONLY_ASKED)
    assert effects_on_control_planes(world) == []
    assert world.etcd
    assert world.alerts != []


def test_a_dead_control_plane_of_two_is_left_alone_because_one_is_no_majority() -> None:
    world = a_death(2)
    run_for(world, timedelta(minutes=15), settings=ONLY_ASKED)
    assert effects_on_control_planes(world) == []
    assert len(world.etcd) == 2
    assert [alert for alert, _ in world.alerts].count("etcd-quorum-lost") == 1


def test_workers_are_healed_while_etcd_has_no_quorum() -> None:
    world = a_cluster(2, volumes=False, control_planes=2)
    kill(world, FIRST)
    kill(world, ONE)
    run_for(world, FEW)
    assert ONE not in world.nodes
    assert ("remove member", FIRST) not in world.effects


def is_unstarted(world: World, one: InstanceId) -> bool:
    member = member_of(world, one)
    return member is not None and not world.etcd[member].name


@pytest.mark.parametrize("told", [True, False])
@pytest.mark.parametrize("so_far", [is_unstarted, is_learner, is_voter])
def test_the_etcd_member_of_a_failed_join_is_removed_and_the_next_machine_joins(
    so_far: Callable[[World, InstanceId], bool], *, told: bool
) -> None:
    world = a_death()
    died = stop_when(world, so_far)
    left = member_of(world, died)
    dies_on_its_way(world, died, told=told)
    run_for(world, timedelta(minutes=1, seconds=20))
    assert left not in world.etcd
    run_to_end(world)
    run_for(world, FEW)
    assert_whole(world)
    assert not any(record.is_open for record in world.joins.values())


@pytest.mark.slow
def test_an_unknown_etcd_member_stays_while_a_joining_machine_may_own_it() -> None:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=4)
    new = stop_when(world, is_unstarted)
    member = member_of(world, new)
    assert member
    world.stuck.add(new)
    # This address belongs to no known instance.
    world.etcd[member] = replace(world.etcd[member], peer_urls=("https://10.77.9.9:2380",))
    run_for(world, timedelta(minutes=5))
    assert member in world.etcd


@pytest.mark.slow
def test_a_voter_whose_kubelet_never_gets_its_certificate_is_removed_at_its_deadline() -> None:
    world = a_death()
    world.mute = {machine(0xD0 + number) for number in range(0x20)}
    run_for(world, SETTINGS.join_deadline - timedelta(seconds=10))
    (given_up,) = [whom for what, whom in world.effects if what == "mint"]
    assert is_voter(world, InstanceId(given_up))
    run_for(world, timedelta(minutes=2))
    steps = [("remove member", given_up), ("abandon launch", given_up)]
    assert order(world, *steps) == sorted(order(world, *steps))
    assert f"launch-failed {given_up}" in [alert for alert, _ in world.alerts]
    world.mute.clear()
    run_for(world, timedelta(minutes=5))
    assert_whole(world)


def test_a_control_plane_continues_to_join_after_an_outage() -> None:
    world = a_death()
    new = stop_when(world, is_unstarted)

    def away(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError("the API server does not answer")

    world.before = away
    run_for(world, timedelta(minutes=20))
    world.before = lambda _: None
    run_for(world, timedelta(minutes=5))
    assert ("abandon launch", new) not in world.effects
    assert_whole(world)


def test_a_new_token_does_not_wait_for_the_machines_own_unstarted_etcd_member() -> None:
    world = a_death()
    new = stop_when(world, is_unstarted)
    world.now += timedelta(minutes=20)
    one_pass(world, ReconcileRequest(LINE, "an outage is over"))
    assert world.joins[new].token_expires_at > world.now


def test_a_joining_machine_keeps_its_certificates_if_auto_scaling_leaves_it_out_once() -> None:
    world = a_death()
    new = stop_when(world, is_unstarted)
    listed = world.groups[CONTROL_PLANES]
    leave_group(world, new)
    world.refused[new] = "no group of the cluster lists it now"
    one_pass(world, ReconcileRequest(LINE, "an old answer of Auto Scaling"))
    assert world.certificates_for == new
    world.groups[CONTROL_PLANES] = listed
    world.refused.clear()
    run_for(world, FEW)
    assert_whole(world)


@pytest.mark.slow
def test_a_machine_whose_api_server_never_serves_is_given_up_and_others_can_join() -> None:
    world = a_death()
    new = stop_when(world, is_voter)

    def never_serves(_: Call) -> None:
        world.serving.discard(new)

    world.before = never_serves
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=8))
    assert ("abandon launch", new) in world.effects
    assert_whole(world)


@pytest.mark.slow
def test_a_machine_that_loses_its_certificates_before_it_joins_is_given_up_and_the_next_joins() -> (
    None
):
    world = a_death()

    def lost(call: Call) -> None:
        if call.method == "mint" and not any(what == "abandon launch" for what, _ in world.effects):
            world.certificates_for = None

    world.after = lost
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=8))
    assert [what for what, _ in world.effects].count("abandon launch") == 1
    assert_whole(world)


@pytest.mark.slow
@pytest.mark.parametrize("component", ["kube-scheduler", "kube-controller-manager"])
def test_a_control_plane_that_never_runs_its_scheduler_is_given_up_and_replaced(
    component: str,
) -> None:
    world = a_death()
    new = stop_when(world, is_voter)
    world.never_ready.add((new, component))
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=8))
    assert ("complete hook", new) not in world.effects
    assert ("abandon launch", new) in world.effects
    assert any(
        alert == f"launch-failed {new}" and component in text for alert, text in world.alerts
    )
    assert_whole(world)


@pytest.mark.slow
def test_a_join_that_stops_as_an_etcd_learner_is_given_up_and_the_learner_removed() -> None:
    world = a_death()
    stuck = stop_when(world, is_learner)
    world.stuck.add(stuck)
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=2))
    assert ("abandon launch", stuck) in world.effects
    run_for(world, timedelta(minutes=5))
    assert_whole(world)


def test_a_learner_whose_group_terminates_it_leaves_so_that_the_next_machine_joins() -> None:
    world = a_death()
    stuck = stop_when(world, is_learner)
    world.stuck.add(stuck)
    listed_as(world, stuck, "Terminating:Wait")
    run_for(world, timedelta(minutes=10))
    assert_whole(world)
    assert world.alerts == []


@pytest.mark.slow
def test_others_join_while_a_voter_that_never_finished_its_join_waits_to_leave() -> None:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=5)
    unfinished = stop_when(world, is_voter)
    world.mute.add(unfinished)
    listed_as(world, unfinished, "Terminating:Wait")
    run_for(world, timedelta(minutes=10))
    assert_whole(world, 5)
    assert world.alerts == []


@pytest.mark.slow
def test_no_control_plane_joins_until_the_failed_launch_before_it_is_abandoned() -> None:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=5)
    failed = stop_when(world, lambda world, one: one in world.joins)
    world.stuck.add(failed)
    throttled = iter(range(2))

    def throttle(call: Call) -> None:
        if call.method == "complete_hooks" and next(throttled, None) is not None:
            raise RetryableError("Auto Scaling throttles")

    world.before = throttle
    run_for(world, SETTINGS.join_deadline + timedelta(minutes=8))
    assert ("abandon launch", failed) in world.effects
    assert_whole(world, 5)


@pytest.mark.slow
def test_launches_are_suspended_after_three_control_planes_in_a_row_fail_to_join() -> None:
    world = a_death()
    world.stuck = {machine(0xD0 + number) for number in range(0x20)}
    run_for(world, timedelta(minutes=55))
    abandoned = [whom for what, whom in world.effects if what == "abandon launch"]
    assert len(abandoned) == len(set(abandoned)) == 3
    assert world.groups[CONTROL_PLANES].suspended_processes == {"Launch"}
    assert {member.name for member in world.etcd.values()} == {SECOND, THIRD}
    assert world.violations == []


def test_a_leaving_leader_is_drained_and_hands_over_before_its_member_is_removed() -> None:
    world = leaving()
    run_for(world, timedelta(minutes=4))
    steps = [("cordon", f"uid-of-{FIRST}"), ("evict pod", "uid-of-app-0")]
    (moved,) = [effect for effect in world.effects if effect[0] == "move leader"]
    steps += [
        moved,
        ("remove member", FIRST),
        ("complete hook", FIRST),
        ("delete node", f"uid-of-{FIRST}"),
    ]
    assert order(world, *steps) == sorted(order(world, *steps))
    assert moved[1] in (SECOND, THIRD)
    assert_whole(world)
    assert world.alerts == []


def test_a_leaving_follower_does_not_change_the_etcd_leader() -> None:
    world = leaving(SECOND)
    run_for(world, timedelta(minutes=4))
    assert "move leader" not in [what for what, _ in world.effects]
    assert_whole(world)


@pytest.mark.slow
def test_a_leaving_control_plane_waits_until_etcd_can_do_without_it() -> None:
    world = leaving(FIRST)
    world.etcd = {id_: replace(one, responds=one.name != THIRD) for id_, one in world.etcd.items()}
    run_for(world, timedelta(minutes=15))
    assert ("remove member", FIRST) not in world.effects
    assert ("complete hook", FIRST) not in world.effects
    assert ("hook ran out", FIRST) not in world.effects
    assert "etcd-change-blocked" in [alert for alert, _ in world.alerts]
    world.etcd = {id_: replace(one, responds=True) for id_, one in world.etcd.items()}
    run_for(world, timedelta(minutes=4))
    assert_whole(world)


@pytest.mark.slow
def test_no_control_plane_of_five_is_released_while_another_etcd_member_is_silent() -> None:
    world = leaving(SECOND, 5)
    silence(world, FIRST)
    run_for(world, timedelta(minutes=30))
    assert SECOND in {member.name for member in world.etcd.values()}
    kill(world, THIRD)
    run_for(world, timedelta(minutes=10))
    voters = list(world.etcd.values())
    assert (len(voters), sum(member.responds for member in voters)) == (4, 3)


def test_a_healthy_control_plane_of_two_may_leave() -> None:
    world = leaving(SECOND, control_planes=2)
    run_for(world, timedelta(minutes=4))
    assert_whole(world, 2)


@pytest.mark.slow
def test_the_last_api_server_stays_until_another_one_serves() -> None:
    world = leaving(FIRST, control_planes=1)
    serves_at = world.now + timedelta(minutes=30)

    def nobody_else(_: Call) -> None:
        if world.now < serves_at:
            world.serving &= {FIRST}

    world.before = nobody_else
    run_for(world, timedelta(minutes=30))
    assert FIRST not in [whom for _, whom in world.effects]
    assert (FIRST, API_TARGET_GROUP) in world.targets
    run_for(world, timedelta(hours=2))
    assert_whole(world, 1)


def test_a_machine_that_shuts_down_keeps_its_etcd_member_until_it_is_terminated() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    listed_as(world, FIRST, "Terminating:Wait")
    world.instances[FIRST] = replace(world.instances[FIRST], state=InstanceState.SHUTTING_DOWN)
    run_for(world, timedelta(minutes=2))
    assert ("remove member", FIRST) not in world.effects
    kill(world, FIRST)
    run_for(world, timedelta(minutes=4))
    assert_whole(world)


@pytest.mark.parametrize("control_planes", [3, 5])
def test_two_control_planes_that_leave_at_once_go_one_after_the_other(control_planes: int) -> None:
    world = leaving(FIRST, control_planes)
    listed_as(world, SECOND, "Terminating:Wait")
    run_for(world, timedelta(minutes=6))
    assert_whole(world, control_planes)
    assert world.alerts == []


def test_the_only_control_plane_waits_for_its_successor_and_causes_no_alert() -> None:
    world = leaving(FIRST, 1)
    run_for(world, timedelta(minutes=15))
    assert_whole(world, 1)
    assert world.alerts == []


def test_all_running_control_planes_are_registered_if_no_api_target_is_healthy() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    world.targets -= {(FIRST, API_TARGET_GROUP), (SECOND, API_TARGET_GROUP)}
    world.passes.append(ReconcileRequest(FIRST, "somebody has taken it out"))
    run_for(world, timedelta(minutes=2))
    assert (FIRST, API_TARGET_GROUP) not in world.targets

    def unhealthy(_: Call) -> None:
        world.serving -= {THIRD}

    world.before = unhealthy
    world.passes.append(ReconcileRequest(FIRST, "nobody serves"))
    run_for(world, timedelta(minutes=2))
    assert {one for one, of in world.targets if of == API_TARGET_GROUP} == {FIRST, SECOND, THIRD}


@pytest.mark.parametrize("listed", ["InService", "Standby"])
def test_a_stopped_control_plane_keeps_its_member_and_comes_back(listed: str) -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    kill(world, FIRST, state=InstanceState.STOPPED)
    listed_as(world, FIRST, "InService")
    run_for(world, timedelta(minutes=5))
    assert member_of(world, FIRST)
    assert (FIRST, API_TARGET_GROUP) not in world.targets
    listed_as(world, FIRST, listed)
    world.instances[FIRST] = replace(
        world.instances[FIRST], state=InstanceState.RUNNING, address=address(0xC1)
    )
    world.nodes[FIRST] = replace(world.nodes[FIRST], ready=True, resource_version="77")
    run_for(world, timedelta(minutes=5))
    listed_as(world, FIRST, "InService")
    run_for(world, timedelta(minutes=5))
    assert_whole(world)


@pytest.mark.slow
@pytest.mark.parametrize("wanted", [3, 5])
def test_the_desired_size_of_the_group_may_change_during_a_replacement(wanted: int) -> None:
    control_planes = 8 - wanted
    for number in range(5, 60, 9):
        world = a_death(control_planes)

        def change(call: Call, number: int = number, world: World = world) -> None:
            if call.number == number:
                ours = world.groups[CONTROL_PLANES]
                world.groups[CONTROL_PLANES] = replace(ours, desired=wanted)
                for extra in [one for one in ours.members if one.id != FIRST][wanted:]:
                    listed_as(world, extra.id, "Terminating:Wait")

        world.before = change
        run_for(world, timedelta(minutes=12))
        assert_whole(world, wanted)


@pytest.mark.slow
@pytest.mark.parametrize("number", WRITES[::6])
def test_a_pause_at_any_call_stops_the_replacement_which_continues_afterwards(number: int) -> None:
    of = CLUSTER if number % 2 else CONTROL_PLANES
    world = a_death()
    begun: list[int] = []

    def pauses(call: Call) -> None:
        if call.number == number:
            world.pauses[of] = replace(pause(of), until=world.now + timedelta(minutes=12))
            begun.append(len(world.effects))

    world.before = pauses
    run_for(world, timedelta(minutes=11))
    assert ("hook ran out", FIRST) not in world.effects
    done = [what for what, _ in world.effects[begun[0] :]]
    assert done.count("remove member") <= 1, "of the pass that had begun"
    run_for(world, timedelta(minutes=20))
    assert_whole(world)


@pytest.mark.parametrize("of", [CLUSTER, CONTROL_PLANES])
def test_nothing_changes_in_etcd_or_the_load_balancer_during_a_pause(of: str) -> None:
    world = a_death()
    orphan = unstarted(0x99)
    world.etcd[orphan.id] = orphan
    world.pauses[of] = pause(of, minutes=60)
    run_for(world, timedelta(minutes=15))
    assert effects_on_control_planes(world) == []
    assert orphan.id in world.etcd
    assert world.snapshots == [(NOW, "etcd/the-first.db")]


@pytest.mark.slow
@pytest.mark.parametrize("silent", [SECOND, THIRD])
def test_a_running_control_plane_is_not_removed_because_its_etcd_is_silent(
    silent: InstanceId,
) -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    world.etcd = {id_: replace(one, responds=one.name != silent) for id_, one in world.etcd.items()}
    run_for(world, timedelta(minutes=15))
    assert effects_on_control_planes(world) == []


def in_between_half_hours(control_planes: int = 3) -> World:
    """Return a healthy cluster at a time when no routine check of etcd is due."""
    world = a_cluster(2, volumes=False, control_planes=control_planes)
    world.now = NOW + timedelta(minutes=7)
    return world


def told_of_etcd(world: World) -> list[tuple[str, str]]:
    """Return only the alerts about etcd.

    The operator also gets alerts about machines whose kubelets go silent together with their etcd.
    """
    return [(alert, text) for alert, text in world.alerts if alert.startswith("etcd-")]


def silence(world: World, *silent: InstanceId) -> None:
    world.etcd = {
        id_: replace(one, responds=one.name not in silent) for id_, one in world.etcd.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("silent", [FIRST, SECOND, THIRD])
@pytest.mark.parametrize(("control_planes", "told_in_two_hours"), [(3, 2), (5, 1)])
def test_a_running_machine_with_a_dead_etcd_is_reported_by_severity_and_never_touched(
    control_planes: int, told_in_two_hours: int, silent: InstanceId
) -> None:
    world = in_between_half_hours(control_planes)
    silence(world, silent)
    run_for(world, timedelta(minutes=3), settings=ONLY_ASKED)
    ((alert, text),) = world.alerts
    assert alert == "etcd-unhealthy"
    assert silent in text
    assert f"{control_planes - 1} of {control_planes} voters answer" in text
    assert ("none may fail" in text) == (control_planes == 3)
    assert "regrow runbook etcd" in text
    run_for(world, timedelta(minutes=110), settings=ONLY_ASKED)
    assert len(told_of_etcd(world)) == told_in_two_hours
    assert (effects_on_control_planes(world), world.cases, world.violations) == ([], {}, [])


def test_a_dead_etcd_whose_pod_seems_ready_is_reported_by_the_half_hourly_check() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    one = member_of(world, SECOND)
    assert one
    world.etcd[one] = replace(world.etcd[one], responds=False)
    looks_ready(world)
    run_for(world, timedelta(minutes=3), settings=ONLY_ASKED)
    assert [alert for alert, _ in world.alerts] == ["etcd-unhealthy"]


def looks_ready(world: World) -> None:
    world.etcd_pods_look_ready = True


def test_no_alert_is_sent_if_etcd_answers_again_at_the_next_check() -> None:
    world = in_between_half_hours()
    silence(world, SECOND)
    run_for(world, timedelta(seconds=20))
    silence(world)
    run_for(world, timedelta(minutes=40))
    assert world.alerts == []


def test_an_etcd_alarm_is_reported_although_two_members_have_the_same_address() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    one, other, third = sorted(world.etcd)
    full = {
        member: replace(world.etcd[member], alarms=("NOSPACE",)) for member in (one, other, third)
    }
    full[other] = replace(full[other], peer_urls=full[one].peer_urls)
    world.etcd.update(full)
    world.passes.append(ReconcileRequest(FIRST, "somebody asks"))
    run_for(world, timedelta(minutes=10))
    (text,) = (text for alert, text in world.alerts if alert == "etcd-unhealthy")
    assert "NOSPACE" in text


def test_an_etcd_alarm_that_stops_writes_is_reported_although_every_etcd_pod_looks_ready() -> None:
    world = in_between_half_hours()
    world.upkeep.data = QUOTA
    for id_, one in world.etcd.items():
        world.etcd[id_] = replace(one, alarms=("NOSPACE",) if one.name == THIRD else ())
    world.nodes = {
        name: replace(one, conditions=said(world.now)) for name, one in world.nodes.items()
    }
    run_for(world, timedelta(minutes=9))
    ((alert, text),) = world.alerts
    assert alert == "etcd-unhealthy"
    assert "has raised NOSPACE" in text
    assert "Kubernetes cannot save any change" in text
    run_for(world, timedelta(minutes=45))
    assert len(world.alerts) == 1
    assert {what for what, _ in world.effects} <= {"compact", "snapshot"}


def test_a_second_dead_etcd_on_a_running_machine_is_reported_at_once() -> None:
    world = in_between_half_hours(5)
    silence(world, SECOND)
    run_for(world, timedelta(minutes=4))
    silence(world, SECOND, THIRD)
    run_for(world, timedelta(minutes=4))
    _, (_, text) = told_of_etcd(world)
    assert "none may fail" in text


@pytest.mark.slow
@pytest.mark.parametrize("silent", [(FIRST, SECOND), (FIRST, THIRD), (SECOND, THIRD)])
def test_a_lost_quorum_is_reported_if_etcd_is_dead_on_two_of_three_machines(
    silent: tuple[InstanceId, ...],
) -> None:
    world = in_between_half_hours()
    silence(world, *silent)
    run_for(world, timedelta(minutes=15))
    ((alert, text),) = told_of_etcd(world)
    assert alert == "etcd-quorum-lost"
    assert "1 of 3 voters answer" in text
    assert effects_on_control_planes(world) == []


@pytest.mark.parametrize(
    ("late", "told", "severity"),
    [
        (1, "4 of 5 voters answer: 1 more may fail", "warning"),
        (2, "3 of 5 voters answer: none may fail", "critical"),
        (3, "2 of 5 voters answer: none may fail", "critical"),
    ],
)
def test_the_alert_stays_urgent_if_a_quorum_confirms_the_members_but_fewer_answer_in_time(
    late: int, told: str, severity: str
) -> None:
    world = in_between_half_hours(5)
    too_late = (FIRST, SECOND, THIRD)[:late]

    class BusyMembers(FakeCommands):
        def etcd(self, on):
            etcd = super().etcd(on)
            members = (replace(one, responds=one.name not in too_late) for one in etcd.members)
            return replace(etcd, members=tuple(members))

    ports = replace(outside_of(world), commands=BusyMembers(world, "commands"))
    for _ in range(4):
        run_control_plane_pass(
            ReconcileRequest(LINE, "a test"), ports, ONLY_ASKED, lambda: world.now
        )
        world.now += timedelta(minutes=1)
    ((alert, text),) = world.alerts
    assert alert == "etcd-unhealthy"
    assert told in text
    assert [about.severity.value for about in world.alerts_about] == [severity]


def test_after_one_silent_machine_the_others_are_asked_about_etcd_in_parallel() -> None:
    world = a_cluster(2, volumes=False, control_planes=4)
    silence(world, FIRST)
    all_asked, asked = Barrier(3, timeout=120), count(1)

    def wait_for_the_others(call: Call) -> None:
        if (call.service, call.method) == ("commands", "etcd") and next(asked) > 1:
            all_asked.wait()

    world.before = wait_for_the_others
    in_threads = replace(outside_of(world), thread_pool=ThreadPoolExecutor)
    run_control_plane_pass(
        ReconcileRequest(LINE, "a test"), in_threads, SETTINGS, lambda: world.now
    )
    assert [call.method for call in world.calls if call.service == "commands"] == ["etcd"] * 4
    assert not all_asked.broken


@pytest.mark.slow
def test_a_pass_does_not_wait_for_a_machine_that_never_answers_about_etcd() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    asked, pass_over, first_answered = count(1), Event(), Event()
    # The pass ends at the first good answer. So the other two machines answer only after both were
    # asked.
    others_asked = Barrier(2, timeout=120)

    def hold_the_first_answer(call: Call) -> None:
        if (call.service, call.method) != ("commands", "etcd"):
            return
        if next(asked) == 1:
            pass_over.wait(120)
            first_answered.set()
        else:
            others_asked.wait()

    world.before = hold_the_first_answer
    in_threads = replace(outside_of(world), thread_pool=ThreadPoolExecutor)
    run_control_plane_pass(
        ReconcileRequest(LINE, "a test"), in_threads, SETTINGS, lambda: world.now
    )
    assert not first_answered.is_set()
    pass_over.set()
    assert [call.method for call in world.calls if call.service == "commands"] == ["etcd"] * 3


def test_a_machine_that_dies_after_answering_about_etcd_is_removed_in_the_same_pass() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)

    def dies(call: Call) -> None:
        if call.method == "etcd":
            world.before = lambda call: kill(world, FIRST) if call.method == "instances" else None

    world.before = dies
    run_control_plane_pass(
        ReconcileRequest(LINE, "a test"), outside_of(world), SETTINGS, lambda: world.now
    )
    assert ("remove member", FIRST) in world.effects
    assert world.violations == []


@pytest.mark.slow
@pytest.mark.parametrize("silent", [SECOND, THIRD])
def test_nothing_is_changed_if_one_of_three_control_planes_is_dead_and_one_is_silent(
    silent: InstanceId,
) -> None:
    world = a_death()
    world.etcd = {id_: replace(one, responds=one.name != silent) for id_, one in world.etcd.items()}
    run_for(world, timedelta(minutes=15))
    assert effects_on_control_planes(world) == []
    assert len(world.etcd) == 3
    assert "etcd-quorum-lost" in [alert for alert, _ in world.alerts]


def silence_members(world: World, *machines: InstanceId) -> None:
    world.etcd = {
        id_: replace(member, responds=member.name not in machines)
        for id_, member in world.etcd.items()
    }


@pytest.mark.slow
def test_each_loss_of_the_quorum_causes_an_alert() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    for alerts in (1, 2):
        silence_members(world, FIRST, SECOND)
        world.passes.append(ReconcileRequest(LINE, "a test"))
        run_for(world, timedelta(minutes=10))
        silence_members(world)
        run_for(world, timedelta(minutes=10))
        assert [alert for alert, _ in world.alerts].count("etcd-quorum-lost") == alerts


def test_a_late_answer_of_etcd_is_no_lost_quorum() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    silence_members(world, FIRST, SECOND)
    run_control_plane_pass(
        ReconcileRequest(LINE, "a test"), outside_of(world), SETTINGS, lambda: world.now
    )
    silence_members(world)
    run_for(world, timedelta(minutes=10))
    assert "etcd-quorum-lost" not in [alert for alert, _ in world.alerts]


@pytest.mark.slow
@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
def test_healing_waits_with_one_alert_while_no_machine_answers_about_etcd(
    error: type[RegrowError],
) -> None:
    world = a_death()

    def away(call: Call) -> None:
        if call.service == "commands":
            raise error("SSM does not answer")

    world.before = away
    run_for(world, timedelta(minutes=15))
    assert effects_on_control_planes(world) == []
    assert ("hook ran out", FIRST) not in world.effects
    assert [alert for alert, _ in world.alerts] == ["etcd-status-unknown"]
    world.before = lambda _: None
    run_for(world, timedelta(minutes=5))
    assert_whole(world)


@pytest.mark.parametrize("service", ["ec2", "autoscaling", "kubernetes", "table"])
@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
def test_no_etcd_member_is_removed_while_a_service_does_not_answer(
    service: str, error: type[RegrowError]
) -> None:
    world = a_death()

    def out_of_reach(call: Call) -> None:
        if call.service == service:
            raise error(f"{service} does not answer")

    world.before = out_of_reach
    run_for(world, timedelta(minutes=8))
    assert {what for what, _ in effects_on_control_planes(world)} <= {"deregister"}
    assert len(world.etcd) == 3
    world.before = lambda _: None
    run_for(world, timedelta(minutes=6))
    assert_whole(world)


@pytest.mark.parametrize("error", [RetryableError, ConfigurationError])
def test_a_dead_etcd_member_is_removed_although_its_machine_cannot_be_deregistered(
    error: type[RegrowError],
) -> None:
    world = a_death()

    def refuse(call: Call) -> None:
        if call.method == "deregister":
            raise error("not with that tag")

    world.before = refuse
    run_for(world, timedelta(minutes=3))
    assert ("remove member", FIRST) in world.effects
    assert len(world.etcd) == 3


def test_an_unknown_etcd_member_that_answers_is_never_removed() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    foreign = etcd_member(0x99, name="etcd-of-somebody", responds=True)
    world.etcd[foreign.id] = foreign
    world.runs_elsewhere.add(foreign.name)
    run_for(world, timedelta(minutes=15))
    assert (effects_on_control_planes(world), foreign.id in world.etcd) == ([], True)


def test_a_silent_member_without_a_machine_is_removed_if_the_quorum_allows_it() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    foreign = etcd_member(0x99, name="etcd-of-somebody")
    world.etcd[foreign.id] = foreign
    run_for(world, timedelta(minutes=12))
    assert effects_on_control_planes(world) == [("remove member", "etcd-of-somebody")]
    assert_whole(world)


@pytest.mark.slow
@pytest.mark.parametrize("dead", [False, True])
def test_no_etcd_member_is_removed_if_two_members_have_the_same_name(*, dead: bool) -> None:
    world = a_death() if dead else a_cluster(2, volumes=False, control_planes=3)
    twin = etcd_member(0x99, name=FIRST, responds=False)
    world.etcd[twin.id] = twin
    run_for(world, timedelta(minutes=15))
    assert "remove member" not in [what for what, _ in world.effects]
    assert len(world.etcd) == 4
    assert ("hook ran out", FIRST) not in world.effects
    told = "etcd-quorum-lost" if dead else "etcd-status-unknown"
    assert told in [alert for alert, _ in world.alerts]


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [3, 5])
def test_an_etcd_alarm_blocks_joins_and_removals_that_depend_on_its_member(
    control_planes: int,
) -> None:
    world = a_death(control_planes)
    alarmed = member_of(world, SECOND)
    assert alarmed
    world.upkeep.data = QUOTA
    world.etcd[alarmed] = replace(world.etcd[alarmed], alarms=("NOSPACE",))
    run_for(world, timedelta(minutes=10))
    assert (("remove member", FIRST) in world.effects) == (control_planes == 5)
    assert "mint" not in [what for what, _ in world.effects]
    world.etcd[alarmed] = replace(world.etcd[alarmed], alarms=())
    run_for(world, timedelta(minutes=6))
    assert_whole(world, control_planes)


def test_an_unstarted_etcd_member_is_removed_before_the_one_of_a_dead_machine() -> None:
    world = a_death()
    orphan = unstarted(0x99)
    world.etcd[orphan.id] = orphan
    run_to_end(world)
    steps = [("remove member", orphan.id), ("remove member", FIRST)]
    assert order(world, *steps) == sorted(order(world, *steps))
    assert_whole(world)


@pytest.mark.slow
def test_snapshots_go_on_while_the_group_is_paused() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    world.pauses[CONTROL_PLANES] = pause(CONTROL_PLANES, minutes=6 * 60)
    run_for(world, timedelta(hours=5))
    assert len(world.snapshots) >= 5


@pytest.mark.before_release
def test_a_node_that_cannot_be_deleted_is_reported_as_an_unfinished_clean_up() -> None:
    world = a_death()
    no_node_may_be_deleted(world)
    run_for(world, timedelta(hours=2))
    texts = [text for subject, text in world.alerts_in_words if "dead and not replaced" in subject]
    assert (texts, len(replacements(world))) == ([], 1)
    assert any("their clean-up is not finished" in subject for subject, _ in world.alerts_in_words)


@pytest.mark.before_release
def test_snapshots_go_on_while_a_failed_join_has_to_stay_for_the_quorum() -> None:
    world = a_death()
    world.mute = {machine(0xD0 + number) for number in range(0x20)}
    stop_when(world, is_voter)
    silence(world, SECOND)
    run_for(world, timedelta(hours=5))
    assert len(world.snapshots) >= 5


@pytest.mark.slow
def test_while_the_minter_refuses_a_machine_certificates_are_uploaded_at_most_once_a_minute() -> (
    None
):
    world = a_death()
    world.refused = {machine(0xD0 + number): "its image has no tag" for number in range(0x20)}
    run_for(world, timedelta(minutes=5))
    assert 0 < len([call for call in world.calls if call.method == "upload_certificates"]) <= 5
    world.refused.clear()
    run_for(world, timedelta(minutes=3))
    assert_whole(world)


def test_a_due_snapshot_is_taken_before_a_member_is_removed_and_a_failed_one_delays_nothing() -> (
    None
):
    for fails in (False, True):
        world = a_death()
        world.snapshots = [(NOW - timedelta(hours=3), "etcd/old.db")]

        def refuse(call: Call, fails: bool = fails) -> None:
            if fails and call.method == "start_snapshot":
                raise RetryableError("no space left")

        world.before = refuse
        run_to_end(world, sweeps=False)
        assert_healed(world)
        methods = [call.method for call in world.calls if call.service == "commands"]
        assert methods.index("start_snapshot") < methods.index("remove_member")
        assert [alert for alert, _ in world.alerts] == (["snapshot-failed"] if fails else [])


def with_a_snapshot_due(takes: timedelta) -> World:
    world = a_cluster(1, volumes=False, control_planes=3)
    world.snapshots = [(NOW - timedelta(hours=3), "etcd/old.db")]
    world.snapshot_takes = takes
    world.passes.append(ReconcileRequest(LINE, "a test"))
    return world


def calls_of_a_long_snapshot() -> list[Call]:
    world = with_a_snapshot_due(LONG_SNAPSHOT)
    run_to_end(world, sweeps=False)
    return world.calls


LONG_SNAPSHOT = timedelta(seconds=50)
OF_SNAPSHOTS = {call.number: call.method for call in calls_of_a_long_snapshot()}
OF_SNAPSHOTS_WRITES = [number for number, method in OF_SNAPSHOTS.items() if method not in READS]


def assert_has_one_of_now(world: World) -> None:
    """Assert that a new snapshot exists, and that its key holds its start time.

    Also assert that no two snapshots ran at once, and that none is still recorded as in progress.
    """
    assert world.violations == []
    assert world.snapshot_begun is None
    assert max(at for at, _ in world.snapshots) >= NOW
    assert all(f"{at:%H%M%S}" in key for at, key in world.snapshots if at >= NOW)


def test_a_snapshot_that_takes_long_is_noticed_when_it_arrives_and_no_pass_waits_for_it() -> None:
    world = with_a_snapshot_due(LONG_SNAPSHOT)
    run_for(world, timedelta(minutes=3))
    assert_has_one_of_now(world)
    assert len(world.snapshot_commands) == 1
    assert world.alerts == []


def test_a_snapshot_that_takes_too_long_is_reported_and_tried_again() -> None:
    world = with_a_snapshot_due(timedelta(minutes=9))
    run_for(world, timedelta(minutes=50))
    assert world.violations == []
    assert len(world.snapshot_commands) == 2 * 5, "each attempt asks two control planes"
    assert [alert for alert, _ in world.alerts] == ["snapshot-failed", "snapshot-overdue"]


def test_a_long_snapshot_does_not_delay_the_removal_of_a_dead_member() -> None:
    world = a_death()
    world.snapshots, world.snapshot_takes = (
        [(NOW - timedelta(hours=3), "etcd/old.db")],
        LONG_SNAPSHOT,
    )
    run_to_end(world, sweeps=False)
    assert_healed(world)
    assert world.now - NOW <= timedelta(minutes=1)
    run_for(world, timedelta(minutes=35))
    assert_has_one_of_now(world)
    assert len(world.snapshot_commands) == 1


@pytest.mark.parametrize(
    ("side", "number"),
    [("before", number) for number in OF_SNAPSHOTS] + [("after", n) for n in OF_SNAPSHOTS_WRITES],
)
@pytest.mark.parametrize(
    "what", [Crash(), RetryableError("it did not work")], ids=["killed", "failed"]
)
def test_a_snapshot_is_taken_after_an_interrupted_pass_and_two_never_overlap(
    side: str, number: int, what: BaseException
) -> None:
    world = with_a_snapshot_due(LONG_SNAPSHOT)
    setattr(world, side, at(number, what))
    run_for(world, timedelta(minutes=36))
    assert_has_one_of_now(world)


@pytest.mark.parametrize("number", OF_SNAPSHOTS)
def test_two_passes_at_once_begin_one_snapshot(number: int) -> None:
    world = with_another_pass_at(
        number, with_a_snapshot_due(LONG_SNAPSHOT), ReconcileRequest(LINE, "the other pass")
    )
    run_for(world, timedelta(minutes=36))
    assert_has_one_of_now(world)


def test_another_snapshot_is_taken_if_a_machine_dies_during_the_first() -> None:
    world = with_a_snapshot_due(LONG_SNAPSHOT)
    run_for(world, timedelta(seconds=5))
    assert world.snapshot_begun
    command = world.snapshot_begun.command
    world.snapshot_commands[command] = (NOW + timedelta(days=1), "etcd/never.db")
    kill(world, world.snapshot_begun.instance)
    del world.snapshot_commands[command]
    world.snapshot_takes = timedelta(seconds=5)

    def says_nothing(call: Call) -> None:
        if (
            call.method == "snapshot"
            and world.snapshot_begun
            and world.snapshot_begun.command == command
        ):
            raise RetryableError("in progress for ever")

    world.before = says_nothing
    run_for(world, timedelta(minutes=36))
    assert_whole(world)
    assert_has_one_of_now(world)


@pytest.mark.slow
def test_a_refused_replacement_gets_no_token_and_leaves_etcd_as_it_is() -> None:
    world = a_death()
    world.refused = {
        machine(0xD0 + number): "its image has kubeadm v1.35.1" for number in range(16)
    }
    run_for(world, timedelta(minutes=5))
    assert "mint" not in [what for what, _ in world.effects]
    assert {member.name for member in world.etcd.values()} == {SECOND, THIRD}
    assert len([alert for alert, _ in world.alerts if alert.startswith("join-refused")]) == 1
    world.refused.clear()
    run_for(world, timedelta(minutes=12))
    assert_whole(world)


@pytest.mark.slow
def test_a_replacement_with_an_older_kubeadm_is_reported_and_given_up_at_its_deadline() -> None:
    older = (
        "its image ami-1 has Kubernetes v1.35.9, the API server v1.36.3; the group needs an "
        "image of v1.36"
    )
    world = a_death()
    world.refused = {machine(0xD0 + number): older for number in range(16)}
    run_for(world, timedelta(minutes=7))
    (first,) = replacements(world)
    ((alert, text),) = world.alerts
    assert alert == f"join-refused {first}"
    assert older in text
    assert world.admission
    assert world.admission.instance == first
    assert {member.name for member in world.etcd.values()} == {SECOND, THIRD}
    assert world.hooks_end[first, Transition.LAUNCHING] > world.now + timedelta(minutes=9), (
        "its hook is kept"
    )
    # The next replacement has a newer image.
    world.refused = {first: older}
    run_for(world, timedelta(minutes=5))
    assert [whom for what, whom in world.effects if what == "abandon launch"] == [first]
    assert f"launch-failed {first}" in [alert for alert, _ in world.alerts]
    assert_whole(world)
    assert first not in replacements(world)
    assert ("mint", first) not in world.effects
    assert ("hook ran out", first) not in world.effects


def test_while_ec2_does_not_answer_no_hook_of_a_control_plane_runs_out() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    listed_as(world, FIRST, "Terminating:Wait")

    def silent(call: Call) -> None:
        if call.service == "ec2":
            raise RetryableError("EC2 does not answer")

    world.before = silent
    run_for(world, timedelta(minutes=30))
    assert world.effects == []
    held = {
        (FIRST, Transition.TERMINATING),
        *((new, Transition.LAUNCHING) for new in replacements(world)),
    }
    assert set(world.heartbeats) == held
    assert len(held) == 2


def test_a_replacement_joins_although_the_node_of_the_dead_machine_cannot_be_deleted() -> None:
    world = a_death()

    def deny(call: Call) -> None:
        if call.method == "delete_node":
            raise ConfigurationError("delete_node is denied")

    world.before = deny
    run_for(world, timedelta(minutes=5))
    (new,) = replacements(world)
    assert ("complete hook", new) in world.effects


@pytest.mark.parametrize("taken", [FIRST, SECOND])
def test_an_interrupted_control_plane_of_two_leaves_etcd_before_aws_terminates_it(
    taken: InstanceId,
) -> None:
    world = a_cluster(2, volumes=False, control_planes=2)
    world.passes.append(ReconcileRequest(taken, "EC2 takes it", notice=interrupt(world, taken)))
    run_for(world, timedelta(minutes=15))
    assert ("remove member", taken) in world.effects
    assert "etcd-quorum-lost" not in [alert for alert, _ in world.alerts]
    assert_whole(world, 2)


def test_a_silent_etcd_member_with_a_node_of_its_name_is_reported_and_not_removed() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    by_hand = etcd_member(0x99, name="made-by-hand")
    world.etcd[by_hand.id] = by_hand
    control_plane = world.nodes[FIRST]
    world.nodes["made-by-hand"] = replace(
        control_plane, name="made-by-hand", uid="by-hand", provider_id="", addresses=("10.9.9.9",)
    )
    run_for(world, timedelta(minutes=35))
    assert (effects_on_control_planes(world), by_hand.id in world.etcd) == ([], True)
    assert "etcd-unhealthy" in [alert for alert, _ in world.alerts]


def test_a_control_plane_in_service_without_an_etcd_member_is_reported() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    del world.etcd[member_of(world, SECOND) or ""]
    run_for(world, timedelta(minutes=35))
    assert effects_on_control_planes(world) == []
    ((alert, text),) = world.alerts
    assert alert == "etcd-member-missing"
    assert text.startswith(f"{SECOND}: ")


@pytest.mark.slow
def test_a_replacement_that_waits_for_a_machine_without_a_member_names_that_machine() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    del world.etcd[member_of(world, SECOND) or ""]
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=4)
    launch(world, machine(0xDD), group_name=CONTROL_PLANES)
    run_for(world, timedelta(minutes=35))
    assert f"no member of {SECOND}, which you must" in dict(world.alerts)["etcd-change-blocked"]


def test_a_control_plane_that_the_load_balancer_cannot_reach_for_long_is_reported() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    world.shut_off.add(SECOND)
    run_for(world, timedelta(minutes=45))
    assert effects_on_control_planes(world) == []
    ((alert, text),) = world.alerts
    assert alert == "api-server-unreachable"
    assert text.startswith(f"{SECOND}: ")


@pytest.mark.slow
def test_certificates_that_cannot_be_deleted_when_their_machine_has_joined_are_deleted_later() -> (
    None
):
    world = a_death()

    def silent(call: Call) -> None:
        joined = (
            len([one for one in world.etcd.values() if one.voter]) == 3 and FIRST not in world.nodes
        )
        if (
            call.service == "commands"
            and joined
            and world.certificates_for
            and world.now < NOW + timedelta(minutes=10)
        ):
            raise RetryableError("SSM does not answer")

    world.before = silent
    run_for(world, timedelta(minutes=9))
    assert world.certificates_for
    run_for(world, timedelta(minutes=35))
    assert_whole(world)
