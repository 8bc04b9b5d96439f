"""A restore takes the newest data that works, and that the operator has not rejected."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.etcd.restore import Obstacle, RemedyKind, Stage
from tests.faults.helpers.operator_actions import command
from tests.faults.helpers.restores import (
    DEFAULTS,
    FIRST,
    MINUTE,
    SECOND,
    THIRD,
    Cluster,
    settings_with,
)
from tests.model.worlds import CONTROL_PLANES

INIT = settings_with("snapshot", **DEFAULTS)
HOURLY = settings_with("snapshot")


def running(settings=INIT):
    cluster = Cluster.of(3, settings)
    cluster.run(12 * MINUTE)
    return cluster


def lose_all(cluster):
    cluster.lose(*(one.id for one in cluster.world.groups[CONTROL_PLANES].members))
    cluster.run(5 * MINUTE)


def restore(cluster, **at):
    shown = cluster.command(dry_run=True, **at)
    cluster.command(accept=shown["accept"], **at)
    cluster.run(timedelta(seconds=10))
    cluster.run_until(lambda: not cluster.world.restore.is_open)
    return shown["remedy"]


def go_back(cluster, at):
    command(cluster, do="pause", minutes=60, reason="going back")
    lose_all(cluster)
    remedy = restore(cluster, at=at.isoformat())
    command(cluster, do="resume")
    return remedy


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["damaged", "deleted"])
def test_a_snapshot_that_fails_is_not_offered_again_and_the_operator_decides(fault):
    cluster = running()
    *_, before, newest = cluster.world.disks.frequent
    cluster.world.disks.timer_error = "the test keeps these two"
    cluster.world.disks.bucket[newest.key].is_damaged = True
    if fault == "deleted":
        del cluster.world.disks.bucket[newest.key]
    lose_all(cluster)
    assert cluster.stage is Stage.FAILED
    assert cluster.obstacle is not None

    remedy = restore(cluster)
    assert remedy["snapshot"]["key"] == before.key
    assert f"{newest.key} has failed" in remedy["reason"]
    cluster.recover()


def test_a_full_disk_does_not_count_against_the_snapshot():
    cluster = running()
    cluster.world.disks.failing["restoring"] = 2
    lose_all(cluster)
    assert cluster.stage is Stage.FAILED
    assert cluster.shown().snapshot.key == cluster.world.disks.frequent[-1].key


def test_the_snapshot_before_one_without_kubeadms_configuration_is_offered():
    cluster = running(HOURLY)
    world = cluster.world
    (_, good), bare = world.snapshots[-1], "etcd/bare.db"
    world.snapshots.append((world.now, bare))
    world.snapshot_details[bare] = replace(
        world.snapshot_details[good], key=bare, versions=None, authorities_saved=False
    )
    lose_all(cluster)
    assert cluster.obstacle is Obstacle.OLD_SNAPSHOT
    assert restore(cluster)["snapshot"]["key"] != bare
    cluster.recover()


@pytest.mark.slow
def test_snapshots_that_the_operator_has_rejected_are_not_offered_after_another_loss():
    cluster = running()
    world = cluster.world
    at = world.now - 5 * MINUTE
    world.disks.timer_error = "the restored cluster takes no snapshot"
    world.full_disks = world.full_disks | {f"i-{n:017x}" for n in range(0x200)}
    chosen = go_back(cluster, at)["snapshot"]
    lose_all(cluster)
    assert cluster.shown().snapshot.key == chosen["key"]


def test_a_survivor_whose_database_was_repaired_beats_an_older_snapshot():
    cluster = running(settings_with("ask"))
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, intact=False)
    cluster.run(MINUTE)
    restore(cluster)
    assert cluster.stage is Stage.FAILED

    cluster.change_data(FIRST, intact=True)
    repaired = cluster.data_of(FIRST)
    assert restore(cluster)["kind"] == RemedyKind.SNAPSHOT.value
    cluster.assert_restored_from(repaired, number=2)


@pytest.mark.slow
def test_no_restore_begins_below_a_revision_that_clients_have_seen():
    cluster = running()
    world = cluster.world
    early = world.now - MINUTE
    for at in (None, None, early, early, None):
        cluster.run(5 * MINUTE)
        served = max(disk.data.revision for disk in world.disks.of.values() if disk.data)
        go_back(cluster, at or world.now - MINUTE)
        assert world.disks.began_with[world.disks.cluster] > served
        cluster.recover()


@pytest.mark.slow
def test_a_second_choice_ends_the_rejection_of_that_snapshot():
    cluster = running()
    world = cluster.world
    first, second = world.now - 8 * MINUTE, world.now - 3 * MINUTE
    world.disks.timer_error = "the restored cluster takes no snapshot"
    world.full_disks = world.full_disks | {f"i-{n:017x}" for n in range(0x200)}
    go_back(cluster, first)
    chosen = go_back(cluster, second)["snapshot"]
    lose_all(cluster)
    assert cluster.shown().snapshot.key == chosen["key"]


@pytest.mark.slow
@pytest.mark.parametrize("has_survivor", [False, True])
def test_with_a_new_table_the_bucket_is_searched_and_the_operator_decides(has_survivor):
    cluster = running()
    world = cluster.world
    newest = world.disks.frequent[-1]
    world.disks.schedule = None
    world.disks.frequent.clear()
    world.snapshots.clear()
    world.records.clear()
    world.lasting_snapshot = world.disks.stored_membership = None
    cluster.lose(SECOND, THIRD, *[FIRST] * (not has_survivor))
    if has_survivor:
        cluster.change_data(FIRST, behind=600)
    cluster.run(5 * MINUTE)
    assert (cluster.stage, cluster.obstacle) == (None, Obstacle.OLD_SNAPSHOT)
    assert command(cluster, do="snapshots")["snapshots"][0]["key"] == newest.key
    assert restore(cluster)["snapshot"]["key"] == newest.key
    cluster.recover()
