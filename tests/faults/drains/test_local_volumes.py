"""AWS takes a worker with the only copy of a local volume, and Regrow saves its disks."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.saved_volumes import CLAIMS_TAG, Disk, DiskSnapshot
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import CLUSTER_TAG, InstanceState
from functions.errors import ConfigurationError, RefusedError, RetryableError
from tests.faults.helpers.databases import NODE_LABEL, add_local_pod, add_pod, add_volume, alert
from tests.faults.helpers.drains import seconds
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import change_group, command
from tests.faults.helpers.restores import MINUTE, Cluster
from tests.model.builders import ONE, SETTINGS, THREE, TWO, WORKERS
from tests.model.world import NO_NODE, Crash
from tests.model.worlds import a_cluster, interrupt, kill, let_go

DAY = timedelta(days=1)


def with_database():
    world = a_cluster(3, pods_each=0, volumes=False)
    add_local_pod(world, "db-0", ONE)
    return world


def failing(method, error, times=1000):
    failures = []

    def fail(call):
        if call.method == method and len(failures) < times:
            failures.append(call)
            raise error

    return fail


def calls(world, method):
    return sum(call.method == method for call in world.calls)


def order(world):
    steps = ("evict pod", "delete pod", "snapshot disks", "complete hook")
    return [what for what, _ in world.effects if what in steps]


def test_a_scale_in_gets_its_snapshots_after_the_drain_and_before_the_release():
    world = with_database()
    let_go(world, ONE)
    assert seconds(world, 2)["complete hook"] <= 10
    assert order(world) == ["evict pod", "snapshot disks", "complete hook"]
    ((snapshot, tags),) = world.disk_snapshots.items()
    assert tags[CLAIMS_TAG] == "db/data-db-0"
    text = alert(world, "local-volume-lost")
    assert ("db/data-db-0" in text, snapshot.id in text, "instance store" in text) == (
        True,
        True,
        False,
    )


@pytest.mark.parametrize("kind", ["none", "disposable", "remote", "elsewhere", "ephemeral"])
def test_a_worker_without_data_to_lose_is_released_without_a_snapshot(kind):
    world = a_cluster(3, pods_each=0, volumes=False)
    add_pod(world, "web", ONE, ephemeral_claims=("db/data",) if kind == "ephemeral" else ())
    if kind != "none":
        add_volume(world, "data", NODE_LABEL, TWO if kind == "elsewhere" else ONE)
        world.volumes[0] = replace(world.volumes[0], is_remote=kind == "remote")
    if kind == "disposable":
        world.groups[WORKERS] = replace(world.groups[WORKERS], tags={LOCAL_VOLUMES_TAG: kind})
    let_go(world, ONE)
    seconds(world, 1)
    assert (order(world), world.alerts) == (["evict pod", "complete hook"], [])


def test_volumes_are_read_only_at_the_end_of_a_drain():
    world = with_database()
    world.budgeted.add("db-0")
    let_go(world, ONE)
    seconds(world, 3)
    assert calls(world, "volumes") == 0


@pytest.mark.parametrize(
    ("holds", "latest_s"), [("nothing", 70), ("a PDB", 103), ("all calls", 103)]
)
def test_a_spot_instance_gets_its_snapshots_before_it_is_interrupted(holds, latest_s):
    world = with_database()
    if holds == "a PDB":
        world.budgeted.add("db-0")
    if holds == "all calls":
        world.before = failing("pods_on", RetryableError("504"))
    interrupt(world, ONE)
    assert seconds(world, 3)["snapshot disks"] <= latest_s
    assert [step for step in order(world) if step != "complete hook"][-1] == "snapshot disks"
    assert len(world.disk_snapshots) == 1


def test_a_stopped_worker_is_saved_before_its_group_terminates_it():
    world = with_database()
    let_go(world, ONE)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.STOPPED)
    seconds(world, 1)
    assert order(world)[-2:] == ["snapshot disks", "complete hook"]


def test_disks_that_outlive_the_instance_are_left_out_and_an_instance_store_is_named():
    world = with_database()
    world.instances[ONE] = replace(world.instances[ONE], instance_type="i4i.large")
    world.ebs_volumes[ONE] = (
        Disk("vol-own", "/dev/xvda", True),
        Disk("vol-csi", "/dev/xvdb", False),
    )
    let_go(world, ONE)
    seconds(world, 1)
    assert [one.disk for one in world.disk_snapshots] == ["vol-own"]
    assert "instance store may hold the data, and cannot be saved" in alert(
        world, "local-volume-lost"
    )


@pytest.mark.parametrize(
    ("error", "released_s"),
    [
        (RetryableError("EC2: Unavailable"), range(110, 130)),
        (ConfigurationError("EC2: denied"), range(10)),
    ],
)
def test_a_failure_is_retried_for_two_minutes_and_a_denial_is_not(error, released_s):
    world = with_database()
    world.before = failing("start_snapshots", error)
    let_go(world, ONE)
    assert int(seconds(world, 4)["complete hook"]) in released_s
    assert (calls(world, "start_snapshots") == 1) is isinstance(error, ConfigurationError)
    assert f"could not take snapshots: {error}" in alert(world, "local-volume-lost")


def test_a_worker_is_saved_if_volumes_cannot_be_read():
    world = with_database()
    world.may_read_volumes = False
    let_go(world, ONE)
    assert seconds(world, 2)["complete hook"] <= 45
    assert order(world) == ["evict pod", "snapshot disks", "complete hook"]
    assert "could not read PersistentVolumes" in alert(world, "local-volume-lost")


@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("error", [RetryableError("no answer"), Crash()])
@pytest.mark.parametrize(
    "method", ["volumes", "saved_volumes", "put_saved_volumes", "disks", "start_snapshots", "send"]
)
def test_one_failure_causes_neither_a_second_snapshot_nor_a_release_without_one(
    method, error, when
):
    world = with_database()
    setattr(world, when, failing(method, error, times=1))
    let_go(world, ONE)
    seconds(world, 3)
    assert order(world) == ["evict pod", "snapshot disks", "complete hook"]
    (snapshot,) = world.disk_snapshots
    assert any(snapshot.id in one.snapshots for one in world.saved_volumes.values())
    assert any(snapshot.id in text for _, text in world.alerts)


# The end of the snapshots


def with_snapshot():
    world = with_database()
    scene = Cluster(world, Drive(world, SETTINGS, next_sweep=world.now))
    let_go(world, ONE)
    world.passes.append(ReconcileRequest(ONE, "an event"))
    scene.run(3 * MINUTE)
    (snapshot,) = world.disk_snapshots
    return scene, snapshot


def after(scene, time):
    scene.world.now += time
    scene.drive.next_sweep = scene.world.now
    scene.run(16 * MINUTE)
    return "volume-snapshots-expire" in scene.alerts, len(scene.world.disk_snapshots)


def test_snapshots_are_deleted_after_seven_days_with_an_alert_a_day_before():
    scene, snapshot = with_snapshot()
    assert after(scene, 5.9 * DAY) == (False, 1)
    assert after(scene, 0.1 * DAY) == (True, 1)
    assert snapshot.id in alert(scene.world, "volume-snapshots-expire")
    assert after(scene, 0.9 * DAY) == (True, 1)
    assert after(scene, 0.1 * DAY) == (True, 0)
    assert scene.world.saved_volumes == {}


def test_a_late_alert_still_comes_a_day_before_the_deletion():
    scene, _ = with_snapshot()
    assert after(scene, 30 * DAY) == (True, 1)
    assert after(scene, DAY) == (True, 0)


@pytest.mark.parametrize("kept_by", ["a removed tag", "a pause", "an id that is not stored"])
def test_other_snapshots_stay(kept_by):
    scene, snapshot = with_snapshot()
    snapshots = scene.world.disk_snapshots
    after(scene, 6 * DAY)
    if kept_by == "a removed tag":
        del snapshots[snapshot][CLUSTER_TAG]
    elif kept_by == "a pause":
        command(scene, do="pause", minutes=3 * 1440, reason="a test")
    else:
        snapshots[DiskSnapshot("snap-foreign", "vol-1", snapshot.started_at)] = snapshots[snapshot]
    assert after(scene, DAY) == (True, 1)


def test_a_snapshot_that_fails_later_is_reported():
    scene, snapshot = with_snapshot()
    snapshots = scene.world.disk_snapshots
    snapshots[replace(snapshot, has_failed=True)] = snapshots.pop(snapshot)
    after(scene, MINUTE)
    assert sum(f"{snapshot.id} of {ONE} has failed" in text for _, text in scene.world.alerts) == 1


def test_a_drill_chooses_no_worker_with_a_local_volume():
    world = with_database()
    scene = Cluster(world, Drive(world, SETTINGS))

    def chosen(**request):
        return command(scene, do="drill", dry_run=True, **request)["machine"]

    assert (chosen(), chosen(machine=ONE)) == (TWO, ONE)
    add_local_pod(scene.world, "db-1", TWO)
    add_local_pod(scene.world, "db-2", THREE)
    with pytest.raises(RefusedError, match="each worker has a local volume"):
        chosen()
    change_group(scene, WORKERS, tags={LOCAL_VOLUMES_TAG: "disposable"})
    assert chosen() == ONE
    scene.world.may_read_volumes = False
    with pytest.raises(RefusedError, match="name a worker"):
        chosen()


@pytest.mark.parametrize("obstacle", ["the API is down", "the cordon fails", "a pause"])
def test_a_spot_instance_that_cannot_be_drained_still_gets_its_snapshots(obstacle):
    world = with_database()
    scene = Cluster(world, Drive(world, SETTINGS, next_sweep=world.now))
    scene.run(MINUTE)

    def fail(call):
        if (
            call.service == "kubernetes"
            if obstacle == "the API is down"
            else call.method == "cordon"
        ):
            raise RetryableError("504")

    if obstacle == "a pause":
        command(scene, do="pause", minutes=60, reason="a test")
    else:
        world.before = fail
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    scene.run(3 * MINUTE)
    assert order(world)[:1] == ["snapshot disks"]
    assert len(world.disk_snapshots) == 1


def test_the_snapshot_of_an_earlier_drain_does_not_stand_for_a_later_termination():
    world = with_database()
    scene = Cluster(world, Drive(world, SETTINGS, next_sweep=world.now))
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    world.interrupted.clear()
    scene.run(30 * MINUTE)
    assert (len(world.disk_snapshots), world.nodes[ONE].unschedulable) == (1, False)
    kill(world, ONE, state=InstanceState.STOPPED)
    world.hooks_end.clear()
    scene.run(2 * MINUTE)
    assert len(world.disk_snapshots) == 2


def test_a_claim_that_a_daemon_set_shares_with_a_database_is_saved():
    world = with_database()
    add_pod(world, "backup", ONE, "data-db-0", owner="backup", is_daemonset=True)
    add_pod(world, "db-0-again", NO_NODE, "data-db-0", ready=False)
    let_go(world, ONE)
    assert "snapshot disks" in seconds(world, 1)


@pytest.mark.parametrize("begin", [interrupt, let_go])
def test_snapshots_do_not_wait_for_a_volume_that_detaches_slowly(begin):
    world = with_database()
    world.attachments["csi-1"] = ONE
    world.stuck_attachments.add("csi-1")
    begin(world, ONE)
    at = seconds(world, 3)
    assert at["snapshot disks"] - at["evict pod"] <= 10
