"""Regrow replaces a running control plane whose etcd member is dead, 15 minutes after an alert."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from itertools import count, cycle

import pytest

from functions.admin.commands import handle
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.machine.facts import Absent, Pause
from functions.domain.policy.repair_policy import REPAIR_IMPAIRED_TAG, REPAIR_SILENT_TAG
from functions.errors import RetryableError
from functions.settings import Settings
from tests.faults.helpers.control_planes import (
    FIRST,
    MINUTE,
    REPLACES,
    SECOND,
    THIRD,
    WAIT,
    a_plane,
    assert_whole,
    change_member,
    replacements,
)
from tests.faults.helpers.driving import at, run_for
from tests.faults.helpers.renewals import IMAGE, NEW
from tests.faults.helpers.simulations import readiness
from tests.model.builders import NOW, ONLY_ASKED
from tests.model.fakes import desk_of
from tests.model.world import Call, Crash, World
from tests.model.worlds import CONTROL_PLANES


def with_dead_member(size: int = 3) -> World:
    world = a_plane(size)
    change_member(world, SECOND, responds=False)
    return world


def run(world: World, minutes: float, settings: Settings = REPLACES) -> None:
    run_for(world, minutes * MINUTE, settings=settings)


def replaced(world: World) -> list[str]:
    return [whom for what, whom in world.effects if what == "replace"]


def announcements(world: World) -> list[str]:
    return [text for alert, text in world.alerts if alert == f"control-plane-broken {SECOND}"]


def in_status(world: World) -> set[str]:
    answer = handle({"do": "explain"}, desk_of(world), REPLACES, now=world.now)
    return {alert["alert"] for alert in answer["alerts"]}


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
def test_the_machine_is_replaced_at_the_announced_time_after_a_snapshot(size: int) -> None:
    world = with_dead_member(size)
    times = {}
    world.before = lambda call: times.update({call.method: world.now})
    run(world, 3)
    (text,) = announcements(world)
    due_at = times["send"] + WAIT
    assert f"regrow pause {SECOND} " in text
    assert "control-plane-broken" in in_status(world)
    run(world, 11)
    assert replaced(world) == []
    run(world, 5)
    assert replaced(world) == [SECOND]
    announced = text.partition("does not answer at ")[2][:12]
    snapshot_at, _ = world.snapshots[-1]
    assert f"{NOW + WAIT:%T} UTC" < announced <= f"{snapshot_at:%T} UTC"
    assert snapshot_at < times["terminate_for_replacement"] < due_at + MINUTE
    run(world, 20)
    assert_whole(world, size)
    assert len(replacements(world)) == 1
    assert in_status(world) == set()


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["image", "capacity"])
def test_the_machine_stays_while_no_successor_could_launch(obstacle: str) -> None:
    world = with_dead_member()
    world.launches[CONTROL_PLANES] = Launches((Launch(NEW, IMAGE),))
    world.image_tags = {IMAGE: Absent()} if obstacle == "image" else {}
    world.sold_out = obstacle == "capacity"
    run(world, 22)
    assert replaced(world) == []
    text = dict(world.alerts)[f"action-postponed {SECOND}"]
    assert "its etcd member does not answer" in text
    assert "no successor could launch" in text
    world.image_tags, world.sold_out = {}, False
    run(world, 4)
    assert replaced(world) == [SECOND]


@pytest.mark.slow
def test_a_cordon_of_a_person_gives_the_machine_thirty_minutes_and_no_more() -> None:
    world = with_dead_member()
    world.nodes[SECOND] = replace(world.nodes[SECOND], unschedulable=True)
    run(world, 29)
    (text,) = announcements(world)
    assert replaced(world) == []
    assert text.partition("does not answer at ")[2][:12] >= f"{NOW + 30 * MINUTE:%T} UTC"
    run(world, 6)
    assert replaced(world) == [SECOND]


@pytest.mark.slow
def test_with_restore_set_to_ask_the_operator_decides() -> None:
    world = with_dead_member()
    run(world, 40, ONLY_ASKED)
    assert (world.effects, announcements(world)) == ([], [])


def test_a_pause_keeps_the_machine_until_it_ends() -> None:
    world = with_dead_member()
    world.pauses[SECOND] = Pause(SECOND, NOW + 40 * MINUTE, "repair")
    run(world, 39)
    assert replaced(world) == []
    run(world, 5)
    assert replaced(world) == [SECOND]


@pytest.mark.slow
def test_a_member_that_answers_again_gets_a_new_alert_and_a_new_wait() -> None:
    world = with_dead_member()
    run(world, 12)
    change_member(world, SECOND, responds=True)
    run(world, 3)
    change_member(world, SECOND, responds=False)
    run(world, 14)
    assert (replaced(world), len(announcements(world))) == ([], 2)
    run(world, 8)
    assert replaced(world) == [SECOND]


def another_member_is_dead(world: World) -> None:
    change_member(world, THIRD, responds=False)


def etcd_is_full(world: World) -> None:
    change_member(world, FIRST, alarms=("NOSPACE",))


def repairs_are_off(world: World) -> None:
    group = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(group, tags={REPAIR_SILENT_TAG: "none"})


def snapshots_fail(world: World) -> None:
    def refuse(call: Call) -> None:
        if call.method == "start_snapshot":
            raise RetryableError("no answer")

    world.before = refuse


@pytest.mark.slow
@pytest.mark.parametrize(
    "trouble", [another_member_is_dead, etcd_is_full, repairs_are_off, snapshots_fail]
)
def test_the_machine_stays_while_something_else_is_wrong(trouble: Callable[[World], None]) -> None:
    world = with_dead_member(5)
    trouble(world)
    run(world, 25)
    assert replaced(world) == []
    # Only the failure of the snapshot shows after the announcement.
    assert bool(announcements(world)) is (trouble is snapshots_fail)


def in_a_group_that_replaces_no_impaired_machine(is_throttled, size=3):
    world = with_dead_member(size)
    group = world.groups[CONTROL_PLANES]
    world.groups[CONTROL_PLANES] = replace(group, tags={REPAIR_IMPAIRED_TAG: "reboot=300"})
    world.silent[SECOND] = world.now - MINUTE
    readiness(world)

    def refuse(call):
        if call.method == "failed_status_checks" and is_throttled():
            raise RetryableError("throttled")

    world.before = refuse
    return world


@pytest.mark.slow
@pytest.mark.parametrize("throttling", [[False], [True], [True, False], [True, False, False]])
def test_failed_checks_keep_the_machine_if_the_steps_for_them_do_not_replace_it(throttling):
    world = in_a_group_that_replaces_no_impaired_machine(cycle(throttling).__next__)
    world.impaired[SECOND] = world.now - MINUTE
    run(world, 25)
    assert (replaced(world), announcements(world)) == ([], [])


def checks_fail(world, *, fails):
    if fails:
        world.impaired[SECOND] = world.now
    else:
        del world.impaired[SECOND]


def second_member_fails(world, *, fails):
    change_member(world, THIRD, responds=not fails)


def alarm_is_raised(world, *, fails):
    change_member(world, FIRST, alarms=("NOSPACE",) if fails else ())


@pytest.mark.slow
@pytest.mark.parametrize("trouble", [checks_fail, second_member_fails, alarm_is_raised])
def test_trouble_that_comes_and_goes_restarts_the_wait_without_another_alert(trouble):
    world = in_a_group_that_replaces_no_impaired_machine(lambda: False, size=5)
    for _ in range(3):
        run(world, 4)
        trouble(world, fails=True)
        run(world, 3)
        trouble(world, fails=False)
    run(world, 15)
    (text,) = announcements(world)
    assert "Regrow waits 15 min again, without another alert" in text
    assert (replaced(world), "control-plane-broken" in in_status(world)) == ([], True)
    run(world, 7)
    assert (replaced(world), len(announcements(world))) == ([SECOND], 1)


def test_a_member_that_answers_after_an_interrupted_wait_gets_a_new_alert():
    world = in_a_group_that_replaces_no_impaired_machine(lambda: False)
    run(world, 4)
    checks_fail(world, fails=True)
    run(world, 3)
    change_member(world, SECOND, responds=True)
    checks_fail(world, fails=False)
    run(world, 3)
    change_member(world, SECOND, responds=False)
    run(world, 4)
    assert len(announcements(world)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("ebs_fails", [False, True])
def test_unknown_checks_hold_the_replacement_but_do_not_restart_its_wait(ebs_fails):
    world: World = in_a_group_that_replaces_no_impaired_machine(
        lambda: 5 * MINUTE < world.now - NOW < 22 * MINUTE
    )
    if ebs_fails:
        world.fails_ebs_check.add(SECOND)
    run(world, 21)
    assert replaced(world) == []
    run(world, 5)
    assert (replaced(world), len(announcements(world))) == ([SECOND], 1)


@pytest.mark.slow
@pytest.mark.parametrize("answered", range(6))
def test_failed_checks_keep_an_overdue_machine_if_only_one_read_is_answered(answered):
    reads = count()

    def is_throttled():
        since = world.now - NOW
        return since > 5 * MINUTE and (since < 20 * MINUTE or next(reads) != answered)

    world: World = in_a_group_that_replaces_no_impaired_machine(is_throttled)
    world.impaired[SECOND] = NOW + 6 * MINUTE
    run(world, 25)
    assert (replaced(world), len(announcements(world))) == ([], 1)


@pytest.mark.slow
@pytest.mark.parametrize(("hours_later", "is_replaced"), [(22, False), (24, True)])
def test_only_one_machine_is_replaced_in_24_hours(hours_later: int, is_replaced: bool) -> None:
    world = with_dead_member()
    run(world, 40)
    assert_whole(world)
    world.now += timedelta(hours=hours_later)
    change_member(world, THIRD, responds=False)
    run(world, 25)
    assert replaced(world) == ([SECOND, THIRD] if is_replaced else [SECOND])
    assert (f"control-plane-broken-again {THIRD}" in dict(world.alerts)) is not is_replaced
    assert ("control-plane-broken-again" in in_status(world)) is not is_replaced


@pytest.mark.slow
@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("method", ["send", "start_snapshot", "terminate_for_replacement"])
def test_a_killed_function_does_not_change_the_outcome(method: str, side: str) -> None:
    undisturbed = with_dead_member()
    run(undisturbed, 18)
    number = next(call.number for call in undisturbed.calls if call.method == method)
    world = with_dead_member()
    setattr(world, side, at(number, Crash()))
    run(world, 40)
    assert replaced(world) == [SECOND]
    assert_whole(world)
