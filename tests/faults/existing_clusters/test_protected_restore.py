"""A lost quorum among control planes that join by the operator's own script."""

from __future__ import annotations

from dataclasses import replace
from functools import cache, partial

import pytest

from functions.domain.alerts.restore_texts import ended
from functions.domain.etcd.restore import Obstacle, Remedy
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.settings import Settings
from tests.faults.helpers.driving import at
from tests.faults.helpers.protected import (
    HEAL,
    READS,
    SAVE,
    Protected,
    Script,
    installed,
    is_restored,
    obstacle,
    restore,
)
from tests.faults.helpers.restores import FIFTH, FIRST, FOURTH, MINUTE, SECOND, THIRD
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANES, leave_group, listed_as


@pytest.mark.slow
def test_regrow_only_reports_the_loss_whatever_its_setting_says() -> None:
    cluster = Protected.at(HEAL)
    cluster.drive.settings = installed("heal", REGROW_RESTORE="snapshot")
    cluster.lose(SECOND, THIRD)
    cluster.run(15 * MINUTE)
    assert not cluster.world.effects
    assert cluster.alerts == ["etcd-quorum-lost"]
    assert cluster.obstacle is Obstacle.SETTING


@pytest.mark.parametrize("waits", [True, False])
def test_the_command_brings_three_voters_back(waits: bool) -> None:
    script = Script(waits=waits, reuses_addresses=True)
    cluster = Protected.at(HEAL, script)
    cluster.lose(SECOND, THIRD)
    cluster.run(2 * MINUTE)
    restore(cluster)
    cluster.until(cluster.is_whole)
    assert cluster.voters() == {FIRST, *script.launched}
    assert cluster.did("begin freezing") == [FIRST]


@pytest.mark.parametrize("outside_group", [(), (FIRST, SECOND, THIRD)])
def test_the_command_works_at_the_stage_save(outside_group: tuple[InstanceId, ...]) -> None:
    cluster = Protected.at(SAVE, outside_group=outside_group)
    cluster.lose(SECOND, THIRD)
    cluster.run(2 * MINUTE)
    restore(cluster)
    assert FIRST in cluster.voters()
    assert {to for _, to in cluster.world.effects} == {FIRST}


def test_a_second_survivor_is_left_to_the_operator() -> None:
    cluster = Protected.at(HEAL, size=5)
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.change_data(SECOND, behind=7)
    cluster.run(2 * MINUTE)
    restore(cluster)
    cluster.run(MINUTE)
    assert cluster.world.instances[SECOND].state is InstanceState.RUNNING
    assert not cluster.did("replace")
    assert f"Terminate {SECOND}, where" in dict(cluster.world.alerts)["restore-finished"]


def test_a_new_machine_must_answer_because_it_needs_no_token() -> None:
    cluster = Protected.at(HEAL)
    cluster.lose(SECOND, THIRD)
    cluster.run(2 * MINUTE)
    assert obstacle(cluster) is None
    cluster.world.disks.cut_off.add(cluster.script.launched[0])
    assert obstacle(cluster) is Obstacle.SILENT


def test_a_stopped_machine_is_not_started() -> None:
    cluster = Protected.at(HEAL)
    cluster.lose(SECOND, state=InstanceState.STOPPED)
    cluster.lose(THIRD)
    cluster.run(5 * MINUTE)
    assert obstacle(cluster) is Obstacle.SILENT
    assert not cluster.world.effects
    cluster.lose(SECOND)
    assert obstacle(cluster) is None


def test_an_untagged_machine_at_a_members_address_must_answer() -> None:
    cluster = Protected.at(SAVE)
    world = cluster.world
    leave_group(world, SECOND)
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], desired=2)
    world.instances[SECOND] = replace(world.instances[SECOND], tags={})
    del world.records[SECOND]
    world.disks.cut_off.add(SECOND)
    cluster.lose(THIRD)
    assert obstacle(cluster) is Obstacle.SILENT
    cluster.lose(SECOND)
    assert isinstance(cluster.shown(), Remedy)


@pytest.mark.parametrize("settings", [SAVE, HEAL], ids=["save", "heal"])
def test_no_snapshot_is_restored_on_a_new_machine(settings: Settings) -> None:
    cluster = Protected.at(settings)
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(3 * MINUTE)
    assert obstacle(cluster) is Obstacle.NO_SNAPSHOT


@pytest.mark.parametrize(("behind", "chosen"), [(0, SECOND), (7, FIRST)])
def test_a_terminating_survivor_is_used_only_if_it_is_ahead_and_with_a_critical_report(
    behind: int, chosen: InstanceId
) -> None:
    cluster = Protected.at(HEAL, size=5)
    cluster.lose(THIRD, FOURTH, FIFTH)
    listed_as(cluster.world, FIRST, "Terminating:Wait")
    cluster.change_data(SECOND, behind=behind)
    cluster.run(MINUTE)
    warning = f"Auto Scaling terminates {FIRST}"
    assert warning in cluster.command(dry_run=True)["remedy"]["warning"]
    restore(cluster)
    assert cluster.did("begin starting") == [chosen]
    assert cluster.world.restore
    report = ended("drill", cluster.world.restore)
    assert report.attributes.critical == (warning in report.text) == (chosen == FIRST)


def asked() -> Protected:
    cluster = Protected.at(HEAL, Script(reuses_addresses=True))
    cluster.lose(SECOND, THIRD)
    cluster.run(1.5 * MINUTE)
    cluster.ask()
    return cluster


@cache
def _changing_calls() -> list[int]:
    cluster = asked()
    before = len(cluster.world.calls)
    cluster.until(partial(is_restored, cluster))
    return [call.number for call in cluster.world.calls[before:] if call.method not in READS]


_CASES = 30


@pytest.mark.slow
@pytest.mark.parametrize("offset", range(_CASES))
def test_a_crash_after_any_call_of_the_restore_does_no_harm(offset: int) -> None:
    assert len(_changing_calls()) >= _CASES
    for number in _changing_calls()[offset::_CASES]:
        cluster = asked()
        cluster.world.after = at(number, Crash())
        cluster.until(partial(is_restored, cluster))
        cluster.until(cluster.is_whole)
        assert len(cluster.voters()) == 3


def test_a_node_without_a_provider_id_that_a_snapshot_brings_back_is_removed_again() -> None:
    cluster = Protected.at(HEAL)

    def terminate(*machines):
        cluster.lose(*machines)
        for one in machines:
            leave_group(cluster.world, one)

    terminate(SECOND)
    cluster.until(cluster.is_whole)
    terminate(THIRD, *cluster.script.launched)
    cluster.change_data(FIRST, behind=3600)
    cluster.run(MINUTE)
    restore(cluster)
    assert cluster.world.node_of(SECOND)
    cluster.until(cluster.is_whole)
