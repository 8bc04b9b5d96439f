"""The alerts of a restore say what happens, and `regrow status` shows those that last."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.commands import handle
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.domain.policy.policy import RestoreMode
from functions.errors import ConfigurationError, FailureKind, RetryableError
from tests.faults.helpers.control_planes import FIRST, SECOND, THIRD, assert_whole, replacements
from tests.faults.helpers.driving import Drive, run_for
from tests.model.builders import ONE, SETTINGS
from tests.model.fakes import desk_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill

AUTOMATIC = replace(
    SETTINGS,
    authorities_key="alias/backups",
    policy=replace(
        SETTINGS.policy, restore=RestoreMode.SNAPSHOT, restore_wait=timedelta(minutes=2)
    ),
)


def a_plane() -> World:
    """Its first sweep takes a snapshot."""
    world = a_cluster(2, volumes=False, control_planes=3)
    world.snapshots.clear()
    world.disks.initialised_by = FIRST
    world.disks.advance(world)
    return world


def after_losing(*machines: InstanceId) -> World:
    world = a_plane()
    run(world, 1)
    kill(world, *machines)
    return world


def run(world: World, minutes: float) -> None:
    run_for(world, timedelta(minutes=minutes), settings=AUTOMATIC)


def sent(world: World, name: str) -> list[str]:
    return [text for alert, text in world.alerts if alert == name]


def in_status(world: World) -> set[str]:
    answer = handle({"do": "explain"}, desk_of(world), AUTOMATIC, now=world.now)
    return {alert["alert"] for alert in answer["alerts"]}


def test_a_restore_is_announced_with_its_time_and_reported_with_its_revision() -> None:
    world = after_losing(SECOND, THIRD)
    run(world, 1.5)
    assert world.restore
    (plan,) = sent(world, "restore-planned")
    assert f"At {world.restore.begins_at:%T} UTC, Regrow will restore etcd on {FIRST}" in plan
    assert "regrow restore --stop" in plan
    assert "restore-planned" in in_status(world)
    run(world, 10)
    (report,) = sent(world, "restore-finished")
    assert world.restore.source
    assert f"from its own database, revision {world.restore.source.revision}" in report
    assert in_status(world) == set()
    assert_whole(world)


def test_the_report_of_a_snapshot_says_what_is_lost() -> None:
    world = after_losing(FIRST, SECOND, THIRD)
    ((taken_at, key),) = set(world.snapshots)
    run(world, 12)
    (lost,) = sent(world, "etcd-quorum-lost")
    assert f"from the snapshot {key}" in lost
    (report,) = sent(world, "restore-finished")
    assert f"{taken_at:%F %T} UTC. Jobs may run again" in report
    assert_whole(world)


def test_a_refusal_names_the_silent_machine_until_it_is_terminated() -> None:
    world = after_losing(THIRD)
    world.disks.cut_off.add(SECOND)
    run(world, 5)
    (refusal,) = sent(world, "restore-refused")
    assert f"{SECOND} may have etcd's data, but it does not answer" in refusal
    assert "restore-refused" in in_status(world)
    kill(world, SECOND)
    run(world, 12)
    assert in_status(world) == set()


@pytest.mark.parametrize(("minutes", "is_refused"), [(4, False), (7, True)])
def test_a_group_has_five_minutes_to_launch_a_machine_for_the_snapshot(minutes, is_refused):
    world = after_losing(FIRST, SECOND, THIRD)
    end = timedelta(minutes=minutes)
    Drive(world, AUTOMATIC, next_sweep=world.now, settles=settle_without_launches).run(end)
    assert sent(world, "etcd-quorum-lost")
    assert bool(sent(world, "restore-refused")) is is_refused


def settle_without_launches(world: World) -> None:
    world.mend()


@pytest.mark.parametrize("is_quorum_lost", [True, False])
def test_a_silent_api_is_not_reported_again_for_a_worker_after_the_lost_quorum(is_quorum_lost):
    def silence(call: Call) -> None:
        if call.service == "kubernetes":
            raise RetryableError(
                "Kubernetes does not answer: connection refused", kind=FailureKind.KUBERNETES_SILENT
            )

    world = after_losing(ONE, *([SECOND, THIRD] if is_quorum_lost else []))
    world.disks.failing["starting"] = 10_000
    world.before = silence
    for _ in range(8):
        world.passes.append(ReconcileRequest(ONE, "an event"))
        run(world, 1)
    assert bool(sent(world, f"keeps-failing {ONE}")) is not is_quorum_lost


def test_a_stage_that_lasts_is_reported_with_the_error_of_the_machine() -> None:
    world = after_losing(SECOND, THIRD)
    world.disks.failing["starting"] = 10_000
    run(world, 10)
    (stuck,) = sent(world, "restore-stuck")
    assert "No space left on device" in stuck
    assert "restore-stuck" in in_status(world)


def with_denied_backup() -> World:
    def deny(call: Call) -> None:
        if call.method == "back_up_authorities":
            raise ConfigurationError("SSM SendCommand: AccessDenied")

    world = a_plane()
    world.before = deny
    return world


def test_authorities_are_saved_without_an_alert_soon_after_kms_honours_the_keys_tag() -> None:
    world = with_denied_backup()
    world.lasting_snapshot = None
    run(world, 5)
    world.before = lambda _: None
    run(world, 4)
    assert world.disks.are_authorities_saved
    taken = set(world.snapshots)
    run(world, 30)
    assert (world.alerts, set(world.snapshots)) == ([], taken)
    assert world.lasting_snapshot
    assert world.lasting_snapshot.authorities_saved


def test_authorities_that_cannot_be_saved_cause_an_alert_and_the_snapshot_counts() -> None:
    world = with_denied_backup()
    run(world, 9)
    assert world.alerts == []
    run(world, 5)
    (text,) = sent(world, "authorities-not-saved")
    assert "AccessDenied" in text
    taken = set(world.snapshots)
    run(world, 30)
    assert taken
    assert set(world.snapshots) == taken
    assert in_status(world) == {"authorities-not-saved"}
    world.before = lambda _: None
    run(world, 62)
    assert world.disks.are_authorities_saved
    assert in_status(world) == set()


@pytest.mark.parametrize(
    ("failed_for", "worked_for"),
    [(0, 0), (0, 55), (1, 55), (15, 110)],
    ids=["the first", "a later one", "after a short failure", "after an alert"],
)
def test_a_snapshot_without_a_description_is_soon_taken_again_without_an_alert(
    failed_for, worked_for
) -> None:
    world = a_plane()
    world.lasting_snapshot = None
    for describes, minutes in ((False, failed_for), (True, worked_for)):
        world.disks.describes = describes
        if minutes:
            run(world, minutes)
    world.alerts.clear()
    world.disks.describes, earlier = False, set(world.snapshots)
    while set(world.snapshots) == earlier:
        run(world, 0.5)
    world.disks.describes = True
    run(world, 5)
    assert world.snapshot_details[world.snapshots[-1][1]].authorities_saved
    assert (world.alerts, in_status(world)) == ([], set())


def test_snapshots_that_stay_without_a_description_cause_an_alert_and_no_more_attempts() -> None:
    world = a_plane()
    world.lasting_snapshot, world.disks.describes = None, False
    run(world, 9)
    assert world.alerts == []
    run(world, 5)
    (text,) = sent(world, "authorities-not-saved")
    assert "kubeadm's configuration with it: etcdctl did not answer in time" in text
    taken = set(world.snapshots)
    run(world, 30)
    assert set(world.snapshots) == taken


def test_replacements_that_die_while_they_wait_are_replaced_so_that_the_restore_finds_one() -> None:
    world = after_losing(FIRST, SECOND, THIRD)
    run(world, 0.1)
    waiting = replacements(world)
    assert waiting
    for one in waiting:
        world.instances[one] = replace(world.instances[one], state=InstanceState.TERMINATED)
    run(world, 15)
    assert len(sent(world, "restore-finished")) == 1
    assert_whole(world)
