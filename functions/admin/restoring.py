"""Show what a restore of etcd would do, store the operator's request, and report the progress.

The pass over the control planes carries the request out. Nothing here calls Kubernetes.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from functions.admin.answers.actions import ActionAnswer
from functions.admin.answers.etcd import (
    Intervals,
    RestoreAnswer,
    RestorePreview,
    RestoreProgress,
    SnapshotList,
)
from functions.admin.ports import AdminPorts
from functions.admin.readiness_report import readiness_report, rehearsals_report
from functions.admin.restore_report import (
    evidence_report,
    refusal_report,
    remedy_report,
    restore_report,
    snapshot_report,
)
from functions.admin.shown import to_json_data
from functions.control_planes.restore.observe_readiness import has_restores, read_readiness
from functions.control_planes.restore.observe_restore import read_evidence
from functions.control_planes.restore.restore_decision import choose_remedy
from functions.control_planes.stored_snapshots import snapshots_until
from functions.domain.etcd.frequent_snapshots import is_current
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.restore import (
    NoRemedy,
    Obstacle,
    RemedyKind,
    Restore,
    RestoreRequest,
    Stage,
)
from functions.domain.machine.facts import Unknown
from functions.domain.objects.printable import quoted
from functions.domain.objects.requests import ALL_CONTROL_PLANES, QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.domain.objects.timestamps import parse_timestamp
from functions.errors import ConfigurationError, PermanentError, RefusedError
from functions.settings import Settings

_LISTED = 20
_NOT_CREATED = NoRemedy(
    Obstacle.NOT_CREATED,
    "this cluster is from `regrow install`, and `regrow protect` has not run here. That command "
    "needs a working cluster, so restore etcd by hand: regrow runbook etcd",
)


def preview_restore(
    admin: AdminPorts, settings: Settings, *, at: object = None, now: datetime
) -> RestorePreview:
    """Return the evidence, and the remedy or why there is none."""
    last = admin.table.restore()
    answer: RestorePreview = {
        "cluster": settings.cluster,
        "at": now.isoformat(),
        "evidence": None,
        "readiness": None,
        "remedy": None,
        "accept": None,
        "refused": None,
        "protected": settings.policy.is_protected,
        "restore": restore_report(last) if last else None,
    }
    if _is_unprotected(settings):
        return {**answer, "refused": refusal_report(_NOT_CREATED)}
    if _is_under_way(last):
        return answer
    if chosen := _chosen(at, admin, now):
        answer["chosen"] = {**snapshot_report(chosen), "bucket": settings.snapshot_bucket}
    evidence = read_evidence(admin.ports, settings, now=now)
    remedy = choose_remedy(evidence, settings.policy, chosen)
    if not isinstance(evidence, Unknown):
        snapshot = chosen or (None if isinstance(remedy, NoRemedy) else remedy.snapshot)
        ready = read_readiness(evidence.groups, admin.ports, settings, now=now, snapshot=snapshot)
        answer["evidence"] = evidence_report(evidence)
        answer["readiness"] = readiness_report(replace(ready, evidence=evidence), settings, now)
        answer["intervals"] = _intervals(admin, settings, now)
    if isinstance(remedy, NoRemedy):
        return {**answer, "refused": refusal_report(remedy)}
    consent = _consent_of(RestoreRequest.of(remedy, now))
    return {**answer, "remedy": remedy_report(remedy), "accept": consent}


def request_restore(
    accept: object, admin: AdminPorts, settings: Settings, *, at: object = None, now: datetime
) -> ActionAnswer:
    """Store the request, and order a pass. `accept` is the field of the preview.

    Raises RefusedError if the remedy has become worse since the preview. The pass checks that
    again. `after` in the answer is the number of the last restore that does not answer the request.
    """
    request = replace(_request_of(accept, now), chosen=_chosen(at, admin, now))
    if _is_unprotected(settings):
        raise RefusedError(_NOT_CREATED.reason)
    last = admin.table.restore()
    if _is_under_way(last):
        raise RefusedError("A restore has begun meanwhile. To follow it: regrow restore")
    remedy = choose_remedy(
        read_evidence(admin.ports, settings, now=now), settings.policy, request.chosen
    )
    again = "Nothing was requested. To see the evidence again: regrow restore"
    if isinstance(remedy, NoRemedy):
        raise RefusedError(f"The remedy no longer applies: {remedy.reason}. {again}")
    if not request.covers(remedy):
        raise RefusedError(
            f"The remedy has changed: {remedy.reason}. What it would lose: {remedy.loss}. {again}"
        )
    admin.table.save_restore_request(request)
    order = ReconcileRequest(ALL_CONTROL_PLANES, "the operator asked for a restore")
    admin.ports.queues.enqueue_now(QueuedRequest(order, f"restore-{now.isoformat()}"))
    after = last.number - last.is_open if last else 0
    return {"did": "restore", "at": now.isoformat(), "after": after}


def stop_restore(admin: AdminPorts, *, dry_run: bool, now: datetime) -> RestoreAnswer:
    """`restore` in the answer is the restore that will end, or None if none is open."""
    last = admin.table.restore()
    answer: RestoreAnswer = {"did": "nothing", "at": now.isoformat(), "restore": None}
    if last is None or not last.is_open:
        return answer
    if not dry_run:
        admin.table.save_restore_to_stop(last.number)
        order = ReconcileRequest(ALL_CONTROL_PLANES, "the operator stops the restore")
        admin.ports.queues.enqueue_now(QueuedRequest(order, f"stop-restore-{now.isoformat()}"))
        answer["did"] = "stop-restore"
    return {**answer, "restore": restore_report(last)}


def request_rehearsal(
    admin: AdminPorts, settings: Settings, *, dry_run: bool, now: datetime
) -> ActionAnswer:
    """The request is answered when `rehearsals.checked_at` of the progress is not before `at`."""
    groups = admin.ports.autoscaling.groups(settings.cluster)
    if not has_restores(groups, settings):
        raise RefusedError("Regrow saves no etcd here. After `regrow install`, run: regrow protect")
    if not settings.policy.is_protected and not settings.policy.heals_control_planes(groups):
        raise RefusedError("Regrow only observes the control planes, so it rehearses nothing")
    if dry_run:
        return {"would": "rehearse", "at": now.isoformat()}
    admin.table.save_rehearsal_request(now)
    order = ReconcileRequest(ALL_CONTROL_PLANES, "the operator asked for a rehearsal")
    admin.ports.queues.enqueue_now(QueuedRequest(order, f"rehearse-{now.isoformat()}"))
    return {"did": "rehearse", "at": now.isoformat()}


def restore_progress(admin: AdminPorts, *, now: datetime) -> RestoreProgress:
    last = admin.table.restore()
    return {
        "at": now.isoformat(),
        "restore": restore_report(last) if last else None,
        "rehearsals": rehearsals_report(admin.table.rehearsals()),
    }


def list_snapshots(admin: AdminPorts, *, at: object, now: datetime) -> SnapshotList:
    until = now if at is None else _past_time(at, now)
    found = _snapshots(admin, until, _LISTED, now)
    return {"at": now.isoformat(), "snapshots": [snapshot_report(one) for one in found]}


def _snapshots(
    admin: AdminPorts, until: datetime, count: int, now: datetime
) -> list[StoredSnapshot]:
    """The table may be younger than the bucket. Without `regrow protect`, neither has any."""
    if listed := snapshots_until(admin.ports.store, until, count=count, now=now):
        return listed
    try:
        return admin.ports.backups.snapshots_until(until, count=count)
    except ConfigurationError as error:
        admin.ports.log.info("bucket_unread", reason=str(error))
        return []


def _chosen(at: object, admin: AdminPorts, now: datetime) -> StoredSnapshot | None:
    if at is None:
        return None
    until = _past_time(at, now)
    if found := _snapshots(admin, until, 1, now):
        return found[0]
    raise RefusedError(
        f"Regrow knows no snapshot from {until:%F %T} UTC or earlier. "
        "To list them: regrow snapshots"
    )


def _past_time(at: object, now: datetime) -> datetime:
    """A time in the future is most likely a local time, and would choose the newest snapshot."""
    time = parse_timestamp(at)
    if time is None or time > now:
        raise PermanentError(f"'at' is {quoted(at)}; it must be a time up to {now:%FT%TZ}")
    return time.astimezone(UTC)


def _intervals(admin: AdminPorts, settings: Settings, now: datetime) -> Intervals:
    wanted = settings.policy.frequent_snapshot_every
    newest = admin.ports.store.frequent_snapshots(until=now, count=1)
    return {
        "regular_s": settings.snapshot_every.total_seconds(),
        "wanted_s": wanted.total_seconds() if wanted else None,
        "frequent_s": next((one.every_s for one in newest if is_current(one, now, wanted)), None),
    }


def _is_unprotected(settings: Settings) -> bool:
    return bool(settings.api_server) and not settings.policy.is_protected


def _is_under_way(last: Restore | None) -> bool:
    """An automatic restore that still waits does not count, so that the operator can begin it."""
    if last is None or not last.is_open:
        return False
    return last.stage is not Stage.WAITING or last.requested_at is not None


def _consent_of(request: RestoreRequest) -> dict[str, Any]:
    return {
        "kind": request.kind.value,
        "survivors": list(request.survivors),
        "broken_hosts": list(request.broken_hosts),
        "snapshot_at": request.snapshot_at.isoformat() if request.snapshot_at else None,
        "data_not_older_than": to_json_data(request.data_not_older_than),
    }


def _request_of(accept: object, now: datetime) -> RestoreRequest:
    match accept:
        case {
            "kind": str(kind),
            "survivors": list(survivors),
            "broken_hosts": list(broken_hosts),
            "snapshot_at": str() | None as snapshot_at,
            **newer,
        }:
            try:
                return RestoreRequest(
                    now,
                    RemedyKind(kind),
                    tuple(InstanceId(str(machine)) for machine in survivors),
                    tuple(InstanceId(str(machine)) for machine in broken_hosts),
                    _time_or_none(snapshot_at),
                    _time_or_none(newer.get("data_not_older_than")),
                )
            except ValueError as error:
                raise _not_accepted(accept) from error
    raise _not_accepted(accept)


def _time_or_none(value: object) -> datetime | None:
    return datetime.fromisoformat(str(value)).astimezone(UTC) if value else None


def _not_accepted(accept: object) -> PermanentError:
    return PermanentError(
        f"'accept' is {quoted(accept)}; it must be the field 'accept' of the answer to "
        "{'do': 'restore', 'dry_run': true}"
    )
