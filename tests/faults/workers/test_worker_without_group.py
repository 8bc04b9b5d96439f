"""A hanging worker without a group is rebooted only with its tag, and is never terminated."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.disruption.standalone import REBOOT_TAG
from functions.domain.machine.facts import Pause
from functions.domain.objects.resources import MODE_TAG
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import RepairAction
from tests.faults.helpers.node_faults import MINUTE, Scene, detach
from tests.faults.helpers.unhealthy_workers import flap, not_ready
from tests.model.builders import NOW, ONE, SETTINGS, machine

TAGGED = {REBOOT_TAG: "yes"}
BOTH = ["restart", "reboot"]


def hanging(tags=TAGGED, **policy):
    scene = Scene({}, settings=replace(SETTINGS, policy=replace(SETTINGS.policy, **policy)))
    detach(scene.world, ONE, tags)
    scene.run(2)
    scene.world.silent[ONE] = scene.world.now
    return scene


@pytest.mark.parametrize(
    ("tags", "repairs"),
    [
        (TAGGED, BOTH),
        ({REBOOT_TAG: " Yes"}, BOTH),
        ({}, BOTH[:1]),
        ({REBOOT_TAG: "no"}, BOTH[:1]),
        ({**TAGGED, MODE_TAG: "observe"}, BOTH[:1]),
    ],
)
def test_only_the_tag_adds_the_reboot_and_an_alert_ends_the_repair(tags, repairs):
    scene = hanging(tags)
    scene.run(14)
    assert scene.tried() == repairs
    (alert,) = scene.alerts("repair-exhausted")
    assert (f"Key={REBOOT_TAG},Value=yes" in alert) is (repairs != BOTH)


def test_a_reboot_that_helps_ends_the_repair():
    scene = hanging()
    scene.world.mended_by[ONE] = RepairAction.REBOOT
    scene.run(14)
    assert scene.tried() == BOTH
    assert scene.alerts("repair-exhausted") == []


def test_failing_status_checks_get_a_reboot_and_no_replacement():
    scene = hanging()
    scene.world.impaired[ONE] = scene.world.now
    scene.run(14)
    assert scene.tried() == ["reboot"]


def test_a_node_that_answers_is_drained_first_and_uncordoned_afterwards():
    scene = hanging()
    scene.world.silent.clear()
    not_ready(scene.world, ONE, True, scene.world.now)
    scene.run(8)
    assert scene.all_repairs()[-2:] == ["cordon", "reboot"]
    not_ready(scene.world, ONE, False, scene.world.now)
    scene.world.nodes[ONE] = replace(scene.world.nodes[ONE], boot_id="next")
    scene.run(2)
    assert not scene.world.nodes[ONE].has_regrow_marks


@pytest.mark.parametrize(("tags", "repairs"), [(TAGGED, []), ({**TAGGED, MODE_TAG: "heal"}, BOTH)])
def test_after_regrow_install_the_instance_also_needs_the_tag_of_the_mode(tags, repairs):
    scene = hanging(tags, mode=Mode.BY_GROUP)
    scene.run(6)
    assert scene.tried() == repairs


def test_a_pause_stops_the_repair():
    scene = hanging()
    scene.world.pauses[ONE] = Pause(ONE, NOW + 10 * MINUTE, "debugging")
    scene.run(7)
    assert scene.tried() == []
    scene.run(4)
    assert scene.tried() == BOTH


def test_none_is_rebooted_if_most_machines_are_silent():
    scene = Scene({}, control_planes=1)
    workers = [machine(number) for number in range(1, 6)]
    for one in workers:
        detach(scene.world, one, TAGGED)
    scene.run(2)
    scene.world.silent |= dict.fromkeys(workers, scene.world.now)
    scene.run(7)
    assert scene.all_repairs() == []


@pytest.mark.parametrize("tags", [{}, {REBOOT_TAG: "yes"}], ids=["off", "tag"])
def test_the_tag_takes_no_restart_away(tags):
    scene = Scene({}, workers=2, control_planes=1)
    world = scene.world
    for one in (ONE, machine(2)):
        detach(world, one, tags)
    scene.run(2)
    world.silent |= dict.fromkeys((ONE, machine(2)), world.now)
    scene.run(20)
    assert scene.tried()[:1] == ["restart"]


@pytest.mark.slow
def test_a_flapping_worker_without_a_group_is_never_terminated_nor_left_cordoned():
    scene = hanging(repair=replace(SETTINGS.policy.repair, repairs_flapping=True))
    world = scene.world
    world.silent.clear()
    scene.run(50, lambda: flap(world, ONE, not_ready, times=8))
    assert scene.repairs().count("reboot") <= 1
    assert "replace" not in scene.repairs()
    assert not world.nodes[ONE].has_regrow_marks
