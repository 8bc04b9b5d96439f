"""Frequent snapshots, the short wait before a restore, and the choice of an older snapshot."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.etcd.restore import Obstacle, Remedy, Stage
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.errors import PermanentError, RefusedError
from tests.faults.helpers.operator_actions import command
from tests.faults.helpers.restores import (
    DEFAULTS,
    FIRST,
    MINUTE,
    SECOND,
    SNAPSHOT,
    THIRD,
    Cluster,
    settings_with,
)
from tests.model.worlds import listed_as

INIT = settings_with("snapshot", **DEFAULTS)
ALL = (FIRST, SECOND, THIRD)


def running(settings=INIT, size=3):
    cluster = Cluster.of(size, settings)
    cluster.run(20 * MINUTE)
    return cluster


def wait_of(cluster):
    cluster.run_until(lambda: cluster.world.restore)
    return cluster.world.restore.begins_at - cluster.world.restore.opened_at


def paused_and_lost(*machines):
    cluster = running()
    command(cluster, do="pause", minutes=240, reason="going back")
    cluster.lose(*machines)
    cluster.run(2 * MINUTE)
    return cluster


@pytest.mark.parametrize("size", [1, 3])
def test_the_loss_of_all_control_planes_costs_a_minute_and_needs_no_person(size):
    cluster = running(size=size)
    lost_at = cluster.world.now
    cluster.lose(*ALL[:size])
    assert wait_of(cluster) == timedelta(0)
    cluster.recover()
    snapshot = cluster.world.restore.source.snapshot
    assert lost_at - snapshot.at <= MINUTE
    cluster.assert_restored_from(cluster.world.disks.bucket[snapshot.key].data)
    assert cluster.alerts.index("restore-planned") < cluster.alerts.index("restore-finished")


def test_a_released_cluster_keeps_its_interval_and_its_two_minutes():
    cluster = running(SNAPSHOT)
    cluster.lose(SECOND, THIRD)
    assert wait_of(cluster) == 2 * MINUTE
    assert cluster.world.disks.frequent == []


@pytest.mark.parametrize(("is_proven", "wait"), [(True, timedelta(0)), (False, 2 * MINUTE)])
def test_the_wait_is_short_only_if_ec2_reports_the_majority_as_terminated(is_proven, wait):
    cluster = running()
    cluster.lose(SECOND, THIRD)
    if not is_proven:
        cluster.world.disks.stored_membership = None
    assert wait_of(cluster) == wait


def test_a_longer_wait_always_applies():
    cluster = running(settings_with("snapshot", REGROW_RESTORE_WAIT_S="600"))
    cluster.lose(SECOND, THIRD)
    assert wait_of(cluster) == 10 * MINUTE


def test_old_data_gets_the_full_wait():
    cluster = running()
    cluster.world.disks.timer_error = "i-1: the disk is full"
    cluster.run(6 * MINUTE)
    cluster.lose(*ALL)
    assert wait_of(cluster) == 2 * MINUTE


def test_stopped_instances_keep_their_two_minutes():
    cluster = running()
    stopped_at = cluster.world.now
    cluster.lose(SECOND, THIRD, state=InstanceState.STOPPED)
    cluster.run_until(lambda: cluster.done("start"))
    assert cluster.world.now - stopped_at >= 2 * MINUTE


def test_a_released_image_gets_the_regular_snapshot_and_only_if_the_operator_agrees():
    cluster = running()
    cluster.world.disks.image_has_timer = False
    cluster.lose(*ALL)
    cluster.run(5 * MINUTE)
    assert cluster.obstacle is Obstacle.OLD_SNAPSHOT
    assert "no machine can open the newest snapshot" in cluster.ask().reason
    cluster.recover()
    assert cluster.world.restore.source.snapshot.key.endswith(".db")


@pytest.mark.parametrize(("hours", "suffix"), [(22, ".db.zst"), (24, ".db")])
def test_a_frequent_snapshot_that_may_have_expired_is_not_offered(hours, suffix):
    cluster = paused_and_lost(*ALL)
    cluster.world.now += timedelta(hours=hours)
    shown = cluster.shown()
    assert isinstance(shown, Remedy)
    assert shown.snapshot
    assert shown.snapshot.key.endswith(suffix)


@pytest.mark.slow
def test_failing_snapshots_cause_one_alert_with_the_machines_error():
    cluster = running()
    assert cluster.alerts == []
    assert cluster.command(dry_run=True)["intervals"]["frequent_s"] == 60
    cluster.world.disks.timer_error = "i-1: the disk is full"
    cluster.run(180 * MINUTE)
    assert cluster.alerts == ["frequent-snapshots-stopped"]
    assert "i-1: the disk is full" in cluster.text_of("frequent-snapshots-stopped")
    assert cluster.command(dry_run=True)["intervals"]["frequent_s"] is None
    assert "frequent-snapshots-stopped" in str(command(cluster, do="explain")["alerts"])
    cluster.world.disks.timer_error = ""
    cluster.run(10 * MINUTE)
    assert not command(cluster, do="explain")["alerts"]


def test_a_lost_control_plane_causes_a_snapshot_at_once():
    cluster = running(SNAPSHOT)
    lost_at = cluster.world.now
    cluster.lose(THIRD)
    cluster.recover()
    (taken_at,) = {at for at, _ in cluster.world.snapshots if at >= lost_at}
    assert taken_at - lost_at < MINUTE / 2


def test_a_control_plane_is_saved_before_it_is_ended_on_purpose():
    cluster = running(SNAPSHOT)
    asked_at = cluster.world.now
    listed_as(cluster.world, THIRD, "Terminating:Wait")
    cluster.world.passes.append(ReconcileRequest(THIRD, "its terminate hook"))
    cluster.run_until(lambda: all(one.name != THIRD for one in cluster.world.etcd.values()))
    assert cluster.world.snapshots[-1][0] >= asked_at


@pytest.mark.slow
@pytest.mark.parametrize("lost", [(THIRD,), ALL])
def test_a_slow_or_failing_snapshot_delays_no_repair(lost):
    ends = set()
    for seconds in (0, 100, 1000):
        cluster = running()
        cluster.world.snapshot_takes = timedelta(seconds=seconds)
        cluster.lose(*lost)
        cluster.recover()
        ends.add(cluster.world.now)
    assert len(ends) == 1


@pytest.mark.parametrize("position", [5, -1])
def test_the_operator_goes_back_to_a_frequent_or_a_regular_snapshot(position):
    cluster = paused_and_lost(*ALL)
    until = (cluster.world.now - 10 * MINUTE).isoformat()
    listed = command(cluster, do="snapshots", at=until)["snapshots"]
    at = listed[position]["at"]
    shown = cluster.command(dry_run=True, at=at)
    assert shown["chosen"]["at"] == at <= until
    cluster.command(accept=shown["accept"], at=at)
    cluster.run_until(lambda: cluster.stage is Stage.DONE)
    command(cluster, do="resume")
    cluster.recover()
    cluster.assert_restored_from(cluster.world.disks.bucket[shown["chosen"]["key"]].data)


def test_a_chosen_snapshot_never_replaces_a_survivors_data():
    cluster = paused_and_lost(SECOND, THIRD)
    at = (cluster.world.now - 10 * MINUTE).isoformat()
    assert cluster.command(dry_run=True, at=at)["refused"]["obstacle"] == "machine-has-data"
    accept = cluster.command(dry_run=True)["accept"]
    with pytest.raises(RefusedError, match=f"may be left on {FIRST}"):
        cluster.command(accept=accept, at=at)
    cluster.assert_untouched()


def test_a_time_without_a_snapshot_is_refused():
    cluster = running()
    now = cluster.world.now
    assert cluster.command(dry_run=True, at=now.isoformat())["chosen"]
    with pytest.raises(RefusedError, match="knows no snapshot from"):
        cluster.command(dry_run=True, at=(now - 60 * MINUTE).isoformat())
    for at in ((now + MINUTE).isoformat(), "noon", 5):
        with pytest.raises(PermanentError, match="it must be a time up to"):
            cluster.command(dry_run=True, at=at)


def test_an_incomplete_snapshot_after_a_loss_does_not_replace_a_restorable_one():
    cluster = running(SNAPSHOT)
    before = cluster.world.snapshots[-1]
    for disk in cluster.world.disks.of.values():
        disk.is_old = True
    cluster.lose(THIRD)
    cluster.recover()
    assert any(key.endswith("-extra.db") for key in cluster.world.disks.bucket)
    assert cluster.world.snapshots[-1] == before


def test_frequent_snapshots_stay_restorable_after_an_incomplete_regular_one():
    cluster = running()
    cluster.world.snapshots.append((cluster.world.now, "etcd/incomplete.db"))
    cluster.run(2 * MINUTE)
    assert cluster.command(dry_run=True)["readiness"]["against_snapshot"] == []
    assert command(cluster, do="snapshots")["snapshots"][0]["authorities_saved"]
