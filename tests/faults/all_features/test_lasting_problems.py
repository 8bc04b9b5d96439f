"""A problem that lasts too long blocks no other work, and ends when its cause ends."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import Pause
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import GROUP_TAG, InstanceId, InstanceState, Transition
from functions.domain.policy.drain_policy import OnDeadline
from functions.errors import ConfigurationError, RetryableError
from tests.faults.helpers.driving import Drive, run_for
from tests.model.builders import CLUSTER, ONE, SETTINGS, TWO, WORKERS, machine
from tests.model.world import Call, World
from tests.model.worlds import (
    CONTROL_PLANES,
    a_cluster,
    add_group,
    add_worker,
    kill,
    launch,
    leave_group,
    let_go,
    listed_as,
)

MINUTE = timedelta(minutes=1)
OTHERS = "others"


def failing(*methods: str, error: type[Exception] = ConfigurationError) -> Callable[[Call], None]:
    def fail(call: Call) -> None:
        if call.method in methods:
            raise error(f"{call.method} fails")

    return fail


def alerts(world: World) -> list[str]:
    return [alert for alert, _ in world.alerts]


def in_service(world: World, group: str = WORKERS) -> int:
    return sum(
        member.in_service and member.id in world.nodes for member in world.groups[group].members
    )


def begin(world: World, *machines: InstanceId) -> None:
    kill(world, *machines)
    world.passes += [ReconcileRequest(one, "EC2 says terminated") for one in machines]


def test_a_machine_that_ec2_forgets_while_its_group_is_paused_is_replaced_after() -> None:
    world = a_cluster(3, volumes=False)
    run_for(world, 11 * MINUTE)
    world.pauses[WORKERS] = Pause(WORKERS, world.now + 90 * MINUTE, "a disk is looked at")
    begin(world, ONE)
    run_for(world, 60 * MINUTE)
    del world.instances[ONE]
    run_for(world, 40 * MINUTE)
    assert ONE not in world.nodes
    assert (in_service(world), world.cases, world.violations) == (3, {}, [])


@pytest.mark.before_release
def test_a_control_plane_that_died_joining_during_a_pause_makes_way_for_the_next() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    run_for(world, 11 * MINUTE)
    begin(world, machine(0xC2))
    drive, gives_up_at = Drive(world, SETTINGS, sweeps=False), world.now + 10 * MINUTE
    while not any(member.is_learner and member.name for member in world.etcd.values()):
        assert world.now < gives_up_at
        drive.step()
    (learner,) = (InstanceId(member.name) for member in world.etcd.values() if member.is_learner)
    world.pauses[CLUSTER] = Pause(CLUSTER, world.now + 90 * MINUTE, "the network is looked at")
    world.instances[learner] = replace(
        world.instances[learner], state=InstanceState.TERMINATED, address=None
    )
    run_for(world, 60 * MINUTE)
    del world.instances[learner]
    run_for(world, 60 * MINUTE)
    assert (in_service(world, CONTROL_PLANES), len(world.etcd), world.violations) == (3, 3, [])


@pytest.mark.parametrize("apart", ["standby", "detached"])
def test_with_a_control_plane_in_standby_or_detached_a_dead_one_is_replaced(apart: str) -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    run_for(world, 11 * MINUTE)
    one, dead, new = machine(0xC2), machine(0xC1), machine(0xD9)
    if apart == "standby":
        listed_as(world, one, "Standby")
    else:
        tags = {key: value for key, value in world.instances[one].tags.items() if key != GROUP_TAG}
        leave_group(world, one)
        world.instances[one] = replace(world.instances[one], tags=tags)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=2)
    run_for(world, MINUTE)
    begin(world, dead)
    # With standby, the group now has one instance in service and a desired capacity of two.
    if apart == "standby":
        launch(world, new, group_name=CONTROL_PLANES)
    run_for(world, 10 * MINUTE)
    assert (in_service(world, CONTROL_PLANES), len(world.etcd), world.violations) == (2, 3, [])


def test_machines_that_wait_for_the_operator_do_not_delay_other_groups() -> None:
    world = a_cluster(4, volumes=False)
    add_group(world, OTHERS, 2)
    for number in (0x21, 0x22):
        add_worker(world, machine(number), group_name=OTHERS)
    run_for(world, 11 * MINUTE)
    ours = {ONE, TWO}
    world.before = failing("delete_node")
    begin(world, ONE, TWO)
    run_for(world, MINUTE / 4)
    assert set(world.cases) == ours
    world.before = lambda _: None
    world.pauses[WORKERS] = Pause(WORKERS, world.now + timedelta(days=1), "a disk is looked at")
    begin(world, machine(0x21))
    run_for(world, 20 * MINUTE)
    assert in_service(world, OTHERS) == 2
    assert set(world.cases) == ours


@pytest.mark.slow
@pytest.mark.parametrize("method", ["mint", "approve"])
def test_the_time_to_join_does_not_run_while_mint_or_approve_fails(method: str) -> None:
    world = a_cluster(3, volumes=False)
    begin(world, ONE)
    world.before = failing(method, error=RetryableError)
    run_for(world, 30 * MINUTE)
    assert "abandon launch" not in [what for what, _ in world.effects]
    assert any(f"{method} fails" in text for _, text in world.alerts)
    world.before = lambda _: None
    run_for(world, 5 * MINUTE)
    assert (in_service(world), world.cases, world.groups[WORKERS].suspended_processes) == (
        3,
        {},
        frozenset(),
    )


def test_a_dead_worker_that_was_detached_from_its_group_is_cleaned_up_and_reported() -> None:
    world = a_cluster(3, volumes=False)
    run_for(world, 11 * MINUTE)
    group, instance = world.groups[WORKERS], world.instances[ONE]
    others = tuple(member for member in group.members if member.id != ONE)
    world.groups[WORKERS] = replace(group, desired=2, members=others)
    tags = {key: value for key, value in instance.tags.items() if key != GROUP_TAG}
    world.instances[ONE] = replace(instance, tags=tags)
    run_for(world, 5 * MINUTE)
    begin(world, ONE)
    run_for(world, 5 * MINUTE)
    assert (ONE in world.nodes, world.cases) == (False, {})
    assert any(ONE in subject for subject in alerts(world))


@pytest.mark.slow
@pytest.mark.parametrize("method", ["pods_on", "heartbeat"])
def test_a_drain_that_cannot_continue_is_reported_once(method: str) -> None:
    world = a_cluster(3, volumes=False)
    world.budgeted |= {pod.name for pod, on in world.pods.items() if on == ONE}
    world.before = failing(method)
    let_go(world, ONE)
    world.hooks_end[ONE, Transition.TERMINATING] = world.now + timedelta(hours=2)
    world.passes.append(ReconcileRequest(ONE, "its group ends it"))
    run_for(world, 9 * MINUTE)
    assert len([text for _, text in world.alerts if f"{method} fails" in text]) == 1


def test_a_denied_kubelet_restart_is_reported() -> None:
    world = a_cluster(4, volumes=False)
    world.before = failing("restart")
    world.silent[ONE] = world.now
    run_for(world, SETTINGS.join_deadline)
    assert "restart-denied" in alerts(world)


@pytest.mark.slow
def test_many_dead_machines_are_fenced_soon_although_their_pods_cannot_be_deleted() -> None:
    """Volumes that never detach, or pods that cannot be deleted, hold up the first few cases.

    The other dead machines must still be fenced soon.
    """
    dead = [machine(number) for number in range(1, 21)]
    world = a_cluster(30, volumes=False)
    run_for(world, 11 * MINUTE)
    world.before = failing("delete_pod", error=RetryableError)
    begin(world, *dead)
    run_for(world, 15 * MINUTE)
    assert [one for one in dead if not world.nodes[one].out_of_service] == []


@pytest.mark.slow
def test_a_machine_that_does_not_finish_shutting_down_is_reported_after_an_hour() -> None:
    world = a_cluster(4, volumes=False)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    world.silent[ONE] = world.now
    leave_group(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "EC2 says shutting-down"))
    run_for(world, 70 * MINUTE)
    ((_, text),) = [
        alert for alert in world.alerts_in_words if "shutting down for an hour" in alert[0]
    ]
    assert "--force" in text


def test_a_long_silent_machine_is_not_reported_as_stuck_when_its_shutdown_begins() -> None:
    world = a_cluster(4, volumes=False)
    world.pauses[ONE] = Pause(ONE, world.now + timedelta(hours=2), "it is looked at")
    world.silent[ONE] = world.now
    run_for(world, 119 * MINUTE)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    leave_group(world, ONE)
    run_for(world, 10 * MINUTE)
    assert "stuck" not in alerts(world)


@pytest.mark.slow
def test_a_call_that_always_fails_does_not_fill_the_history() -> None:
    world = a_cluster(4, volumes=False)
    world.before = failing("delete_pod", error=RetryableError)
    begin(world, ONE)
    run_for(world, MINUTE)
    before = len(world.history)
    run_for(world, 120 * MINUTE)
    assert len(world.history) - before <= 10


def test_the_alert_about_a_node_with_a_finalizer_says_to_check_its_finalizers() -> None:
    world = a_cluster(3, volumes=False)
    world.finalized.add(f"uid-of-{ONE}")
    begin(world, ONE)
    run_for(world, 5 * MINUTE)
    assert len([effect for effect in world.effects if effect[0] == "delete node"]) <= 12
    run_for(world, 70 * MINUTE)
    ((_, text),) = [
        alert for alert in world.alerts_in_words if "their clean-up is not finished" in alert[0]
    ]
    assert "check its finalizers" in text


@pytest.mark.slow
def test_no_further_alert_is_sent_when_a_long_capacity_shortage_ends() -> None:
    world = a_cluster(3, volumes=False)
    world.sold_out = True
    begin(world, ONE)
    run_for(world, 120 * MINUTE)
    told = alerts(world)
    assert "stuck" in told
    world.sold_out = False
    run_for(world, 30 * MINUTE)
    assert (alerts(world), world.cases) == (told, {})


def test_a_drain_ends_at_its_deadline_although_its_pods_cannot_be_deleted() -> None:
    world = a_cluster(4, volumes=False)
    deletes = replace(SETTINGS.policy.drain, deadline=20 * MINUTE, on_deadline=OnDeadline.DELETE)
    world.budgeted |= {pod.name for pod, where in world.pods.items() if where == ONE}
    world.before = failing("delete_pod", error=RetryableError)
    let_go(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "its group lets it go"))
    run_for(
        world,
        25 * MINUTE,
        settings=replace(SETTINGS, policy=replace(SETTINGS.policy, drain=deletes)),
    )
    assert ("complete hook", ONE) in world.effects
    assert f"drain-timed-out {ONE}" in alerts(world)
