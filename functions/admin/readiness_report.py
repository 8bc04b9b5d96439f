"""Say whether the cluster could be restored, and what the rehearsals have shown, as plain data."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from functions.admin.answers.etcd import ReadinessReport, RehearsalReport, RehearsalsReport
from functions.admin.restore_report import snapshot_report
from functions.admin.shown import to_json_data
from functions.control_planes.restore.observe_readiness import has_restores, read_readiness
from functions.control_planes.restore.obstacles import (
    Readiness,
    obstacles,
    untried_launches,
    why_unrestorable,
)
from functions.domain.disruption.zones import majority_warnings
from functions.domain.etcd.frequent_snapshots import is_current
from functions.domain.etcd.rehearsal import Rehearsal, Rehearsals
from functions.domain.etcd.restore import RemedyKind
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Group
from functions.reconcile.ports import Ports
from functions.settings import Settings


def readiness_in_overview(
    groups: Iterable[Group], ports: Ports, settings: Settings, *, now: datetime
) -> ReadinessReport | None:
    """Return None if Regrow restores nothing here, or if the table does not answer."""
    if not has_restores(groups, settings):
        return None
    ready = read_or_unknown(lambda: read_readiness(groups, ports, settings, now=now))
    return None if isinstance(ready, Unknown) else readiness_report(ready, settings, now)


def readiness_report(ready: Readiness, settings: Settings, now: datetime) -> ReadinessReport:
    found, evidence = obstacles(ready, settings), ready.evidence
    useless = why_unrestorable(ready, settings)
    members = [one for one in evidence.machines if not one.is_replacement] if evidence else []
    zones = [one.instance.zone if one.instance else "" for one in members]
    return {
        "setting": settings.policy.restore.value,
        "saves_authorities": bool(settings.authorities_key),
        "against_survivor": [one.reason for one in found if RemedyKind.SURVIVOR in one.against],
        "against_snapshot": [one.reason for one in found if RemedyKind.SNAPSHOT in one.against],
        "obstacles": [
            {"reason": one.reason, "remedy": one.remedy or None, "alerts": bool(one.alert)}
            for one in found
        ],
        "unrestorable": {"reason": useless.reason, "remedy": useless.remedy or None}
        if useless
        else None,
        "unread": [*ready.unread, *untried_launches(ready)],
        "warnings": majority_warnings(zones, evidence.desired) if evidence else [],
        "protected": settings.policy.is_protected,
        "loses_at_most_s": _loses_at_most_s(ready, settings, now),
        "rehearses": settings.policy.rehearses_daily(ready.groups),
        "rehearsals": rehearsals_report(ready.rehearsals),
    }


def rehearsals_report(stored: Rehearsals) -> RehearsalsReport:
    return {
        "open": _rehearsal(stored.open),
        "last": _rehearsal(stored.last),
        "verdict": _rehearsal(stored.verdict),
        "checked_at": to_json_data(stored.checked_at),
        "waits_for": stored.waits_for or None,
    }


def _rehearsal(rehearsal: Rehearsal | None) -> RehearsalReport | None:
    if rehearsal is None:
        return None
    return {
        "machine": rehearsal.machine,
        "snapshot": snapshot_report(rehearsal.snapshot),
        "opens_authorities": rehearsal.opens_authorities,
        "began_at": rehearsal.began_at.isoformat(),
        "at": rehearsal.at.isoformat(),
        "result": rehearsal.report.result.value,
        "error": rehearsal.report.error or None,
        "counts": dict(rehearsal.report.counts),
    }


def _loses_at_most_s(ready: Readiness, settings: Settings, now: datetime) -> int | None:
    """Return the time between snapshots, or the age of the last one if that is longer."""
    snapshot, wanted = ready.snapshot, settings.policy.frequent_snapshot_every
    if snapshot is None:
        return None
    is_frequent = snapshot.every_s and is_current(snapshot, now, wanted)
    every_s = snapshot.every_s if is_frequent else settings.snapshot_every.total_seconds()
    return round(max(every_s, (now - snapshot.at).total_seconds()))
