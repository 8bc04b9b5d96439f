"""Without marks, Regrow learns once a minute which workers block its probes."""

import pytest

from tests.faults.helpers.unhealthy_workers import MINUTE, SECOND, cut_off, started
from tests.model.builders import ONE

PHASES = pytest.mark.parametrize("phase_s", range(0, 60, 7))


def at_phase(phase_s):
    world, drive = started(marks_pods=False)
    world.probes_take_time = True
    drive.run(phase_s * SECOND)
    return world, drive


def has_moved(world):
    return any(what == "delete pod" for what, _ in world.effects)


def alerts(world):
    return [name.split()[0] for name, _ in world.alerts]


@PHASES
def test_a_kubelet_that_hangs_behind_a_firewall_keeps_its_pods(phase_s):
    world, drive = at_phase(phase_s)
    world.unreachable.add(ONE)
    drive.run(100 * SECOND)
    world.silent[ONE] = world.now
    drive.run(2 * MINUTE)
    assert world.effects == []


@PHASES
def test_a_dead_host_loses_its_pods_within_forty_seconds(phase_s):
    world, drive = at_phase(phase_s)
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    assert has_moved(world)


@PHASES
def test_a_host_that_missed_one_probe_and_dies_a_minute_later_loses_its_pods(phase_s):
    world, drive = at_phase(0)
    world.unreachable.add(ONE)
    while not world.silent_hosts.unanswered:
        drive.run(SECOND)
    world.unreachable.clear()
    drive.run((12 + phase_s) * SECOND)
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    assert has_moved(world)


def test_a_blocked_worker_is_reported_and_is_a_witness_again_once_it_answers():
    world, drive = at_phase(0)
    world.unreachable.add(ONE)
    drive.run(9 * MINUTE)
    assert alerts(world) == ["probe-blocked"]
    world.unreachable.clear()
    drive.run(70 * SECOND)
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    assert has_moved(world)


def test_a_group_that_blocks_all_probes_is_reported_only_when_a_kubelet_is_silent():
    world, drive = at_phase(0)
    world.unreachable.update(world.instances)
    drive.run(9 * MINUTE)
    assert alerts(world) == []
    world.silent[ONE] = world.now
    drive.run(2 * MINUTE)
    assert (alerts(world), world.effects) == (["probe-unanswered"], [])


@pytest.mark.parametrize("is_blocked", [False, True])
def test_the_workers_are_probed_once_a_minute(is_blocked):
    world, drive = at_phase(0)
    world.unreachable.update([ONE] * is_blocked)
    drive.run(2 * MINUTE)
    world.calls.clear()
    drive.run(10 * MINUTE)
    assert sum(call.method == "save_silent_hosts" for call in world.calls) == 10
