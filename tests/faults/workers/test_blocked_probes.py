"""A probe that is known to be blocked is no witness, until its host answers one."""

from dataclasses import replace

import pytest

from functions.domain.policy.repair_policy import FAST_REPLACE_TAG
from functions.errors import RetryableError
from tests.faults.helpers.unhealthy_workers import MINUTE, SECOND, WEB, cut_off, rungs, started
from tests.faults.helpers.zones import A, ZonalCluster
from tests.model.builders import ONE, SETTINGS, TWO

WITH_MARKS = replace(SETTINGS, policy=replace(SETTINGS.policy, marks_pods=True))
BLOCKED_OR_NOT = pytest.mark.parametrize("is_blocked", [True, False])


def block(world, drive, *machines):
    world.unreachable.update(machines)
    drive.run(MINUTE)
    world.effects.clear()
    world.violations.clear()
    world.undone_marks.clear()


def serving(*, is_blocked, **options):
    world, drive = started(pod=replace(WEB, owner="web", ready=True), marks_pods=True, **options)
    world.pods[replace(WEB, name="other", uid="other", owner="web", ready=True)] = TWO
    block(world, drive, *[ONE] * is_blocked)
    return world, drive


def done(world):
    return {what for what, _ in world.effects}


@pytest.mark.slow
@BLOCKED_OR_NOT
def test_pods_are_neither_marked_nor_moved_however_long_the_lease_is_silent(is_blocked):
    world, drive = serving(is_blocked=is_blocked)
    cut_off(world, ONE)
    drive.run(7 * MINUTE)
    assert done(world) == (set() if is_blocked else {"mark pod", "cordon", "delete pod"})
    assert bool(world.silent_hosts.blocked) is is_blocked


@BLOCKED_OR_NOT
def test_failed_status_checks_get_the_usual_wait(is_blocked):
    world, drive = serving(is_blocked=is_blocked, tags={FAST_REPLACE_TAG: "yes"})
    cut_off(world, ONE)
    world.impaired[ONE] = world.now
    drive.run(100 * SECOND)
    assert rungs(world) == ([] if is_blocked else ["replace"])
    drive.run(2 * MINUTE)
    assert rungs(world) == ["replace"]


@BLOCKED_OR_NOT
def test_the_block_is_still_known_after_an_outage_of_the_api_server(is_blocked):
    def fail(call):
        if call.service == "kubernetes" and world.now < back_at:
            raise RetryableError("no answer")

    world, drive = serving(is_blocked=is_blocked)
    back_at, world.before = world.now + 3 * MINUTE, fail
    cut_off(world, ONE)
    drive.run(8 * MINUTE)
    assert ("delete pod" in done(world)) is not is_blocked


@pytest.mark.parametrize("kubelet_hangs", [False, True])
def test_a_host_that_has_answered_is_a_witness_again(kubelet_hangs):
    world, drive = serving(is_blocked=True)
    if kubelet_hangs:
        world.silent[ONE] = world.now
        drive.run(30 * SECOND)
    world.unreachable.clear()
    drive.run(35 * SECOND)
    world.silent.setdefault(ONE, world.now)
    world.unreachable.add(ONE)
    drive.run(70 * SECOND)
    assert "delete pod" in done(world)


def test_the_block_is_forgotten_with_the_node():
    world, drive = serving(is_blocked=True)
    assert world.silent_hosts.blocked == {ONE: ONE}
    del world.nodes[ONE]
    drive.run(10 * SECOND)
    assert world.silent_hosts.blocked == {}


def test_a_host_that_returns_from_a_short_silence_does_not_count_as_blocked():
    world, drive = serving(is_blocked=False)
    cut_off(world, ONE)
    drive.run(18 * SECOND)
    world.silent.clear()
    world.unreachable.clear()
    drive.run(5 * SECOND)
    cut_off(world, ONE)
    drive.run(40 * SECOND)
    assert "delete pod" in done(world)


def silent_zone(workers, *, is_blocked):
    cluster = ZonalCluster(workers, settings=WITH_MARKS)
    there = [one for one in cluster.workers if cluster.world.instances[one].zone == A]
    block(cluster.world, cluster.drive, *there * is_blocked)
    cluster.darken(A)
    return cluster


@pytest.mark.slow
@BLOCKED_OR_NOT
def test_blocked_probes_prove_no_zone_outage(is_blocked):
    cluster = silent_zone(9, is_blocked=is_blocked)
    cluster.run(2 * MINUTE)
    assert cluster.world.zones.record.impaired_zone == (None if is_blocked else A)
    assert ("delete pod" in done(cluster.world)) is not is_blocked


@pytest.mark.slow
def test_nothing_is_repaired_in_a_zone_of_two_whose_outage_blocked_probes_may_hide():
    cluster = silent_zone(3, is_blocked=True)
    world = cluster.world
    cluster.run(6 * MINUTE)
    assert world.effects == []
    assert any("blocked probes cannot show" in text for _, text in world.alerts_in_words)
    cluster.outage.end()
    cut_off(world, cluster.workers[0])
    cluster.run(8 * MINUTE)
    assert rungs(world, cluster.workers[0])
