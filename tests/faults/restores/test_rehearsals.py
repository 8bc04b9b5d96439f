"""Rehearsals, and the obstacles that Regrow names while the cluster still runs."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.cluster_health import health_of
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.etcd.rehearsal import Result
from functions.domain.etcd.restore import Stage
from functions.domain.machine.facts import Absent
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import VERSION_TAG
from functions.errors import ConfigurationError, FailureKind, RetryableError
from regrow.texts import readiness_text
from tests.faults.helpers.driving import at
from tests.faults.helpers.operator_actions import command
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.restores import (
    ASK,
    FIRST,
    HOUR,
    MINUTE,
    SNAPSHOT,
    Cluster,
    running,
    skip,
)
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANES


def rehearse(cluster):
    cluster.command(rehearse=True)
    cluster.run(MINUTE)
    return cluster.world.disks.rehearsals


def status(cluster):
    overview = command(cluster, do="explain")
    return "\n".join(readiness_text.in_status(overview)).strip(), health_of(overview).state


def suspend(process):
    def plant(world):
        group = world.groups[CONTROL_PLANES]
        world.groups[CONTROL_PLANES] = replace(group, suspended_processes=frozenset({process}))

    return plant


def delete_authorities(world):
    world.disks.are_authorities_saved = False


def empty_the_bucket(world):
    world.disks.bucket.clear()
    world.disks.timer_error = "NoSuchBucket"


def delete_the_template(world):
    def refuse(call):
        if call.method == "launches":
            raise RetryableError(
                "EC2: InvalidLaunchTemplateId.NotFound: it does not exist",
                kind=FailureKind.NO_TEMPLATE,
            )

    world.before = refuse


OBSTACLES = {
    "is in the state Disabled": lambda world: setattr(world.disks, "key_state", "Disabled"),
    "of a saved CA is gone": delete_authorities,
    "lacks the snapshot": empty_the_bucket,
    "Launch of drill-control-plane is suspended": suspend("Launch"),
    "HealthCheck of drill-control-plane is suspended": suspend("HealthCheck"),
    "is gone, so no machine could launch": lambda world: world.image_tags.update({IMAGE: Absent()}),
    "has Kubernetes 1.35.0": lambda world: world.image_tags.update(
        {IMAGE: {VERSION_TAG: "v1.35.0"}}
    ),
    "launch template of drill-control-plane is gone": delete_the_template,
}


@pytest.mark.parametrize("cause", OBSTACLES)
def test_an_obstacle_gets_one_alert_and_is_the_same_in_status_and_in_the_dry_run(cause):
    cluster = running(SNAPSHOT)
    assert (cluster.alerts, cluster.command(dry_run=True)["readiness"]["obstacles"]) == ([], [])
    OBSTACLES[cause](cluster.world)
    cluster.run(25 * MINUTE)

    assert cluster.alerts == ["restore-obstacle"]
    assert cause in cluster.text_of("restore-obstacle")
    (shown,) = cluster.command(dry_run=True)["readiness"]["against_snapshot"]
    line, exit_code = status(cluster)
    assert cause in shown
    assert line.startswith(f"Restore: not possible if all control planes are lost: {shown}\n  To ")
    # The first three leave no backup to restore. The others only stop a launch.
    assert exit_code == (cause in list(OBSTACLES)[:3])


def test_a_fact_that_regrow_may_not_read_is_named_but_is_no_obstacle():
    def deny(call):
        if call.method in ("key_state", "has_snapshot", "saved_authorities"):
            raise ConfigurationError(f"{call.method}: AccessDenied")

    cluster = running(SNAPSHOT)
    cluster.world.before = deny
    cluster.run(15 * MINUTE)
    ready = cluster.command(dry_run=True)["readiness"]
    assert (cluster.alerts, ready["obstacles"], len(ready["unread"])) == ([], [], 3)


@pytest.mark.parametrize("size", [1, 3])
def test_a_restore_is_rehearsed_each_day_and_the_machine_keeps_no_access(size):
    cluster = running(size=size)
    line, _ = status(cluster)
    assert line.startswith("Restore: rehearsed ")
    assert line.endswith(" ago; would lose at most 60 s of writes")
    count = len(cluster.done("rehearse"))
    skip(cluster, 23 * HOUR)
    assert len(cluster.done("rehearse")) == count
    skip(cluster, HOUR)
    assert len(cluster.done("rehearse")) == count + 1
    assert cluster.lacks() is None
    assert cluster.alerts == []
    cluster.assert_untouched()


def test_without_the_setting_only_a_request_rehearses_and_the_leader_is_spared():
    cluster = running(SNAPSHOT)
    assert cluster.done("rehearse") == []
    assert status(cluster)[0].startswith("Restore: not rehearsed (`regrow restore --rehearse`)")
    verdict = rehearse(cluster).verdict
    assert (verdict.report.result, verdict.opens_authorities) == (Result.PASSED, True)
    assert not next(
        one for one in cluster.world.etcd.values() if one.name == verdict.machine
    ).is_leader
    cluster.run(10 * MINUTE)
    assert len(cluster.done("rehearse")) == 1


def test_a_request_during_a_pass_causes_one_rehearsal():
    cluster = running(SNAPSHOT)
    world, usual = cluster.world, cluster.world.before

    def ask(call):
        if call.method == "rehearsals":
            world.before = usual
            world.now += timedelta(seconds=1)
            cluster.command(rehearse=True)

    world.before = ask
    world.passes.append(ReconcileRequest(ALL_CONTROL_PLANES, "an event"))
    cluster.run(5 * MINUTE)
    assert len(cluster.done("rehearse")) == 1


def test_a_new_launch_template_is_followed_by_a_rehearsal():
    cluster = running()
    count = len(cluster.done("rehearse"))
    cluster.world.launches[CONTROL_PLANES] = Launches((Launch(replace(OLD, version="9"), IMAGE),))
    cluster.run(20 * MINUTE)
    assert len(cluster.done("rehearse")) == count + 1


def test_a_damaged_snapshot_gets_one_alert_and_no_restore_takes_it():
    cluster = running(SNAPSHOT)
    disks = cluster.world.disks
    damaged = cluster.world.snapshots[-1][1]
    disks.bucket[damaged].is_damaged = True
    assert rehearse(cluster).verdict.report.result is Result.FAILED
    assert cluster.alerts == ["rehearsal-failed"]
    assert "is damaged" in cluster.text_of("rehearsal-failed")
    assert f"the rehearsal of {damaged} has failed" in status(cluster)[0]

    verdict = rehearse(cluster).verdict
    assert verdict.report.result is Result.PASSED
    assert verdict.snapshot.key != damaged
    assert cluster.lacks() is None


def test_a_machine_with_an_io_error_leaves_the_rehearsal_to_another():
    cluster = running()
    disks = cluster.world.disks
    faulty = disks.rehearsals.last.machine
    disks.with_io_errors.add(faulty)
    last = rehearse(cluster).last
    assert (last.machine, last.report.result) == (faulty, Result.POSTPONED)
    stored = rehearse(cluster)
    assert (stored.last.report.result, stored.passed_over) == (Result.PASSED, ())
    assert cluster.alerts == []


def test_an_io_error_in_a_real_restore_blames_the_machine_and_keeps_the_snapshot():
    cluster = Cluster.of(1, ASK)
    world = cluster.world
    cluster.lose(FIRST)
    cluster.run(5 * MINUTE)
    remedy = cluster.ask()
    (faulty,) = remedy.machines
    world.disks.with_io_errors.add(faulty)
    cluster.run(3 * MINUTE)
    assert f"The disk of {faulty} has failed" in cluster.text_of("restore-failed")
    cluster.lose(faulty)
    cluster.run(5 * MINUTE)
    assert cluster.ask().snapshot == remedy.snapshot
    cluster.run_until(lambda: cluster.lacks() is None)


def test_two_damaged_snapshots_in_a_row_speak_against_all_but_the_proven_ones():
    cluster = running()
    disks = cluster.world.disks
    proven = disks.rehearsals.verdict.snapshot
    for one in disks.bucket.values():
        one.is_damaged = one.at > proven.at
    disks.timer_error = "no intact snapshot comes"
    rehearse(cluster)
    assert "would lose" not in status(cluster)[0]
    assert cluster.command(dry_run=True)["readiness"]["against_snapshot"] == []
    rehearse(cluster)
    assert status(cluster)[0].startswith("Restore: not possible")
    at = proven.at.isoformat()
    assert cluster.command(dry_run=True, at=at)["readiness"]["against_snapshot"] == []


@pytest.mark.slow
def test_a_machine_without_room_leaves_it_to_another_and_only_all_cause_an_alert():
    cluster = running()
    disks = cluster.world.disks
    disks.without_room.add(disks.rehearsals.last.machine)
    skip(cluster, 24 * HOUR)
    cluster.run(20 * MINUTE)
    assert cluster.world.now - disks.rehearsals.verdict.at < 20 * MINUTE

    disks.without_room |= disks.of.keys()
    skip(cluster, 24 * HOUR)
    cluster.run(110 * MINUTE)
    assert cluster.alerts == []
    cluster.run(40 * MINUTE)
    assert cluster.alerts == ["rehearsal-overdue"]
    assert "needs 1500 MiB" in cluster.text_of("rehearsal-overdue")


def test_a_pause_stops_a_rehearsal_and_lets_none_begin():
    cluster = running(SNAPSHOT)
    cluster.command(rehearse=True)
    cluster.run(timedelta(seconds=5))
    command(cluster, do="pause", minutes=10, reason="an upgrade")
    cluster.run(MINUTE)
    assert cluster.world.disks.rehearsals.last.report.result is Result.POSTPONED
    assert cluster.lacks() is None
    assert "an upgrade" in rehearse(cluster).waits_for
    cluster.run(10 * MINUTE)
    assert rehearse(cluster).last.report.result is Result.PASSED


def test_a_dead_control_plane_is_replaced_first():
    cluster = running(SNAPSHOT)
    cluster.command(rehearse=True)
    cluster.run(timedelta(seconds=5))
    cluster.lose(FIRST)
    cluster.recover()
    assert cluster.world.disks.rehearsals.last.report.result is Result.POSTPONED


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1, 12, 24, 36])
def test_the_clean_up_leaves_a_real_restore_its_access(seconds):
    cluster = running()
    disks = cluster.world.disks
    disks.work_takes = timedelta(seconds=40)
    cluster.command(rehearse=True)
    cluster.run(timedelta(seconds=seconds))
    # The clean-up is late, so that it meets the restore.
    late_until = cluster.world.now + 80 * timedelta(seconds=1)

    def delay(call):
        if call.method == "revoke" and cluster.world.now < late_until:
            raise RetryableError("S3: SlowDown")

    cluster.world.before = delay
    cluster.lose(*disks.of)
    cluster.recover()
    assert (cluster.stage, cluster.world.restore.number) == (Stage.DONE, 1)


@pytest.mark.before_release
@pytest.mark.parametrize("side", ["before", "after"])
def test_a_crash_at_any_call_leaves_no_access_behind(side):
    sample = running(SNAPSHOT)
    first = len(sample.world.calls)
    rehearse(sample)
    own = ("rehears", "grant", "revoke")
    calls = [one for one in sample.world.calls[first:] if any(word in one.method for word in own)]
    for call in [one for one in calls if one.method != "save_rehearsal_request"]:
        cluster = running(SNAPSHOT)
        setattr(cluster.world, side, at(call.number, Crash()))
        cluster.command(rehearse=True)
        cluster.run(7 * MINUTE)
        assert cluster.world.disks.rehearsals.verdict.report.result is Result.PASSED, call
        assert cluster.lacks() is None
