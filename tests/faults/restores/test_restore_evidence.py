"""A restore knows who votes and how old the data is, and loses no more than it has shown."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

import pytest

from functions.domain.etcd.restore import Obstacle, Stage
from functions.domain.objects.resources import InstanceId
from functions.errors import RefusedError
from tests.faults.helpers.protected import SAVE, Protected, obstacle, restore
from tests.faults.helpers.restores import (
    ASK,
    FIFTH,
    FIRST,
    FOURTH,
    MINUTE,
    SECOND,
    SLOWLY,
    SURVIVOR,
    THIRD,
    Cluster,
    newest_snapshot,
)
from tests.model.etcds import etcd_member
from tests.model.worlds import listed_as

with_any_files = pytest.mark.parametrize("reads_data", [True, False], ids=["read", "unread"])
from_any_source = pytest.mark.parametrize("source", ["the disk", "the table"])


def keep_only(source: str, cluster: Cluster) -> None:
    """Leave one source of etcd's members. A rebooted member lists none."""
    disks = cluster.world.disks
    disks.reads_data = source == "the disk"
    if source != "the table":
        disks.stored_membership = None
    disks.reboot(cluster.world, FIRST)
    cluster.run(MINUTE)


@from_any_source
@pytest.mark.parametrize("how", ["unchanged", "restarted", "in a peered VPC"])
def test_untagged_members_block_the_restore_until_they_are_terminated(
    source: str, how: str
) -> None:
    cluster = Protected.at(SAVE, outside_group=(FIRST, SECOND, THIRD))
    world = cluster.world
    for one in (SECOND, THIRD):
        instance = replace(world.instances[one], tags={})
        world.instances[one] = {
            "unchanged": instance,
            "restarted": replace(instance, launched_at=world.now),
            "in a peered VPC": replace(instance, vpc="vpc-0peered"),
        }[how]
        del world.records[one]
        world.disks.cut_off.add(one)
    keep_only(source, cluster)
    assert obstacle(cluster) is Obstacle.SILENT
    cluster.lose(SECOND, THIRD)
    restore(cluster)


@pytest.mark.parametrize("source", ["the disk", "the table", "none"])
def test_a_single_control_plane_whose_voting_successor_dies_is_restored_on_request(
    source: str,
) -> None:
    cluster = Cluster.of(1, SURVIVOR)
    etcd = cluster.world.etcd
    listed_as(cluster.world, FIRST, "Terminating:Wait")
    cluster.run_until(lambda: sum(one.voter for one in etcd.values()) == 2)
    cluster.lose(*(InstanceId(one.name) for one in etcd.values() if one.name != FIRST))
    data = cluster.data_of(FIRST)
    keep_only(source, cluster)
    cluster.run(3 * MINUTE)
    cluster.assert_untouched()
    cluster.ask()
    cluster.recover()
    cluster.assert_restored_from(data)


def test_the_operator_is_never_told_to_terminate_the_only_data() -> None:
    cluster = Cluster.of(1, ASK)
    cluster.world.disks.of[FIRST].runs_etcd = False
    cluster.run(MINUTE)
    refused = cluster.command(dry_run=True)["refused"]
    assert refused["obstacle"] == "majority-has-data"
    assert "terminate" not in refused["lifted_by"]


@with_any_files
@pytest.mark.parametrize("is_stale", [True, False])
def test_the_freshest_data_wins_and_its_age_is_shown(is_stale: bool, reads_data: bool) -> None:
    cluster = Protected.at(SAVE)
    world = cluster.world
    world.disks.reads_data = reads_data
    world.disks.of[FIRST].runs_etcd = not is_stale
    world.now += timedelta(days=3)
    world.mend()
    cluster.report(FIRST)
    cluster.run(2 * MINUTE)
    cluster.lose(SECOND, THIRD)
    cluster.run(MINUTE)
    data = newest_snapshot(cluster) if is_stale else cluster.data_of(FIRST)
    shown = cluster.command(dry_run=True)
    own, bound = (
        datetime.fromisoformat(part["data_not_older_than"])
        for part in (shown["evidence"]["machines"][0], shown["remedy"])
    )
    assert (world.now - own).days == (3 if is_stale else 0)
    assert shown["remedy"]["kind"] == ("snapshot" if is_stale else "survivor")
    assert world.now - 5 * MINUTE < bound <= data.written_at
    restore(cluster)
    cluster.assert_restored_from(data)


def test_old_data_without_a_snapshot_waits_for_the_operator() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    cluster.world.snapshots.clear()
    cluster.world.disks.bucket.clear()
    assert cluster.obstacle is None
    cluster.change_data(FIRST, behind=3 * 3600)
    assert cluster.obstacle is Obstacle.OLD_DATA


def a_good_and_a_stale_survivor() -> Cluster:
    cluster = Cluster.of(5, SURVIVOR)
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.change_data(SECOND, behind=30)
    cluster.world.disks.work_takes = SLOWLY
    return cluster


@pytest.mark.parametrize(
    ("stage", "dies", "end"),
    [
        (Stage.WAITING, FIRST, Stage.CANCELLED),
        (Stage.WAITING, SECOND, Stage.DONE),
        (Stage.FREEZING, FIRST, Stage.FAILED),
        (Stage.FREEZING, SECOND, Stage.DONE),
    ],
)
def test_a_restore_ends_if_the_better_survivor_dies(
    stage: Stage, dies: InstanceId, end: Stage
) -> None:
    cluster = a_good_and_a_stale_survivor()
    cluster.run_until(lambda: cluster.stage is stage)
    cluster.lose(dies)
    cluster.run_until(lambda: cluster.stage is end)
    assert SECOND not in cluster.done("begin restoring")


def test_a_consent_covers_no_older_data_and_one_without_a_bound_still_works() -> None:
    cluster = a_good_and_a_stale_survivor()
    accept = cluster.command(dry_run=True)["accept"]
    cluster.change_data(FIRST, behind=20)
    with pytest.raises(RefusedError, match="The remedy has changed"):
        cluster.command(accept=accept)
    del accept["data_not_older_than"]
    assert cluster.command(accept=accept)["did"] == "restore"


@with_any_files
@pytest.mark.parametrize("joins_again", [True, False])
def test_a_spare_is_a_survivor_only_after_it_has_joined_again(
    joins_again: bool, reads_data: bool
) -> None:
    cluster = Protected.at(SAVE, size=5, outside_group=(FIRST, SECOND, THIRD, FOURTH, FIFTH))
    world = cluster.world
    world.disks.reads_data = reads_data
    cluster.lose(THIRD, FOURTH, FIFTH)
    restore(cluster)
    if joins_again:
        member, disk = etcd_member(0xC2, id="2"), world.disks.of[SECOND]
        world.etcd[member.id] = member
        disk.data, disk.runs_etcd = cluster.data_of(FIRST), True
    cluster.report(SECOND)
    cluster.run(MINUTE)
    cluster.lose(FIRST)
    assert obstacle(cluster) is (None if joins_again else Obstacle.NO_SNAPSHOT)
