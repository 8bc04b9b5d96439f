"""The newest good snapshot outlives the lifecycle rules of the bucket, and a restore uses it."""

from contextlib import suppress
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.etcd.lasting_snapshots import LASTING_PREFIX, REGULAR_USED_FOR
from functions.errors import RetryableError
from functions.reconcile.plan import TakeSnapshot
from functions.reconcile.steps.etcd import take_snapshot
from infra.node.etcd_data.member_data import BUMP
from regrow.aws.template_files import SNAPSHOTS, with_long_names
from tests.faults.helpers.operator_actions import come_back_after
from tests.faults.helpers.restores import ASK, FIRST, MINUTE, SECOND, THIRD, Cluster
from tests.model.disks import Data
from tests.model.fakes import outside_of
from tests.model.world import Crash

BUCKET = with_long_names(SNAPSHOTS.read_text())["Resources"]["SnapshotBucket"]["Properties"]
HOUR, MONTH = timedelta(hours=1), timedelta(days=31)


def lifetime(key):
    return min(
        (
            timedelta(days=rule["ExpirationInDays"])
            for rule in BUCKET["LifecycleConfiguration"]["Rules"]
            if "ExpirationInDays" in rule and key.startswith(rule.get("Prefix", ""))
        ),
        default=timedelta.max,
    )


def apply_lifecycle_rules(world):
    bucket = world.disks.bucket
    for key, saved in list(bucket.items()):
        if world.now - saved.data.written_at >= lifetime(key):
            del bucket[key]


def saved_cluster(control_planes=1, *, old_image=False):
    cluster = Cluster.of(control_planes, ASK, old_image=old_image)
    cluster.run(2 * MINUTE)
    return cluster


def lasting_data(world):
    """Return the data under the recorded key, which must be what the record describes."""
    data = world.disks.bucket[world.lasting_snapshot.key].data
    assert (data.revision, world.violations) == (world.lasting_snapshot.revision, [])
    return data


def take(world, *, lasting=True):
    step = TakeSnapshot(FIRST, "a test", True, lasting_of=world.disks.cluster if lasting else "")
    return take_snapshot(step, outside_of(world), ASK, at=world.now)


@pytest.mark.parametrize("old_image", [False, True])
def test_a_lasting_snapshot_follows_each_regular_one_and_only_two_stay(old_image):
    cluster = saved_cluster(old_image=old_image)
    world = cluster.world
    for _ in range(3):
        come_back_after(cluster, HOUR)
        cluster.run(2 * MINUTE)
        at, key = world.snapshots[-1]
        assert lasting_data(world).written_at > at
        assert REGULAR_USED_FOR < lifetime(key) == timedelta(days=30)
    assert len(world.snapshot_commands) == 8
    assert not {"snapshot-failed", "snapshot-overdue"} & set(cluster.alerts)
    world.now += MONTH
    apply_lifecycle_rules(world)
    assert len(world.disks.bucket) == 2


@pytest.mark.slow
@pytest.mark.parametrize("days", [31, 500])
def test_the_operator_restores_long_after_the_loss_of_all_control_planes(days):
    cluster = saved_cluster(3)
    world = cluster.world
    data, key = lasting_data(world), world.lasting_snapshot.key
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(10 * MINUTE)
    assert cluster.shown().snapshot.key == world.snapshots[-1][1]
    come_back_after(cluster, timedelta(days=days))
    apply_lifecycle_rules(world)
    assert list(world.disks.bucket) == [key]
    cluster.ask()
    cluster.run_until(lambda: cluster.lacks() is None)
    cluster.assert_restored_from(data)
    cluster.run(4 * MINUTE)
    assert lasting_data(world).cluster == world.disks.cluster
    assert world.disks.bucket[key].data == data


def test_a_destroyed_cluster_keeps_its_snapshot_beside_a_new_one_with_the_same_name_and_id():
    destroyed = saved_cluster().world
    data, key = lasting_data(destroyed), destroyed.lasting_snapshot.key
    created = Cluster.of(1, ASK)
    world = created.world
    assert (world.lasting_snapshot, world.disks.cluster) == (None, destroyed.disks.cluster)
    world.disks.bucket = destroyed.disks.bucket
    for duration in (HOUR, HOUR, MONTH):
        come_back_after(created, duration)
        created.run(2 * MINUTE)
    apply_lifecycle_rules(world)
    assert destroyed.snapshots[-1][1] not in world.disks.bucket
    assert world.disks.bucket[key].data == data != lasting_data(world)


