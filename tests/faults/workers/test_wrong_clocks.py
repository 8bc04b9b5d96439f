"""The waits before a repair are the same, whatever time a worker's clock shows."""

from dataclasses import replace

import pytest

from functions.domain.objects.resources import Condition
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.unhealthy_workers import GPU, MINUTE, NO_REPAIR, SECOND, a_pool, rungs
from tests.model.builders import ONE, SETTINGS, WORKERS

OFFSETS = pytest.mark.parametrize("off_min", [-45, -3, 0, 3, 45])


def with_clock(off_min, tags=None):
    world = a_pool(5)
    world.clocks_off[ONE] = off_min * MINUTE
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags or {})
    drive = Drive(world, SETTINGS, next_sweep=world.now)
    drive.run(MINUTE)
    world.now += 10 * SECOND
    return world, drive


def report(world, kind, *, is_ready):
    own_time = world.now + world.clocks_off[ONE]
    condition = Condition(kind, str(is_ready), "", "", own_time, own_time)
    ready = is_ready or kind != "Ready"
    world.nodes[ONE] = replace(world.nodes[ONE], ready=ready, conditions=(condition,))


def seconds_until_step(world, drive):
    began = world.now
    while not world.effects and world.now - began < 10 * MINUTE:
        drive.step()
    return (world.now - began).total_seconds()


@OFFSETS
def test_a_minute_of_not_ready_brings_no_repair(off_min):
    world, drive = with_clock(off_min, {"regrow:repair-silent": "reboot"})
    report(world, "Ready", is_ready=False)
    drive.run(50 * SECOND)
    drive.step()
    assert ONE in world.repair_records
    report(world, "Ready", is_ready=True)
    drive.run(4 * MINUTE)
    assert world.effects == []


@OFFSETS
@pytest.mark.parametrize("kind", ["Ready", GPU])
def test_a_lasting_condition_is_repaired_after_its_wait(off_min, kind):
    world, drive = with_clock(off_min, {"regrow:signs": GPU, "regrow:repair-silent": "reboot"})
    report(world, kind, is_ready=False)
    assert 180 <= seconds_until_step(world, drive) <= 190


def test_a_failure_is_repaired_although_the_clock_was_set_back_after_it():
    world, drive = with_clock(45, {"regrow:repair-silent": "reboot"})
    report(world, "Ready", is_ready=False)
    world.clocks_off.clear()
    assert 180 <= seconds_until_step(world, drive) <= 240


@OFFSETS
def test_a_silent_kubelet_is_repaired_after_its_wait(off_min):
    world, drive = with_clock(off_min, {"regrow:repair-silent": "reboot"})
    world.silent[ONE] = world.now
    assert 180 <= seconds_until_step(world, drive) <= 230
    assert rungs(world) == ["reboot"]


def test_a_silent_kubelet_is_not_back_when_the_time_in_its_lease_comes():
    world, drive = with_clock(10, NO_REPAIR)
    world.silent[ONE] = world.now
    drive.run(2 * MINUTE)
    record = world.repair_records[ONE]
    drive.run(12 * MINUTE)
    assert world.repair_records[ONE] == record
    world.silent.clear()
    drive.run(MINUTE)
    assert world.repair_records[ONE].healthy_since


@OFFSETS
def test_an_unlisted_condition_is_reported_after_five_minutes(off_min):
    world, drive = with_clock(off_min)
    report(world, GPU, is_ready=False)
    drive.run(4 * MINUTE)
    assert world.alerts == []
    drive.run(2 * MINUTE)
    assert [name for name, _ in world.alerts] == ["node-condition"]


def test_a_jump_of_the_clock_does_not_skip_the_wait_of_a_rule():
    world, drive = with_clock(0, {f"regrow:condition:{GPU}": "after=480 replace"})
    report(world, GPU, is_ready=False)
    world.clocks_off[ONE] = 10 * MINUTE
    assert seconds_until_step(world, drive) >= 480 - 100
