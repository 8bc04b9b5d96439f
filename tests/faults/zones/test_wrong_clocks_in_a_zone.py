"""A kubelet dates Ready=False by its own clock. The waits about zones do not depend on that."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.objects.resources import Condition
from tests.faults.helpers.operator_actions import come_back_after
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.zones import A, ZonalCluster, replaced_elsewhere, zone_returns

CLOCKS = pytest.mark.parametrize("minutes_off", [0, -90, 90])


def report_not_ready(cluster, machines, minutes_off):
    """From now on, their kubelets renew their Leases and report a failure that begins now."""
    world, settles = cluster.world, cluster.drive.settles
    at = world.now + minutes_off * MINUTE
    failure = Condition("Ready", "False", "KubeletNotReady", since=at, heartbeat_at=at)

    def settle(_):
        settles(world)
        for one in world.nodes.keys() & set(machines):
            world.nodes[one] = replace(world.nodes[one], ready=False, conditions=(failure,))

    cluster.drive.settles = cluster.drive.weather = settle
    settle(world)


def with_unready_worker_in_standby(minutes_off):
    """Its kubelet returns two minutes before the impairment ends."""
    cluster, (worker, _) = replaced_elsewhere()
    cluster.outage.dark.remove(worker)
    zone_returns(cluster, 7)
    cluster.outage.dark.add(worker)
    cluster.outage.end()
    report_not_ready(cluster, [worker], minutes_off)
    return cluster, worker


@pytest.mark.slow
@CLOCKS
def test_a_worker_in_standby_is_terminated_after_ten_minutes_of_not_ready(minutes_off):
    cluster, worker = with_unready_worker_in_standby(minutes_off)
    waited = cluster.time_until(lambda: worker in cluster.done("replace"))
    assert 10 * MINUTE <= waited <= 12 * MINUTE


def test_the_wait_begins_again_if_the_worker_was_ready_between_two_passes():
    cluster, worker = with_unready_worker_in_standby(-90)
    cluster.run(5 * MINUTE)
    report_not_ready(cluster, [worker], -90)
    waited = cluster.time_until(lambda: worker in cluster.done("replace"))
    assert 10 * MINUTE <= waited <= 12 * MINUTE


@pytest.mark.slow
@CLOCKS
def test_workers_that_are_not_ready_count_for_their_impaired_zone_for_an_hour(minutes_off):
    cluster = ZonalCluster()
    workers = cluster.darken(A)
    cluster.run(3 * MINUTE)
    cluster.outage.end()
    report_not_ready(cluster, workers, minutes_off)
    cluster.drive.checks_leases = False
    cluster.run(2 * MINUTE)
    for _ in range(3):
        come_back_after(cluster, 15 * MINUTE)
        assert cluster.world.zones.record.is_dark
    come_back_after(cluster, 8 * MINUTE)
    assert not cluster.world.zones.record.is_dark
