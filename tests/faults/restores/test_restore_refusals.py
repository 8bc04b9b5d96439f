"""Regrow restores nothing while it lacks a proof or a permission, and does so once it has both."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.etcd.restore import NoRemedy, Obstacle, RemedyKind, Stage
from functions.domain.machine.facts import Pause
from functions.domain.objects.resources import InstanceState
from functions.errors import RetryableError
from tests.faults.helpers.restores import (
    ASK,
    FIFTH,
    FIRST,
    FOURTH,
    MINUTE,
    SECOND,
    SNAPSHOT,
    SURVIVOR,
    THIRD,
    Cluster,
    settings_with,
)
from tests.model.builders import CLUSTER, ONLY_ASKED
from tests.model.disks import VERSIONS
from tests.model.world import Call
from tests.model.worlds import CONTROL_PLANES, kill, leave_group, listed_as


def slow(*values: str) -> list[object]:
    return [pytest.param(value, marks=pytest.mark.before_release) for value in values]


def refuses(cluster: Cluster, obstacle: Obstacle) -> None:
    """Wait longer than any remedy does."""
    cluster.run(6 * MINUTE)
    cluster.assert_untouched()
    assert cluster.obstacle is obstacle
    assert cluster.alerts


def restores(cluster: Cluster) -> None:
    before = cluster.world.disks.cluster
    cluster.recover()
    assert cluster.world.disks.cluster != before


@pytest.mark.parametrize("how", ["in service", *slow("given up", "detached", "without tags")])
def test_a_silent_machine_that_ec2_calls_running_blocks_the_restore(how: str) -> None:
    cluster = Cluster.of(3, SNAPSHOT)
    world = cluster.world
    world.disks.cut_off.add(SECOND)
    cluster.lose(THIRD)
    if how == "given up":
        listed_as(world, SECOND, "Terminating:Wait")
    if how in ("detached", "without tags"):
        leave_group(world, SECOND)
    if how == "without tags":
        world.instances[SECOND] = replace(world.instances[SECOND], tags={})
    refuses(cluster, Obstacle.SILENT)
    assert SECOND in cluster.text_of("restore-refused")
    assert isinstance(cluster.shown(), NoRemedy)
    cluster.lose(SECOND)
    restores(cluster)


@pytest.mark.parametrize(
    "state", [InstanceState.SHUTTING_DOWN, InstanceState.STOPPING, InstanceState.STOPPED]
)
@pytest.mark.before_release
def test_an_instance_in_service_that_is_not_terminated_blocks_the_restore(
    state: InstanceState,
) -> None:
    cluster = Cluster.of(3, SNAPSHOT)
    cluster.world.instances[SECOND] = replace(cluster.world.instances[SECOND], state=state)
    cluster.lose(THIRD)
    refuses(cluster, Obstacle.SILENT)
    cluster.lose(SECOND)
    restores(cluster)


def test_a_silent_replacement_blocks_the_restore_only_if_it_had_a_token() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    world = cluster.world
    cluster.lose(THIRD)
    cluster.run_until(lambda: cluster.done("mint"))
    (admitted,) = cluster.done("mint")
    world.disks.cut_off.add(admitted)
    cluster.lose(SECOND)
    refuses(cluster, Obstacle.SILENT)
    waiting = {one.id for one in world.groups[CONTROL_PLANES].members if one.pending} - {admitted}
    assert waiting
    world.disks.cut_off = waiting
    cluster.run_until(lambda: cluster.stage is Stage.DONE)
    world.disks.cut_off = set()
    cluster.recover()


@pytest.mark.parametrize("service", ["ec2", *slow("autoscaling", "table", "backups", "commands")])
def test_nothing_is_restored_while_a_service_does_not_answer(service: str) -> None:
    cluster = Cluster.of(3, SNAPSHOT)
    cluster.lose(SECOND, THIRD)

    def refuse(call: Call) -> None:
        if call.service == service:
            raise RetryableError(f"{service} does not answer")

    cluster.world.before = refuse
    cluster.run(8 * MINUTE)
    cluster.assert_untouched()
    cluster.world.before = lambda _: None
    restores(cluster)


@pytest.mark.parametrize("sees_groups", [False, True])
def test_nothing_is_restored_in_the_wrong_region(sees_groups: bool) -> None:
    cluster = Cluster.of(3, SNAPSHOT)
    world = cluster.world
    cluster.lose(SECOND, THIRD)
    instances, groups = world.instances, world.groups
    world.instances, world.groups = {}, groups if sees_groups else {}
    settles, cluster.drive.settles = cluster.drive.settles, lambda _: None
    cluster.run(15 * MINUTE)
    cluster.assert_untouched()
    assert isinstance(cluster.shown(), NoRemedy)
    world.instances, world.groups, cluster.drive.settles = instances, groups, settles
    restores(cluster)


@pytest.mark.before_release
def test_an_instance_that_ec2_has_forgotten_counts_as_terminated_only_after_ten_minutes() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    del cluster.world.instances[THIRD]
    cluster.run(7 * MINUTE)
    cluster.assert_untouched()
    assert cluster.obstacle is Obstacle.SILENT
    restores(cluster)


def test_a_majority_with_data_is_never_restored() -> None:
    cluster = Cluster.of(3, SNAPSHOT)
    cluster.world.disks.of[SECOND].runs_etcd = False
    cluster.lose(THIRD)
    refuses(cluster, Obstacle.MAJORITY)
    cluster.lose(SECOND)
    restores(cluster)


@pytest.mark.parametrize("subject", [CLUSTER, CONTROL_PLANES, FIRST])
def test_a_pause_after_the_alert_stops_an_automatic_restore(subject: str) -> None:
    cluster = Cluster.of(3, SURVIVOR)
    world = cluster.world
    cluster.lose(SECOND, THIRD)
    cluster.run_until(lambda: "restore-planned" in cluster.alerts)
    cluster.run(1.5 * MINUTE)
    world.pauses[subject] = Pause(subject, world.now + timedelta(hours=1), "I look at it")
    refuses(cluster, Obstacle.PAUSED)
    world.pauses.clear()
    restores(cluster)


def test_a_pause_keeps_stopped_instances_stopped() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    world = cluster.world
    world.pauses[CLUSTER] = Pause(CLUSTER, world.now + timedelta(hours=1), "I stop them")
    cluster.lose(SECOND, THIRD, state=InstanceState.STOPPED)
    refuses(cluster, Obstacle.PAUSED)
    world.pauses.clear()
    cluster.recover()


@pytest.mark.parametrize("lifted_by", ["a day", "the operator"])
def test_no_second_automatic_restore_begins_within_a_day(lifted_by: str) -> None:
    cluster = Cluster.of(3, SURVIVOR)
    world = cluster.world
    cluster.lose(SECOND, THIRD)
    restores(cluster)
    cluster.run(5 * MINUTE)
    world.disks.sent.clear()
    if lifted_by == "a day":
        world.now += timedelta(hours=23, minutes=40)
    cluster.lose(*(one.id for one in world.groups[CONTROL_PLANES].members if one.id != FIRST))
    refuses(cluster, Obstacle.TOO_SOON)
    if lifted_by == "the operator":
        cluster.ask()
    restores(cluster)


def test_of_two_survivors_the_damaged_one_is_not_used_although_it_is_ahead() -> None:
    cluster = Cluster.of(5, SURVIVOR)
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.change_data(FIRST, intact=False)
    cluster.change_data(SECOND, behind=7)
    data = cluster.data_of(SECOND)
    cluster.recover()
    cluster.assert_restored_from(data)


def test_a_damaged_database_gives_way_to_the_snapshot_only_with_the_operators_consent() -> None:
    cluster = Cluster.of(3, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, intact=False)
    damaged = cluster.data_of(FIRST)
    cluster.run(12 * MINUTE)
    assert (cluster.stage, cluster.done("begin restoring")) == (Stage.FAILED, [])
    assert cluster.data_of(FIRST) == damaged
    assert cluster.ask().kind is RemedyKind.SNAPSHOT
    restores(cluster)


def test_the_consent_to_a_survivor_does_not_cover_a_snapshot() -> None:
    cluster = Cluster.of(3, ASK)
    cluster.lose(SECOND, THIRD)
    cluster.run(MINUTE)
    assert cluster.ask().kind is RemedyKind.SURVIVOR
    cluster.lose(FIRST)
    refuses(cluster, Obstacle.SETTING)
    assert cluster.ask().kind is RemedyKind.SNAPSHOT
    restores(cluster)


def test_the_consent_to_a_survivor_does_not_cover_an_older_snapshot_if_it_is_damaged() -> None:
    cluster = Cluster.of(3, ASK)
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, intact=False)
    cluster.run(MINUTE)
    cluster.ask()
    cluster.run(5 * MINUTE)
    assert (cluster.stage, cluster.done("begin restoring")) == (Stage.FAILED, [])
    assert cluster.ask().kind is RemedyKind.SNAPSHOT
    restores(cluster)


def test_a_request_does_not_hold_for_a_later_loss() -> None:
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    cluster.lose(SECOND, THIRD)
    cluster.run(MINUTE)
    cluster.ask()
    restores(cluster)
    world.disks.sent.clear()
    cluster.lose(*(one.id for one in world.groups[CONTROL_PLANES].members if one.id != FIRST))
    refuses(cluster, Obstacle.SETTING)


def test_a_snapshot_of_another_cluster_never_serves() -> None:
    cluster = Cluster.of(1, SNAPSHOT)
    disks = cluster.world.disks
    saved = disks.bucket[cluster.world.snapshots[-1][1]]
    saved.is_foreign = True
    cluster.lose(FIRST)
    cluster.run(12 * MINUTE)
    assert (cluster.stage, cluster.done("begin starting")) == (Stage.FAILED, [])
    assert "another cluster" in cluster.text_of("restore-failed")
    assert (saved.reader, disks.authorities_reader) == (None, None)
    saved.is_foreign = False
    assert "regrow restore --at" in cluster.command(dry_run=True)["refused"]["lifted_by"]
    at = cluster.world.now.isoformat()
    cluster.command(at=at, accept=cluster.command(at=at, dry_run=True)["accept"])
    restores(cluster)


def test_with_the_setting_survivor_a_snapshot_waits_for_the_operator() -> None:
    cluster = Cluster.of(1, SURVIVOR)
    cluster.lose(FIRST)
    refuses(cluster, Obstacle.SETTING)
    cluster.drive.settings = SNAPSHOT
    restores(cluster)


def test_a_snapshot_that_is_older_than_two_intervals_waits_for_the_operator() -> None:
    cluster = Cluster.of(1, SNAPSHOT)
    cluster.world.now += 2 * SNAPSHOT.snapshot_every
    cluster.lose(FIRST)
    refuses(cluster, Obstacle.OLD_SNAPSHOT)
    cluster.ask()
    restores(cluster)


def test_without_saved_authorities_no_new_machine_gets_the_snapshot() -> None:
    cluster = Cluster.of(1, settings_with("snapshot", REGROW_AUTHORITIES_KEY=""))
    cluster.lose(FIRST)
    refuses(cluster, Obstacle.NO_SNAPSHOT)
    assert not cluster.world.disks.are_authorities_saved


@pytest.mark.before_release
def test_a_snapshot_waits_for_a_machine_with_its_minor_versions() -> None:
    cluster = Cluster.of(1, SNAPSHOT)
    world = cluster.world
    world.disks.versions = VERSIONS | {"etcd": "3.7.4"}
    cluster.lose(FIRST)
    refuses(cluster, Obstacle.NO_HOST)
    world.disks.versions = VERSIONS | {"etcd": "3.6.9"}
    kill(world, *(one.id for one in world.groups[CONTROL_PLANES].members if one.pending))
    restores(cluster)


def test_a_survivor_with_an_old_image_blocks_the_restore() -> None:
    cluster = Cluster.of(5, SURVIVOR)
    cluster.world.disks.of[SECOND].is_old = True
    cluster.lose(THIRD, FOURTH, FIFTH)
    refuses(cluster, Obstacle.SILENT)
    assert f"{SECOND} may have etcd's data" in cluster.text_of("restore-refused")
    cluster.world.disks.of[SECOND].is_old = False
    restores(cluster)


@pytest.mark.parametrize("loss", ["stopped", "broken hosts", "a survivor", "all"])
def test_a_cluster_of_an_earlier_release_that_keeps_ask_restores_nothing(loss: str) -> None:
    """Its table has only a snapshot's key and time."""
    cluster = Cluster.of(3, ONLY_ASKED, old_image=True)
    cluster.world.snapshot_details.clear()
    cluster.world.disks.image_is_old = False
    cluster.world.disks.of[FIRST].is_old = False
    if loss == "broken hosts":
        cluster.break_hosts(SECOND, THIRD)
    else:
        state = InstanceState.STOPPED if loss == "stopped" else InstanceState.TERMINATED
        cluster.lose(SECOND, THIRD, *[FIRST] * (loss == "all"), state=state)
    refuses(cluster, Obstacle.NO_SNAPSHOT if loss == "all" else Obstacle.SETTING)
    assert cluster.world.restore is None
    assert "etcd-quorum-lost" in cluster.alerts
    if loss != "all":
        cluster.ask()
        cluster.recover()
