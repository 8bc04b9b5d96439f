"""Control planes that join by the operator's own script, at the stages save and heal."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial

import pytest

from functions.domain.incidents.incidents import incidents
from functions.domain.objects.resources import MODE_TAG, InstanceId, InstanceState
from functions.errors import RetryableError
from tests.faults.helpers.driving import at
from tests.faults.helpers.protected import BOOTS_IN, HEAL, READS, SAVE, Protected, Script, installed
from tests.faults.helpers.restores import FIRST, MINUTE, SECOND, THIRD
from tests.model.builders import instance, machine
from tests.model.etcds import etcd_member, unstarted
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANES, interrupt, let_go, listed_as

NEW, NEXT = machine(0xD0), machine(0xD1)
ALL = (FIRST, SECOND, THIRD)


def grow(cluster: Protected, by: int) -> None:
    group = cluster.world.groups[CONTROL_PLANES]
    cluster.world.groups[CONTROL_PLANES] = replace(group, desired=group.desired + by)


def state_of(cluster: Protected, one: InstanceId) -> str:
    listed = cluster.world.member(one)
    return listed.lifecycle_state if listed else "gone"


def test_an_upgrade_alone_leaves_the_control_planes_alone() -> None:
    cluster = Protected.at(installed("off"))
    cluster.lose(THIRD)
    cluster.run(35 * MINUTE)
    assert not [call for call in cluster.world.calls if call.service == "commands"]
    assert not cluster.world.effects


def test_the_first_snapshot_does_not_wait_for_the_regular_check() -> None:
    cluster = Protected.at(installed("off"))
    cluster.drive.settings = SAVE
    cluster.until(lambda: cluster.world.snapshots, within=2 * MINUTE)


def test_save_takes_a_snapshot_at_once_and_then_each_hour() -> None:
    cluster = Protected.at(installed("save", "observe", REGROW_AUTHORITIES_KEY="alias/key"))
    world = cluster.world
    assert world.programs == set(ALL)
    assert len(set(world.snapshots)) == 1
    assert world.disks.are_authorities_saved
    cluster.run(60 * MINUTE)
    assert len(set(world.snapshots)) == 2
    assert world.lasting_snapshot
    assert world.lasting_snapshot.authorities_saved
    assert not world.effects
    assert not world.alerts


@pytest.mark.parametrize("mode", ["observe", "by-group", "heal"])
def test_save_reports_a_dead_member_and_changes_nothing(mode: str) -> None:
    cluster = Protected.at(installed("save", mode))
    cluster.lose(THIRD)
    cluster.run(5 * MINUTE)
    assert not cluster.world.effects
    assert cluster.alerts == ["etcd-unhealthy"]
    assert f"it belongs to {THIRD}. Regrow removes no member here" in cluster.world.alerts[0][1]
    assert cluster.voters() == {FIRST, SECOND}
    assert cluster.world.programs == {*ALL, NEW}


def test_one_observed_group_ends_the_healing_and_its_cases() -> None:
    cluster = Protected.at(HEAL, Script(broken={NEW}))
    world = cluster.world
    cluster.lose(THIRD)
    cluster.until(lambda: cluster.did("remove member"))
    assert world.cases
    group = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(group, tags={**group.tags, MODE_TAG: "observe"})
    world.effects.clear()
    cluster.run(2 * MINUTE)
    assert not world.cases
    assert not world.effects


@pytest.mark.parametrize("dead", [FIRST, THIRD], ids=["leader", "follower"])
@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("reuses", [True, False])
def test_the_replacement_of_a_dead_machine_joins(
    dead: InstanceId, waits: bool, reuses: bool
) -> None:
    cluster = Protected.at(HEAL, Script(waits=waits, reuses_addresses=reuses))
    cluster.lose(dead)
    cluster.until(lambda: NEW in cluster.voters(), within=MINUTE)
    cluster.until(cluster.is_whole)
    names = cluster.world.host_names
    assert (names[NEW] == names[dead]) is reuses
    assert cluster.did("remove member") == [dead]
    assert cluster.did("delete node") == [f"uid-of-{dead}"]
    assert cluster.world.programs == {*ALL, NEW}
    assert not cluster.world.alerts


def test_a_launch_is_held_while_the_dead_member_must_stay() -> None:
    cluster = Protected.at(HEAL, Script(waits=True))
    world = cluster.world
    world.elected_at = world.now + MINUTE
    cluster.lose(FIRST)
    cluster.run(MINUTE / 2)
    assert state_of(cluster, NEW) == "Pending:Wait"
    assert not cluster.did("remove member")
    assert NEW in {one for one, _ in world.heartbeats}
    cluster.until(cluster.is_whole)


def test_the_history_says_joined_only_after_the_join() -> None:
    cluster = Protected.at(HEAL, Script(waits=True))

    def results() -> list[str | None]:
        history = (entry for one, entry in cluster.world.history if one == NEW)
        return [incident.result for incident in incidents(history)]

    cluster.lose(THIRD)
    cluster.until(lambda: state_of(cluster, NEW) == "InService")
    assert results() == [None]
    cluster.until(cluster.is_whole)
    assert results() == ["joined"]


def test_a_node_whose_name_is_needed_again_goes_before_its_member() -> None:
    cluster = Protected.at(HEAL, Script(reuses_addresses=True))
    cluster.lose(THIRD)
    cluster.script(cluster.world)
    cluster.until(cluster.is_whole)
    order = [what for what, _ in cluster.world.effects]
    assert order.index("delete node") < order.index("remove member")


def test_a_replacement_keeps_a_node_that_it_may_be_taking_over() -> None:
    cluster = Protected.at(HEAL, Script(reuses_addresses=True))
    world = cluster.world
    cluster.lose(THIRD)
    # The operator's script has removed the member itself, and has begun to join.
    del world.etcd[etcd_member(0xC3).id]
    cluster.script(world)
    world.now += BOOTS_IN
    cluster.script(world)
    cluster.until(cluster.is_whole)
    assert not cluster.did("delete node")
    assert not cluster.did("remove member")


def test_a_launch_is_held_while_a_dead_node_has_its_address() -> None:
    cluster = Protected.at(HEAL, Script(waits=True, reuses_addresses=True))
    world = cluster.world
    world.finalized.add(f"uid-of-{THIRD}")
    cluster.lose(THIRD)
    cluster.run(MINUTE / 2)
    assert cluster.did("remove member") == [THIRD]
    assert state_of(cluster, NEW) == "Pending:Wait"
    del world.nodes[world.host_names[THIRD]]
    cluster.until(cluster.is_whole)


def test_a_silent_new_member_is_not_taken_for_the_dead_one_of_its_name() -> None:
    cluster = Protected.at(HEAL, Script(reuses_addresses=True, broken={NEW}))
    world = cluster.world
    cluster.lose(THIRD)
    cluster.until(lambda: state_of(cluster, NEW) == "InService")
    world.etcd["5"] = replace(etcd_member(0xC3), id="5", name=NEW)
    world.disks.cut_off.add(NEW)
    cluster.run(1.5 * MINUTE)
    assert cluster.did("remove member") == [THIRD]
    assert f"launch-failed {NEW}" in cluster.alerts


def test_scripts_that_wait_for_their_launch_join_one_after_another() -> None:
    cluster = Protected.at(HEAL, Script(waits=True))
    grow(cluster, 2)
    cluster.until(lambda: len(cluster.voters()) == 5 and cluster.is_whole())
    assert cluster.script.most_at_once == 1
    assert not cluster.world.alerts


def test_a_held_launch_names_the_machine_that_has_the_turn() -> None:
    # The first machine has not begun, so nothing in etcd holds the second one back.
    cluster = Protected.at(HEAL, Script(waits=True, broken={NEW}))
    grow(cluster, 2)
    cluster.until(lambda: state_of(cluster, NEW) == "InService")
    cluster.run(MINUTE / 4)
    assert state_of(cluster, NEXT) == "Pending:Wait"
    passes = [said for what, said in cluster.world.told if what == "pass"]
    last = next(said for said in reversed(passes) if said["machine"] == NEXT)
    assert last["then"] == f"it waits for its turn: {NEW} is joining"
    cluster.script.broken.clear()
    cluster.until(lambda: len(cluster.voters()) == 5)


def test_scripts_that_do_not_wait_are_not_disturbed() -> None:
    cluster = Protected.at(HEAL)
    grow(cluster, 2)
    cluster.until(lambda: len(cluster.voters()) == 5 and cluster.is_whole())
    assert cluster.script.most_at_once == 2
    assert not cluster.did("remove member")


def test_a_join_that_hangs_loses_its_learner_and_its_turn() -> None:
    cluster = Protected.at(HEAL, Script(waits=True, stuck={NEW}))
    grow(cluster, 2)
    cluster.until(lambda: len(cluster.world.etcd) == 4)
    cluster.run(MINUTE / 4)
    assert state_of(cluster, NEXT) == "Pending:Wait"
    assert not cluster.did("remove member")
    cluster.script.broken.add(NEW)
    cluster.until(lambda: NEXT in cluster.voters(), within=3 * MINUTE)
    assert cluster.did("remove member") == [NEW]
    assert cluster.alerts == [f"launch-failed {NEW}"]
    assert cluster.world.instances[NEW].state is InstanceState.RUNNING


def test_the_learner_of_a_machine_that_dies_while_it_joins_is_removed() -> None:
    cluster = Protected.at(HEAL, Script(waits=True, stuck={NEW}))
    grow(cluster, 1)
    cluster.until(lambda: len(cluster.world.etcd) == 4)
    cluster.lose(NEW)
    cluster.until(lambda: NEXT in cluster.voters(), within=2 * MINUTE)
    cluster.until(cluster.is_whole)


def test_a_replacement_that_dies_right_after_its_join_is_replaced_too() -> None:
    cluster = Protected.at(HEAL, Script(waits=True))
    cluster.drive.sweeps = False
    cluster.lose(THIRD)
    cluster.until(lambda: NEW in cluster.voters() and cluster.world.admission is None)
    cluster.lose(NEW)
    cluster.until(lambda: NEXT in cluster.voters(), within=2 * MINUTE)
    assert cluster.did("remove member") == [THIRD, NEW]


@pytest.mark.parametrize("exists", [True, False])
def test_a_learner_stays_if_an_untagged_instance_has_its_address(exists: bool) -> None:
    cluster = Protected.at(HEAL)
    world, learner = cluster.world, unstarted(0xE1)
    world.etcd[learner.id] = learner
    if exists:
        world.instances[machine(0xE1)] = instance(machine(0xE1), tags={})
    cluster.report(FIRST)
    cluster.run(2 * MINUTE)
    assert (learner.id in world.etcd) is exists


@pytest.mark.parametrize("leaving", [FIRST, THIRD], ids=["leader", "follower"])
def test_a_scale_in_drains_the_machine_and_removes_its_member(leaving: InstanceId) -> None:
    cluster = Protected.at(HEAL)
    let_go(cluster.world, leaving)
    cluster.report(leaving)
    cluster.until(lambda: len(cluster.voters()) == 2 and cluster.is_whole())
    steps = ("cordon", "move leader", "remove member", "complete hook", "delete node")
    wanted = [step for step in steps if step != "move leader" or leaving == FIRST]
    assert [what for what, _ in cluster.world.effects if what in steps] == wanted
    assert not cluster.world.alerts


@pytest.mark.slow
@pytest.mark.parametrize("outside_group", [(), (FIRST,)])
def test_the_second_leaving_machine_waits_for_a_replacement(
    outside_group: tuple[InstanceId, ...],
) -> None:
    script = Script(waits=True, broken={NEW, NEXT})
    cluster = Protected.at(HEAL, script, outside_group=outside_group)
    for one in (SECOND, THIRD):
        listed_as(cluster.world, one, "Terminating:Wait")
    cluster.report(SECOND, THIRD)
    cluster.run(1.5 * MINUTE)
    assert len(cluster.voters()) == 2
    script.broken.clear()
    cluster.until(cluster.is_whole)
    assert cluster.voters() == {FIRST, NEW, NEXT}


def test_a_terminated_machine_outside_any_group_is_cleaned_up() -> None:
    cluster = Protected.at(HEAL, outside_group=ALL)
    assert cluster.world.snapshots
    cluster.lose(THIRD)
    cluster.until(cluster.is_whole)
    assert cluster.did("remove member") == [THIRD]
    assert cluster.alerts == [f"not-replaced {THIRD}"]


def test_save_does_not_clean_up_outside_any_group() -> None:
    cluster = Protected.at(SAVE, outside_group=ALL)
    assert cluster.world.snapshots
    cluster.lose(THIRD)
    cluster.run(3 * MINUTE)
    assert not cluster.world.effects


@pytest.mark.parametrize("trouble", ["silent", "stopped", "interrupted"])
def test_a_machine_outside_any_group_is_left_alone_while_it_exists(trouble: str) -> None:
    cluster = Protected.at(HEAL, outside_group=ALL)
    if trouble == "silent":
        cluster.break_hosts(THIRD)
    elif trouble == "stopped":
        cluster.lose(THIRD, state=InstanceState.STOPPED)
    else:
        interrupt(cluster.world, THIRD)
    cluster.run(20 * MINUTE)
    assert not cluster.world.effects


def death(*, waits: bool) -> Protected:
    cluster = Protected.at(HEAL, Script(waits=waits, reuses_addresses=True))
    cluster.lose(FIRST)
    return cluster


def departure() -> Protected:
    cluster = Protected.at(HEAL, Script(waits=True))
    listed_as(cluster.world, FIRST, "Terminating:Wait")
    cluster.report(FIRST)
    return cluster


STORIES: dict[str, Callable[[], Protected]] = {
    "a waiting replacement": lambda: death(waits=True),
    "an eager replacement": lambda: death(waits=False),
    "a departure": departure,
}
_CASES = 25


@cache
def _calls_of(story: str) -> list[int]:
    """Return the numbers of the calls that may change something, three of each method at most."""
    cluster = STORIES[story]()
    before = len(cluster.world.calls)
    cluster.until(partial(is_replaced, cluster))
    by_method: dict[str, list[int]] = {}
    for call in cluster.world.calls[before:]:
        if call.method not in READS:
            by_method.setdefault(call.method, []).append(call.number)
    return sorted(number for numbers in by_method.values() for number in numbers[:3])


def is_replaced(cluster: Protected) -> bool:
    return NEW in cluster.voters() and cluster.is_whole()


@pytest.mark.slow
@pytest.mark.parametrize("offset", range(_CASES))
@pytest.mark.parametrize("fault", ["crash before", "crash after", "lost answer"])
@pytest.mark.parametrize("story", STORIES)
def test_a_fault_at_any_call_ends_with_three_voters(story: str, fault: str, offset: int) -> None:
    assert len(_calls_of(story)) >= _CASES
    for number in _calls_of(story)[offset::_CASES]:
        cluster = STORIES[story]()
        interfere = at(number, RetryableError("timeout") if fault == "lost answer" else Crash())
        setattr(cluster.world, "before" if fault == "crash before" else "after", interfere)
        cluster.until(partial(is_replaced, cluster))
        assert cluster.did("remove member") == [FIRST], number
        assert cluster.did("delete node") == [f"uid-of-{FIRST}"], number


def test_a_silent_member_is_reported_although_the_static_pods_cannot_be_read() -> None:
    cluster = Protected.at(SAVE)

    def hide_pods(call):
        if call.method == "static_pods":
            raise RetryableError("no answer")

    cluster.world.before = hide_pods
    cluster.world.disks.of[SECOND].runs_etcd = False
    cluster.report(SECOND)
    cluster.until(lambda: "etcd-unhealthy" in cluster.alerts)
    assert "its machine is not known" in cluster.text_of("etcd-unhealthy")