@pytest.mark.parametrize(("alarm", "is_good"), [("CORRUPT", False), ("NOSPACE", True)])
def test_a_corrupt_etcd_replaces_no_lasting_snapshot_and_causes_an_alert(alarm, is_good):
    cluster = saved_cluster()
    world = cluster.world
    before = lasting_data(world)
    world.etcd = {name: replace(one, alarms=(alarm,)) for name, one in world.etcd.items()}
    come_back_after(cluster, 3 * HOUR)
    cluster.run(12 * MINUTE)
    assert (lasting_data(world) != before) == is_good
    assert ("snapshot-overdue" not in cluster.alerts) == is_good


def test_a_lasting_snapshot_waits_until_a_quorum_confirms_the_member():
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    world.elected_at = world.now + 3 * MINUTE
    cluster.run(2 * MINUTE)
    assert not any(key.startswith(LASTING_PREFIX) for key in world.disks.bucket)
    cluster.run(12 * MINUTE)
    assert lasting_data(world).written_at >= world.elected_at


@pytest.mark.parametrize("flaw", ["has revision", "a new machine could restore"])
def test_a_worse_snapshot_does_not_replace_the_lasting_one(flaw):
    cluster = saved_cluster()
    world = cluster.world
    take(world, lasting=False)
    assert take(world) is None
    before = lasting_data(world)
    if flaw == "has revision":
        cluster.change_data(FIRST, behind=cluster.data_of(FIRST).revision - before.revision + 1)
    else:
        world.disks.of[FIRST].is_old = True
    take(world)
    assert lasting_data(world) == before
    assert flaw in cluster.text_of("snapshot-failed")


def with_another_etcd(cluster, revision, *, has_configuration):
    """Let the only member serve other data, and try a regular and a lasting snapshot."""
    world = cluster.world
    world.now += MINUTE
    world.disks.cluster = "e0"
    world.disks.of[FIRST].data = Data("e0", revision, world.now)
    world.disks.of[FIRST].is_old = not has_configuration
    for lasting_of in ("", "e0"):
        step = TakeSnapshot(FIRST, "a test", True, lasting_of=lasting_of)
        take_snapshot(step, outside_of(world), cluster.drive.settings, at=world.now)


@pytest.mark.parametrize("settings", [ASK, replace(ASK, authorities_key="")], ids=["CAs", "no CAs"])
@pytest.mark.parametrize(
    ("revision", "has_configuration", "is_good"),
    [(200, False, False), (200, True, False), (10**6, False, False), (10**6, True, True)],
)
def test_an_etcd_that_has_started_empty_with_another_id_replaces_no_lasting_snapshot(
    settings, revision, has_configuration, is_good
):
    cluster = Cluster.of(1, settings)
    cluster.run(2 * MINUTE)
    before = lasting_data(cluster.world)
    with_another_etcd(cluster, revision, has_configuration=has_configuration)
    assert (lasting_data(cluster.world) != before) is is_good
    assert is_good or "another cluster id" in cluster.text_of("snapshot-failed")


def test_a_restore_by_hand_replaces_the_lasting_snapshot_even_with_a_lower_revision():
    cluster = saved_cluster()
    world = cluster.world
    world.lasting_snapshot = replace(world.lasting_snapshot, revision=3 * BUMP)
    with_another_etcd(cluster, BUMP + 200, has_configuration=True)
    assert lasting_data(world).cluster == "e0"


def test_the_operator_can_accept_an_etcd_that_has_started_empty():
    cluster = saved_cluster()
    world = cluster.world
    before, key = lasting_data(world), world.lasting_snapshot.key
    world.lasting_snapshot = None
    with_another_etcd(cluster, 200, has_configuration=True)
    assert (lasting_data(world).cluster, world.disks.bucket[key].data) == ("e0", before)


def test_a_running_lasting_snapshot_does_not_count_as_a_regular_one():
    world = Cluster.of(1, ASK).world
    world.snapshot_takes = MINUTE
    take(world)
    world.now, world.snapshot_takes = world.now + MINUTE, timedelta(0)
    assert take(world, lasting=False) is None
    assert lasting_data(world).written_at < world.snapshots[-1][0] == world.now


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer"), "another pass"], ids=repr)
def test_no_fault_at_any_call_harms_the_lasting_snapshot_or_prevents_the_next(side, fault):
    world = saved_cluster().world
    take(world, lasting=False)
    calls_before = len(world.calls)
    take(world)
    for position in range(1, len(world.calls) - calls_before + 1):
        take(world, lasting=False)
        before = lasting_data(world)

        def disturb(call, number=world.calls[-1].number + position):
            if call.number == number:
                if isinstance(fault, BaseException):
                    raise fault
                take(world)

        setattr(world, side, disturb)
        with suppress(Crash):
            take(world)
        assert lasting_data(world).revision >= before.revision
        world.now += 4 * MINUTE
        take(world, lasting=False)
        take(world)
        assert lasting_data(world).revision > before.revision
