"""Decide when a restore is rehearsed, on which control plane, and what it gives way to. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime, timedelta

from functions.control_planes.restore.obstacles import Readiness, of_backups
from functions.control_planes.restore.restore_decision import snapshot_blocker
from functions.control_planes.upkeep.rules import downtime_blocker
from functions.domain.disruption.outdated import Launches
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.rehearsal import Rehearsal, RehearsalReport, Rehearsals, Result
from functions.domain.etcd.snapshots import (
    PassedOver,
    blames_disk,
    blames_snapshot,
    with_passed_over,
)
from functions.domain.etcd.upkeep import Upkeep
from functions.domain.machine.facts import Unknown
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.resources import Instance, InstanceId, Role
from functions.settings import Settings

EVERY = timedelta(hours=24)
_AFTER_A_FAILURE = timedelta(hours=1)
_APART = timedelta(minutes=10)
# The machine gives up after 25 minutes.
ENDS_WITHIN = timedelta(minutes=30)
_ANSWERS_WITHIN = timedelta(minutes=2)


def subject_of(ready: Readiness, settings: Settings) -> str:
    """Return a text that changes with everything that can break a restore."""
    snapshot = ready.snapshot
    parts = [
        settings.version,
        settings.authorities_key,
        str(settings.policy.frequent_snapshot_every),
    ]
    parts += [one.fingerprint for one in ready.launches.values() if isinstance(one, Launches)]
    if snapshot:
        parts += [str(snapshot.versions), str(snapshot.authorities_saved)]
        parts += [one[:8] for one in snapshot.authorities]
    return " ".join(parts)


def why_due(ready: Readiness, settings: Settings, now: datetime) -> str | None:
    verdict = ready.rehearsals.verdict
    if not (settings.policy.rehearses_daily(ready.groups) and ready.is_initialised):
        return None
    if verdict is None:
        return "no restore was rehearsed yet"
    if verdict.report.result is Result.FAILED:
        return "the last rehearsal has failed" if now - verdict.at >= _AFTER_A_FAILURE else None
    if now - verdict.began_at >= EVERY:
        return f"the last rehearsal was at {verdict.began_at:%F %T} UTC"
    is_read = not any(isinstance(one, Unknown) for one in ready.launches.values())
    if is_read and verdict.subject != subject_of(ready, settings):
        return "a version, an image or a CA has changed since the last rehearsal"
    return None


def is_too_soon(stored: Rehearsals, now: datetime) -> bool:
    return stored.last is not None and now - stored.last.at < _APART


def gives_way_to(
    state: ControlPlaneState, restrictions: Restrictions, upkeep: Upkeep | None
) -> str | None:
    """Return what needs the control planes now. `regrow upgrade` pauses the cluster."""
    groups = (one.name for one in restrictions.groups if one.role is Role.CONTROL_PLANE)
    if pause := restrictions.paused(*groups, *state.member_by_instance):
        return pause.reason
    if state.unknown_reason or isinstance(state.etcd, Unknown):
        return f"the state of etcd is unknown: {state.unknown_reason}"
    if upkeep and (upkeep.working or state.at < upkeep.quiet_until):
        return upkeep.working or "the upkeep is at work"
    return downtime_blocker(state, state.etcd, restrictions)


def next_rehearsal(
    ready: Readiness,
    state: ControlPlaneState,
    instances: Mapping[InstanceId, Instance],
    settings: Settings,
) -> Rehearsal | str:
    """Return the rehearsal to begin, or why none can.

    The leader comes last, because each write waits for it. The youngest machine is most like a
    replacement.
    """
    if obstacle := next(of_backups(ready, settings), None):
        return obstacle.reason
    opens_authorities = bool(settings.authorities_key) and not settings.policy.is_protected
    blocker = snapshot_blocker(ready.snapshot)
    if ready.snapshot is None or (opens_authorities and blocker):
        return str(blocker)
    last, members = ready.rehearsals.last, state.member_by_instance
    unfit = last.machine if last and last.report.result is Result.POSTPONED else None
    machine = max(
        (one for one in members if one in instances),
        key=lambda one: (one != unfit, not members[one].is_leader, instances[one].launched_at, one),
        default=None,
    )
    if machine is None:
        return "no member of etcd has a known machine"
    subject = subject_of(ready, settings)
    return Rehearsal(machine, ready.snapshot, opens_authorities, subject, state.at, state.at)


def with_answer(running: Rehearsal, answer: RehearsalReport | Unknown, now: datetime) -> Rehearsal:
    """A machine that does not answer, or whose disk fails, says nothing about the backup."""
    if isinstance(answer, Unknown):
        is_silent = now - running.at >= _ANSWERS_WITHIN
        return postponed(running, answer.reason, now) if is_silent else running
    if answer.result is Result.FAILED and blames_disk(answer.error):
        return postponed(running, answer.error, now)
    if answer.result is Result.RUNNING and now - running.began_at >= ENDS_WITHIN:
        return postponed(running, "it has not ended in time", now)
    return replace(running, at=now, report=answer)


def postponed(running: Rehearsal, reason: str, now: datetime) -> Rehearsal:
    return replace(running, at=now, report=RehearsalReport(Result.POSTPONED, reason))


def closed(stored: Rehearsals, ended: Rehearsal) -> Rehearsals:
    result, error = ended.report.result, ended.report.error
    stored = replace(stored, open=None, last=ended)
    if result is Result.POSTPONED:
        return stored
    if result is Result.PASSED:
        return replace(stored, verdict=ended, failures=0, proven_at=ended.snapshot.at)
    if blames_snapshot(error):
        failed = PassedOver.failed(ended.snapshot, error)
        stored = replace(stored, passed_over=with_passed_over(stored.passed_over, failed))
    return replace(stored, verdict=ended, failures=stored.failures + 1)
