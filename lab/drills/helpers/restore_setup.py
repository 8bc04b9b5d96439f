"""Prepare a cluster for the drills of restores: its file, and Regrow's memory of earlier drills."""

from __future__ import annotations

import io
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

from lab.cluster import Cluster, create, description_file, wait_for
from lab.drills.helpers.lease_checks import close_breakers
from lab.drills.helpers.setup import Groundwork
from lab.progress import Progress
from regrow.checks.witness import Witness

NO_REHEARSAL = 'settings.REGROW_REHEARSE = "no"'
HOURLY = 'settings.REGROW_FREQUENT_SNAPSHOT_S = "none"'
"""For drills that must know which snapshot is the newest."""
LONG_WAIT = 'settings.REGROW_RESTORE_WAIT_S = "120"'
ASK = ('restore = "ask"', HOURLY, NO_REHEARSAL)
SURVIVOR = (HOURLY, NO_REHEARSAL, LONG_WAIT)
AS_INIT = ('restore = "snapshot"',)
"""The only line of `regrow init` that changes what the functions do."""
SNAPSHOT = (*AS_INIT, HOURLY, NO_REHEARSAL)


def with_lines(*lines: str) -> Groundwork:
    """Add lines to the cluster's file for one drill, and apply it as an operator does."""

    @contextmanager
    def groundwork(cluster: Cluster, _witness: Witness) -> Iterator[None]:
        silent = Progress(io.StringIO())
        before = description_file(cluster).read_text()
        forget_outages(cluster)
        if added := [line for line in lines if line not in before.splitlines()]:
            create(cluster, "\n".join([*added, before]), silent)
        try:
            yield
        finally:
            if added:
                create(cluster, before, silent)
            forget_outages(cluster)

    return groundwork


def forget_outages(cluster: Cluster) -> None:
    """Lift the limits of one restore and one broken control plane in 24 hours, as a day does."""
    table = f"regrow-{cluster.name}"
    dynamodb = cluster.client("dynamodb")
    for item in cluster.query("restore"):
        record = json.loads(item["record"]["S"]) | {"automatic_after": None}
        dynamodb.put_item(TableName=table, Item=item | {"record": {"S": json.dumps(record)}})
    repairs = [item for item in cluster.query("doubt") if "EtcdMemberDown" in json.dumps(item)]
    alerts = [item for item in cluster.query("said") if item["sk"]["S"].startswith("restore-")]
    for item in (*repairs, *alerts):
        dynamodb.delete_item(TableName=table, Key={"pk": item["pk"], "sk": item["sk"]})
    close_breakers(cluster)


def stored_snapshot(cluster: Cluster) -> dict[str, Any]:
    """Return the table's item about the newest snapshot. It is empty before the first one."""
    items = cluster.query("control-plane")
    return next((item for item in items if item["sk"]["S"] == "snapshot"), {})


def frequent_snapshot(cluster: Cluster) -> dict[str, Any]:
    """Return the machine's answer about the newest one, with `at_s` and `every_s`, or nothing."""
    for item in cluster.query("frequent-snapshot")[-1:]:
        at_s = datetime.fromisoformat(item["sk"]["S"]).timestamp()
        return {
            **json.loads(item["answer"]["S"]),
            "at_s": at_s,
            "every_s": int(item["every_s"]["N"]),
        }
    return {}


def await_frequent_snapshot(cluster: Cluster, since_s: float | None = None) -> dict[str, Any]:
    """Wait for one that begins after `since_s`, or else after now."""
    first_s = since_s or time.time()
    wait_for(
        "a frequent snapshot",
        lambda: frequent_snapshot(cluster).get("at_s", 0) >= first_s,
        within_s=900,
        every_s=1.0,
    )
    return frequent_snapshot(cluster)


def request_control_plane_pass(cluster: Cluster) -> None:
    """While nothing is wrong, the sweep requests this pass only every half hour."""
    sqs = cluster.client("sqs")
    sqs.send_message(
        QueueUrl=sqs.get_queue_url(QueueName=f"regrow-{cluster.name}-pass.fifo")["QueueUrl"],
        MessageBody=json.dumps({"machine": "control-plane", "reason": "a drill asks for it"}),
        MessageGroupId="control-plane",
        MessageDeduplicationId=str(uuid4()),
    )


def age_snapshot(cluster: Cluster, age: timedelta) -> None:
    """Make the newest snapshot this old, because no drill can wait for the next regular one."""
    if item := stored_snapshot(cluster):
        at = {"S": (datetime.now(UTC) - age).isoformat()}
        table = f"regrow-{cluster.name}"
        cluster.client("dynamodb").put_item(TableName=table, Item=item | {"at": at})


def await_regular_snapshot(cluster: Cluster) -> None:
    """A snapshot that has begun earlier may end after the request. Then this asks again."""
    asked_at, age = datetime.now(UTC), timedelta(hours=1)
    request_control_plane_pass(cluster)

    def is_saved() -> bool:
        if not (item := stored_snapshot(cluster)):
            return False
        began_at = datetime.fromisoformat(item["at"]["S"])
        if datetime.now(UTC) - age < began_at <= asked_at:
            age_snapshot(cluster, age)
            request_control_plane_pass(cluster)
        return began_at > asked_at and "authorities_saved" in item

    wait_for("a new snapshot with saved CAs", is_saved, every_s=1.0)


def damage_snapshot(cluster: Cluster) -> str:
    """Overwrite the newest regular snapshot, and return its key."""
    key = str(stored_snapshot(cluster)["key"]["S"])
    cluster.client("s3").put_object(Bucket=cluster.snapshot_bucket(), Key=key, Body=b"\xff" * 65536)
    return key


def resize_control_planes(cluster: Cluster, count: int) -> None:
    """Control planes are protected from scale-in, so those that must go lose their protection."""
    autoscaling, group = cluster.client("autoscaling"), cluster.control_plane_group
    if surplus := cluster.world.control_planes()[count:]:
        autoscaling.set_instance_protection(
            AutoScalingGroupName=group, InstanceIds=surplus, ProtectedFromScaleIn=False
        )
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=group, DesiredCapacity=count)
