"""The drill `all-lost` with a snapshot of a full etcd, with a damaged one, and with a new table."""

from __future__ import annotations

from collections.abc import Sequence

from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.etcd_full import fill, set_quota
from lab.drills.helpers.quorum_outage import Outage, outage, regrow, stored_restore
from lab.drills.helpers.restore_setup import await_regular_snapshot, damage_snapshot
from regrow.checks.findings import Finding
from regrow.checks.outage_findings import judge_kept, judge_reported_loss


def lose_all_while_full(drill: DrillContext) -> DrillResult:
    """The new machines have etcd's default quota."""
    cluster = drill.cluster
    set_quota(drill)
    with outage(drill) as lost:
        lost.await_writes()
        names = fill(cluster)
        await_regular_snapshot(cluster)
        lost.fail(cluster.world.control_planes(), lost.planes.kill, after_writes=False)
        if lost.await_recovery():
            promise = "no write is lost, because the full etcd had accepted none"
            lost.findings.append(judge_kept(promise, lost.written_before, lost.found))
        result = lost.result()
    if result.has_api:
        cluster.kubectl("delete", "configmap", "--ignore-not-found", *names)
    return result


def lose_all_with_a_damaged_snapshot(drill: DrillContext) -> DrillResult:
    cluster = drill.cluster
    with outage(drill) as lost:
        for _ in range(2):
            lost.await_writes()
            await_regular_snapshot(cluster)
        damaged = damage_snapshot(cluster).rpartition("/")[2]
        lost.fail(cluster.world.control_planes(), lost.planes.kill)
        lost.expect(
            "the restore fails, and the alert names the damage",
            lambda: bool(drill.alerts.heard(f"{damaged} is damaged", name="restore-failed")),
        )
        lost.number_before = stored_restore(cluster)["number"]
        _ask(lost, "a restore has failed")
        return _recovered(lost)


def lose_all_with_a_new_table(drill: DrillContext) -> DrillResult:
    cluster, dynamodb = drill.cluster, drill.cluster.client("dynamodb")
    table = f"regrow-{cluster.name}"
    joins = [item for pk in ("join", "approval") for item in cluster.query(pk)]

    def empty_the_table_and_kill(machines: Sequence[str]) -> None:
        for page in dynamodb.get_paginator("scan").paginate(TableName=table):
            for item in page["Items"]:
                dynamodb.delete_item(TableName=table, Key={"pk": item["pk"], "sk": item["sk"]})
        lost.planes.kill(machines)

    with outage(drill) as lost:
        lost.await_writes()
        await_regular_snapshot(cluster)
        lost.number_before = 0
        lost.fail(cluster.world.control_planes(), empty_the_table_and_kill)
        _ask(lost, "only the bucket knows this snapshot")
        result = _recovered(lost)
    # The last checks of each drill compare all certificates with these records.
    for item in joins:
        dynamodb.put_item(TableName=table, Item=item)
    return result


def _ask(lost: Outage, reason: str) -> None:
    drill = lost.drill
    lost.expect("Regrow says why it waits", lambda: bool(drill.alerts.heard(reason)))
    has_begun = stored_restore(drill.cluster).get("number", 0) > lost.number_before
    lost.findings += (
        Finding("it restores nothing else by itself", not has_begun, reason),
        regrow(drill, "restore", "--yes"),
    )


def _recovered(lost: Outage) -> DrillResult:
    if lost.await_recovery():
        revision = lost.restore["source"]["revision"]
        lost.findings.append(judge_reported_loss(lost.written_before, lost.found, revision))
    return lost.result()
