"""Where Regrow only observes, it changes nothing and records what it would have done."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import JOINS_TAG, MODE_TAG
from functions.domain.policy.policy import Mode
from functions.reconcile.plan import STEP_WORDS
from functions.settings import Settings
from tests.faults.helpers.driving import Drive, run_for
from tests.faults.helpers.reused_address import keeping
from tests.model.builders import ONE, SETTINGS, TWO, WORKERS, instance, join, machine, node
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster, add_worker, kill, leave_group, let_go


def settings_of(mode: Mode) -> Settings:
    return replace(SETTINGS, policy=replace(SETTINGS.policy, mode=mode))


def tag(world: World, value: str, *groups: str) -> None:
    for name in groups:
        world.groups[name] = replace(world.groups[name], tags={MODE_TAG: value})


def a_troubled_cluster() -> World:
    """Return a cluster with one dead worker, and one worker that its group is terminating."""
    world = a_cluster(4)
    kill(world, ONE)
    let_go(world, TWO)
    return world


@pytest.mark.parametrize(
    ("mode", "value"),
    [
        (Mode.OBSERVE, None),
        (Mode.OBSERVE, "heal"),
        (Mode.BY_GROUP, None),
        (Mode.BY_GROUP, "Heal"),
        (Mode.HEAL, "observe"),
        (Mode.HEAL, "watch"),
    ],
)
def test_nothing_is_changed_where_regrow_only_observes(mode: Mode, value: str | None) -> None:
    world = a_troubled_cluster()
    if value:
        tag(world, value, WORKERS, CONTROL_PLANES)
    run_for(world, timedelta(minutes=30), settings=settings_of(mode))
    assert world.effects == [("hook ran out", TWO)], "Auto Scaling goes on by itself"
    assert (world.cases, world.joins, world.violations) == ({}, {}, [])
    assert sorted((one.instance, one.verdict) for one in world.observations.values()) == [
        (ONE, "dead"),
        (TWO, "dead"),
        (TWO, "leaving"),
    ]


def test_each_problem_is_recorded_once_with_its_end() -> None:
    world = a_troubled_cluster()
    began = world.now
    run_for(world, timedelta(minutes=10), settings=settings_of(Mode.OBSERVE))
    (dead,) = [one for one in world.observations.values() if one.instance == ONE]
    assert (dead.group, dead.until) == (WORKERS, None)
    assert dead.since - began < timedelta(minutes=2)
    assert "Fence" in dead.steps
    (entry,) = [entry for machine, entry in world.history if machine == ONE]
    actions = str(entry["then"]).removeprefix("Regrow only observes. It would ")
    assert any(actions.startswith(words) for words in STEP_WORDS.values()), actions

    leave_group(world, ONE)
    # The AWS cloud controller manager finally deletes the Node.
    del world.nodes[ONE]
    world.pods = {pod: where for pod, where in world.pods.items() if where != ONE}
    world.attachments.clear()
    run_for(world, timedelta(minutes=3), settings=settings_of(Mode.OBSERVE))
    (ended,) = [one for one in world.observations.values() if one.instance == ONE]
    assert ended.until
    assert ended.until - began >= timedelta(minutes=10)


def test_by_group_only_the_group_that_is_tagged_for_it_heals() -> None:
    world = a_cluster()
    tag(world, "heal", WORKERS)
    kill(world, ONE)
    leave_group(world, ONE)
    run_for(world, timedelta(minutes=20), settings=settings_of(Mode.BY_GROUP))
    assert ONE not in world.nodes
    assert world.observations == {}


@pytest.mark.parametrize("mode", [Mode.HEAL, Mode.BY_GROUP])
def test_the_join_of_a_machine_that_has_ended_ends_in_a_group_that_is_only_observed_now(
    mode: Mode,
) -> None:
    world, ended = a_cluster(3), machine(99)
    world.joins[ended] = join(ended, group=WORKERS, issued_at=world.now - timedelta(hours=1))
    tag(world, "observe", WORKERS)
    run_for(world, timedelta(minutes=3), settings=settings_of(mode))
    assert world.joins[ended].state is JoinState.ENDED
    assert world.effects == [("revoke", ended)]
    assert world.observations == {}


@pytest.mark.parametrize("mode", Mode)
def test_launches_that_regrow_suspended_are_resumed_in_a_group_that_it_only_observes_now(
    mode: Mode,
) -> None:
    """Only the mode `heal` resumes launches, because the other modes lack the permission."""
    world = a_cluster()
    world.groups[WORKERS] = replace(
        world.groups[WORKERS],
        tags={MODE_TAG: "observe"},
        suspended_processes=frozenset({"Launch"}),
        launch_suspended_until=world.now + timedelta(minutes=5),
    )
    run_for(world, timedelta(minutes=4), settings=settings_of(mode))
    assert world.effects == []
    run_for(world, timedelta(minutes=3), settings=settings_of(mode))
    assert world.effects == ([("resume launch", WORKERS)] if mode is Mode.HEAL else [])


def test_no_pass_runs_for_the_node_of_a_machine_that_regrow_does_not_manage() -> None:
    """Examples are the user's own control planes, managed node groups and Karpenter's machines."""
    world = a_cluster(2, volumes=False)
    theirs = machine(0x777)
    world.instances[theirs] = instance(theirs, tags={})
    world.nodes[theirs] = node(theirs, ready=False)
    world.silent[theirs] = world.now
    run_for(world, timedelta(minutes=20))
    assert theirs not in [fields["machine"] for what, fields in world.told if what == "pass"]
    assert (world.alerts, world.effects) == ([], [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "value", "expected"),
    [(Mode.BY_GROUP, "heal", True), (Mode.BY_GROUP, "observe", False), (Mode.HEAL, None, True)],
)
def test_snapshots_are_taken_where_regrow_heals_the_control_planes(mode, value, expected):
    world = a_cluster(2, volumes=False, control_planes=3)
    if value:
        tag(world, value, CONTROL_PLANES)
    run_for(world, timedelta(hours=2), settings=settings_of(mode))
    (_first, *later) = world.snapshots
    assert bool(later) is expected


def test_a_case_is_closed_when_regrow_only_observes_the_group_from_now_on():
    world = a_cluster(4)
    kill(world, ONE)
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    run_for(world, timedelta(minutes=5))
    assert ONE in world.cases
    tag(world, "observe", WORKERS)
    run_for(world, timedelta(minutes=5))
    assert world.cases == {}


def test_the_clean_up_ends_although_somebody_has_deleted_the_healed_group():
    world = a_cluster(2)
    tag(world, "heal", WORKERS)
    hanging = {volume: where for volume, where in world.attachments.items() if where == ONE}
    kill(world, ONE)
    leave_group(world, ONE)
    drive = Drive(world, settings_of(Mode.BY_GROUP), next_sweep=world.now, settles=keeping(hanging))
    drive.run(timedelta(minutes=2))
    assert ONE in world.cases
    del world.groups[WORKERS]
    run_for(world, timedelta(minutes=10), settings=settings_of(Mode.BY_GROUP))
    assert (world.cases, ONE in world.nodes) == ({}, False)


def test_no_hook_is_extended_in_a_group_that_regrow_only_observes():
    world = a_cluster(2, volumes=False)
    tag(world, "observe", WORKERS)
    let_go(world, ONE)
    run_for(world, timedelta(minutes=10))
    assert world.heartbeats == []


def a_launch(world):
    """Add a machine to a group that has no launch hook and whose machines join by themselves."""
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={JOINS_TAG: "by-itself"})
    new = machine(0x50)
    add_worker(world, new)
    world.instances[new] = replace(world.instances[new], launched_at=world.now)
    return new


def test_a_normal_launch_is_not_recorded_as_a_problem():
    world = a_cluster(2, volumes=False)
    new = a_launch(world)
    # The machine's own script will soon create the Node.
    del world.nodes[new]
    run_for(world, timedelta(minutes=20), settings=settings_of(Mode.BY_GROUP))
    assert world.observations == {}


def test_a_slow_launch_is_not_recorded_as_a_problem_before_the_chosen_deadline():
    world = a_cluster(2, volumes=False)
    new = a_launch(world)
    del world.nodes[new]
    world.stuck.add(new)
    settings = settings_of(Mode.BY_GROUP)
    patient = replace(settings, policy=replace(settings.policy, join_deadline=timedelta(hours=1)))
    run_for(world, timedelta(minutes=50), settings=patient)
    assert world.observations == {}
    run_for(world, timedelta(minutes=20), settings=patient)
    assert world.observations


def test_the_repair_of_an_unhealthy_machine_is_written_down():
    world = a_cluster(3, volumes=False)
    world.silent[ONE] = world.now
    run_for(world, timedelta(minutes=10), settings=settings_of(Mode.OBSERVE))
    (unhealthy,) = world.observations.values()
    assert unhealthy.verdict == "unhealthy"
    assert "RestartService" in unhealthy.steps


def test_a_machine_that_never_joins_by_itself_is_written_down():
    world = a_cluster(2, volumes=False)
    new = a_launch(world)
    del world.nodes[new]
    world.stuck.add(new)
    run_for(world, timedelta(minutes=6), settings=settings_of(Mode.BY_GROUP))
    assert world.observations == {}
    run_for(world, timedelta(minutes=10), settings=settings_of(Mode.BY_GROUP))
    (seen,) = world.observations.values()
    assert (seen.steps, seen.until) == (("AlertLaunchFailed",), None)


def test_the_last_nodes_are_deleted_although_all_groups_are_empty():
    world = a_cluster(2, volumes=False)
    tag(world, "heal", WORKERS)
    run_for(world, timedelta(minutes=12), settings=settings_of(Mode.BY_GROUP))
    world.nodes = {name: node for name, node in world.nodes.items() if not node.control_plane}
    for name, group in world.groups.items():
        world.groups[name] = replace(group, members=(), desired=0)
    # EC2 has forgotten the instances.
    world.instances.clear()
    run_for(world, timedelta(minutes=20), settings=settings_of(Mode.BY_GROUP))
    assert (world.nodes, world.cases) == ({}, {})
    assert "sweep-stopped" not in [alert for alert, _ in world.alerts]
