"""The machines' timers share the frequent snapshots: real etcd, and the functions' own client."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import boto3
import pytest

from functions.clients.table.state_store import StateStore
from infra.node.base.failures import NodeError
from infra.node.etcd_data.snapshots import Snapshots
from infra.node.snapshot_timer import LEADER_WAITS_S, SnapshotTimer
from tests.integration.node.restoring import MACHINE

BEGIN = datetime(2030, 1, 1, tzinfo=UTC)
END = BEGIN + timedelta(hours=1)


class Timers:
    def __init__(self, store, api):
        self.store, self.api = store, api
        self.seconds = self.saving_s = self.starved_s = self.cpu_s = 0.0

    def on(self, plane):
        def take(bucket, key):
            self.seconds += self.saving_s + self.starved_s
            self.cpu_s += self.saving_s / 2
            return Snapshots(plane.etcd, self.api, plane.root / "state").take(bucket, key)

        def clock():
            return BEGIN.timestamp() + self.seconds

        records = plane.restore.records
        return SnapshotTimer(
            MACHINE, self.api, plane.etcd, take, records, clock, lambda: self.cpu_s
        )

    def run(self, plane, at):
        self.seconds = at
        return self.on(plane).run_once()

    def taken(self):
        """Return the second and the interval of each listed snapshot."""
        listed = self.store.frequent_snapshots(until=END, count=9)
        return [((one.at - BEGIN).seconds, one.every_s) for one in reversed(listed)]


@pytest.fixture
def timers(api, s3):
    keys = {"aws_access_key_id": "A", "aws_secret_access_key": "b"}
    dynamodb = boto3.client(
        "dynamodb", endpoint_url=s3.meta.endpoint_url, region_name="us-east-1", **keys
    )
    names = {"pk": "HASH", "sk": "RANGE"}
    dynamodb.create_table(
        TableName="regrow-drill",
        KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in names.items()],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in names],
        BillingMode="PAY_PER_REQUEST",
    )
    store = StateStore(dynamodb, table="regrow-drill")
    store.schedule_snapshots(timedelta(minutes=1), "snapshots", until=END)
    yield Timers(store, api)
    dynamodb.delete_table(TableName="regrow-drill")


def test_one_follower_takes_each_snapshot_and_the_leader_only_stands_in(timers, found):
    planes = found(3)
    name = planes[0].etcd.members().leader.name
    leader, first, second = sorted(planes, key=lambda one: one.root.name != name)
    timers.run(first, 0)
    assert timers.run(leader, 60) == LEADER_WAITS_S

    def overtaken():
        timers.run(first, 60)
        return BEGIN.timestamp() + 61

    replace(timers.on(second), clock=overtaken).run_once()
    timers.run(leader, 65)
    timers.run(leader, 125)
    assert timers.taken() == [(0, 60), (60, 60), (125, 60)]

    leader.power_off()
    first.power_off()
    with pytest.raises(NodeError, match="member list"):
        timers.run(second, 200)
    assert len(timers.taken()) == 3


def test_saving_takes_at_most_a_tenth_of_the_time_and_ends_with_the_schedule(timers, found):
    (plane,) = found(1)
    timers.saving_s = 20
    timers.run(plane, 0)
    timers.saving_s = 1
    for second in (199, 200, 260, 3600):
        timers.run(plane, second)
    assert timers.taken() == [(0, 200), (200, 60), (260, 60)]


def test_a_snapshot_that_a_busy_machine_starves_delays_the_next_one_only_a_little(timers, found):
    (plane,) = found(1)
    timers.starved_s = 280
    timers.run(plane, 0)
    timers.starved_s = 0
    for second in (419, 420, 480):
        timers.run(plane, second)
    assert timers.taken() == [(0, 420), (420, 60), (480, 60)]


def test_a_failure_is_reported_and_gives_the_next_turn_to_another_machine(timers, found):
    (plane,) = found(1)
    timers.store.schedule_snapshots(timedelta(minutes=1), "missing", until=END)
    assert timers.run(plane, 0) > 60 + LEADER_WAITS_S
    assert "i-1: PutObject was refused: NoSuchBucket" in timers.store.frequent_snapshot_error()
    timers.store.schedule_snapshots(timedelta(minutes=1), "snapshots", until=END)
    timers.run(plane, 70)
    assert timers.taken() == [(70, 60)]
    assert timers.store.frequent_snapshot_error() == ""


def test_a_restore_that_can_still_be_undone_is_not_saved(timers, found):
    (plane,) = found(1)
    plane.ask("freezing", 1)
    plane.ask("restoring", 1)
    with pytest.raises(NodeError, match="a restore holds this machine"):
        timers.run(plane, 0)
    plane.ask("starting", 1)
    timers.run(plane, 30)
    assert timers.taken() == [(30, 60)]
