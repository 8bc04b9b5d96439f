"""A command that fails on one control plane goes to another, and causes no second alert."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.errors import RetryableError
from tests.faults.helpers.control_planes import expiring
from tests.faults.helpers.restores import ASK, FIRST, MINUTE, SECOND, THIRD, Cluster
from tests.faults.helpers.zones import A, ZonalCluster


def without_snapshot(cluster):
    cluster.world.snapshots.clear()
    cluster.world.snapshot_takes = timedelta(seconds=20)
    cluster.run_until(lambda: cluster.world.snapshot_begun)
    assert cluster.world.snapshot_begun.instance == FIRST
    return cluster


def test_another_control_plane_takes_the_snapshot_of_one_that_goes_dark():
    cluster = without_snapshot(ZonalCluster())
    cluster.darken(A)
    cluster.run(4 * MINUTE)
    assert cluster.world.snapshots
    assert cluster.alerts == ["zone-impaired"]


@pytest.mark.parametrize(
    ("size", "full", "is_saved"),
    [(3, {FIRST}, True), (3, {FIRST, SECOND, THIRD}, False), (1, {FIRST}, False)],
)
def test_a_snapshot_has_failed_only_if_a_second_control_plane_fails_too(size, full, is_saved):
    cluster = Cluster.of(size, ASK)
    cluster.run(3 * MINUTE)
    world, before = cluster.world, len(cluster.world.snapshot_commands)
    world.full_disks = full
    without_snapshot(cluster).run(4 * MINUTE)
    assert (bool(world.snapshots), "snapshot-failed" in cluster.alerts) == (is_saved, not is_saved)
    keys = [key for _, key in world.snapshot_commands.values()][before:]
    assert sum("lasting" not in key for key in keys) == min(size, 2)
    assert world.violations == []


def test_the_authorities_are_saved_without_an_alert_if_the_first_machine_asked_goes_dark():
    cluster = ZonalCluster(settings=ASK)
    world = cluster.world
    world.snapshot_details.clear()
    world.disks.are_authorities_saved = False

    def darken(call):
        if call.method == "back_up_authorities":
            cluster.darken(A)

    world.before = darken
    without_snapshot(cluster).run(12 * MINUTE)
    assert world.disks.are_authorities_saved
    assert cluster.alerts == ["zone-impaired"]


@pytest.mark.slow
@pytest.mark.parametrize("is_dark", [True, False])
def test_the_upkeep_alerts_only_about_a_machine_whose_member_answers(is_dark):
    cluster = expiring(ZonalCluster(), 300)

    def refuse(call):
        if (call.service, call.method) == ("commands", "upkeep"):
            raise RetryableError("status: DeliveryTimedOut")

    if is_dark:
        cluster.darken(A)
        cluster.run(3 * MINUTE)
    else:
        cluster.world.before = refuse
    cluster.drive.checks_leases = False
    cluster.run(140 * MINUTE)
    assert ("upkeep-failed" in cluster.alerts) != is_dark
