"""Record the items of open restores, renewals and snapshots, and what the functions read in them.

The story reaches none of these. So they are stored directly, with a value in every field.
"""

from __future__ import annotations

import json
from contextlib import redirect_stdout
from dataclasses import asdict
from datetime import UTC, datetime
from io import StringIO
from typing import Any

from functions.clients.table.state_store import StateStore
from functions.domain.etcd import members as etcd
from functions.domain.etcd import restore
from functions.domain.objects.resources import InstanceId
from functions.domain.policy import renewal
from tests.released.account import CLUSTER, Account, account
from tests.released.data import read_texts
from tests.released.kubernetes_api import Json
from tests.released.placeholders import stable

FIRST, SECOND, THIRD = (InstanceId(f"i-{number:017x}") for number in (1, 2, 3))


def open_work() -> Json:
    with account() as aws:
        save_restore(store_of(aws))
        save_renewals(store_of(aws))
        items = aws.items()
    return {"items": items, "gives": reopened(items)}


def reopened(items: list[Json]) -> Json:
    """Return what the functions report about these items, and what they store of them again."""
    with account() as aws, redirect_stdout(StringIO()):
        for item in items:
            aws.put_item(item)
        store = store_of(aws)
        progress = stable(aws.invoke("drill", {"do": "restore-progress"}), {})
        snapshot, last, request = store.stored_snapshot(), store.restore(), store.restore_request()
        renewals, requests, evicted = store.renewals(), store.renewal_requests(), store.evicted()
    assert snapshot
    assert last
    assert request
    with account() as aws:
        store = store_of(aws)
        store.save_restore(last)
        store.save_restore_request(request)
        for one in renewals:
            store.save_renewal(one)
        store.save_renewal_request(*requests)
        store.save_evicted(*evicted)
        again = {f"{item['pk']['S']} {item['sk']['S']}": read_texts(item) for item in aws.items()}
    of_snapshot = json.loads(json.dumps(asdict(snapshot), default=str))
    return {"restore-progress": progress, "snapshot": of_snapshot, "stored again": again}


def store_of(aws: Account) -> Any:
    return StateStore(aws.clients["dynamodb"], table=f"regrow-{CLUSTER}")


def at(minute: int) -> datetime:
    return datetime(2026, 1, 2, 3, minute, tzinfo=UTC)


def save_restore(store: Any) -> None:
    versions = etcd.Versions("1.34.3", "3.6.8")
    taken = etcd.Snapshot("etcd/1.db", 4096, "abc", 7, versions, ("ca",), authorities_saved=True)
    store.save_snapshot(taken, at=at(0))
    snapshot = store.stored_snapshot()
    remedy = restore.Remedy(
        restore.RemedyKind.SURVIVOR,
        reason="a reason",
        loss="a loss",
        machines=(FIRST, SECOND),
        broken_hosts=(THIRD,),
        survivors=(FIRST,),
        snapshot=snapshot,
        keeps_instances=True,
    )
    store.save_restore_request(restore.RestoreRequest.of(remedy, at(2)))
    stages = (*restore.Stage, restore.Stage.RESTORING)
    store.save_restore(
        restore.Restore(
            number=2,
            remedy=remedy,
            lost_since=at(1),
            requested_at=at(2),
            begins_at=at(3),
            steps=tuple(restore.RestoreStep(stage, at(4), "a step") for stage in stages),
            source=restore.Source(FIRST, 7, at(0), snapshot, is_new_machine=True),
            waits_for="an answer",
            notes=("A note.",),
            is_reported=True,
            damaged=(SECOND,),
            retired=(THIRD,),
            automatic_after=at(5),
        )
    )


def save_renewals(store: Any) -> None:
    attempt = renewal.Attempt(
        started_at=at(2),
        outdated_count=2,
        control_plane=FIRST,
        previous_refresh="earlier",
        refresh="own",
        skips_matching=True,
        protected=(SECOND,),
        launching=(THIRD,),
        released=(THIRD,),
        held_since=at(3),
        drained_at=at(4),
        draining_count=1,
    )
    for stage in renewal.Stage:
        store.save_renewal(renewal.Renewal(stage.value, stage, "a reason", at(0), at(1)))
    store.save_renewal(
        renewal.Renewal(
            "web",
            renewal.Stage.RUNNING,
            "a reason",
            since=at(0),
            changed_at=at(1),
            by_command=True,
            target="image",
            total=3,
            remaining=2,
            attempt=attempt,
            answered=at(5),
            replaced_at=at(6),
            details="some details",
            is_unreported=True,
        )
    )
    store.save_renewal_request(renewal.RenewalRequest("web", at(7), stop=True))
    store.save_evicted(renewal.Evicted("web", FIRST, at(3), (("default/web", 2),)))
