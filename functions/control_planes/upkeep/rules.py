"""Decide which control plane renews its certificates, or frees space in etcd, next. Pure.

A task takes a member away for a while. So only one runs at a time, all voters must answer, and the
leader comes last, unless its certificates end much sooner. The machine checks etcd again itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.upkeep import DatabaseSize, Report, Task
from functions.domain.machine.facts import Unknown
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.resources import InstanceId, Role
from functions.domain.policy.policy import Policy

# These are shares of the quota. The alarm about etcd's size comes at 80 %.
NEAR_QUOTA = 0.7
ROOM_AGAIN = 0.9
# A defragmented file can be larger than the pages that were in use.
WORTH_DEFRAGMENTING = 0.8
_WHILE_FULL_EVERY = timedelta(minutes=2)
_DEFRAGMENTED_EVERY = timedelta(minutes=10)
_ATTEMPTS_A_LIFETIME = 365
_LAST_DAYS = timedelta(days=30)
# Certificates are equally urgent if their ends differ by at most this share of a lifetime.
_SAME_END = 0.01


@dataclass(frozen=True)
class Start:
    machine: InstanceId
    task: Task
    reason: str


@dataclass(frozen=True)
class Wait:
    reason: str


def is_full(etcd: Etcd | Unknown) -> bool:
    """Return whether etcd has raised NOSPACE, and no other alarm."""
    if isinstance(etcd, Unknown):
        return False
    alarms = [*etcd.stray_alarms, *(alarm for one in etcd.members for alarm in one.alarms)]
    return bool(alarms) and all(alarm.startswith("NOSPACE") for alarm in alarms)


def needs_space(database: DatabaseSize | None) -> bool:
    if database is None or not database.quota:
        return False
    return database.size >= NEAR_QUOTA * database.quota and 2 * database.in_use <= database.size


def renewal_due_at(report: Report, control_planes: int, policy: Policy) -> datetime | None:
    """Return from when Regrow renews a machine's certificates, or None if it does not.

    With fewer than three control planes, a renewal interrupts the API. So their owner gets as much
    time as possible to choose the moment, unless they have asked for renewals.
    """
    certificate = report.certificate
    if certificate is None or not policy.renews_certificates:
        return None
    if not policy.renews_cautiously:
        return certificate.renew_at
    if not report.has_ca_keys:
        return None
    if control_planes >= 3:
        return certificate.renew_at
    return max(certificate.renew_at, certificate.not_after - _LAST_DAYS)


def next_task(
    state: ControlPlaneState, reports: Mapping[InstanceId, Report], restrictions: Restrictions
) -> Start | Wait | None:
    """`reports` must be from this pass, and of idle machines. None means that nothing is due."""
    if state.unknown_reason or isinstance(state.etcd, Unknown):
        return Wait(f"the state of etcd is unknown: {state.unknown_reason}")
    members, policy = state.member_by_instance, restrictions.policy
    in_turn = sorted(reports.keys() & members.keys(), key=lambda one: (members[one].is_leader, one))
    ordered = {machine: reports[machine] for machine in in_turn}
    due: Start | Wait | None = None
    if policy.defragments and is_full(state.etcd):
        due = _make_room(ordered, state.at)
    # With fewer than three voters, nothing is written while one defragments.
    elif policy.defragments and len(state.etcd.voters) >= 3:
        due = _defragment(ordered, state.at)
    if due is None:
        due = _renew(ordered, len(state.etcd.voters), policy, state.at)
    if not isinstance(due, Start):
        return due
    blocker = _restriction(state, restrictions) or _member_blocker(state.etcd, len(ordered))
    # A full etcd lets no machine join, leave or report, and has no writes to protect.
    if due.task is Task.RENEW_CERTIFICATES or not is_full(state.etcd):
        blocker = blocker or downtime_blocker(state, state.etcd, restrictions)
    return Wait(blocker) if blocker else due


def _renew(
    reports: Mapping[InstanceId, Report], voters: int, policy: Policy, now: datetime
) -> Start | Wait | None:
    """A machine that keeps failing must not let the certificates of the others expire too.

    Nor does the leader wait for certificates that end much later than its own.
    """
    wait, due = None, {}
    for machine, report in reports.items():
        due_at = renewal_due_at(report, voters, policy)
        if (its := report.certificate) and due_at and due_at <= now:
            pause = max(its.lifetime / _ATTEMPTS_A_LIFETIME, timedelta(minutes=1))
            if _ended_since(report, Task.RENEW_CERTIFICATES, now - pause):
                wait = Wait(f"{machine} has tried it lately")
            else:
                due[machine] = its
    for machine, its in due.items():
        if all(its.not_after - one.not_after <= _SAME_END * one.lifetime for one in due.values()):
            reason = f"{its.file} expires on {its.not_after:%F}"
            return Start(machine, Task.RENEW_CERTIFICATES, reason)
    return wait


def _defragment(reports: Mapping[InstanceId, Report], now: datetime) -> Start | None:
    for machine, report in reports.items():
        has_tried = _ended_since(report, Task.DEFRAGMENT, now - _DEFRAGMENTED_EVERY)
        if needs_space(report.database) and not has_tried:
            return Start(machine, Task.DEFRAGMENT, "its file is near the quota, and mostly free")
    return None


def _make_room(reports: Mapping[InstanceId, Report], now: datetime) -> Start | Wait:
    databases = {one: report.database for one, report in reports.items() if report.database}
    if not reports or len(databases) < len(reports):
        return Wait("not every member has said how large its database is")
    first = next(iter(reports))
    large = [one for one, its in databases.items() if 0 < ROOM_AGAIN * its.quota < its.size]
    is_compacted = any(
        _ended_since(report, Task.COMPACT, now - _WHILE_FULL_EVERY) for report in reports.values()
    )
    if not is_compacted:
        return Start(first, Task.COMPACT, "etcd has raised NOSPACE")
    if not large:
        if _ended_since(reports[first], Task.DISARM, now - _WHILE_FULL_EVERY):
            return Wait("NOSPACE is back, although Regrow has just cleared it")
        return Start(first, Task.DISARM, "every member has room again")
    # All members have the same data, but only the one that was asked has counted its free pages.
    in_use = min(database.in_use for database in databases.values())
    if any(in_use > WORTH_DEFRAGMENTING * databases[one].quota for one in large):
        return Wait(f"etcd's data needs {in_use >> 20} MiB, so you must delete objects")
    if _ended_since(reports[large[0]], Task.DEFRAGMENT, now - _WHILE_FULL_EVERY):
        return Wait(f"{large[0]} has no room, although it has defragmented lately")
    return Start(large[0], Task.DEFRAGMENT, "etcd has raised NOSPACE, and its data would fit")


def _ended_since(report: Report, task: Task, since: datetime) -> bool:
    return task in report.ended and report.ended[task].at > since


def _restriction(state: ControlPlaneState, restrictions: Restrictions) -> str | None:
    """A pause of any control plane counts, because somebody may be about to stop its member."""
    if not restrictions.policy.heals_control_planes(restrictions.groups):
        return "Regrow does not heal the control planes"
    groups = (one.name for one in restrictions.groups if one.role is Role.CONTROL_PLANE)
    pause = restrictions.paused(*groups, *state.member_by_instance)
    return pause.reason if pause else None


def _member_blocker(etcd: Etcd, reported: int) -> str | None:
    members = tuple(replace(member, alarms=()) for member in etcd.members)
    without_alarms = replace(etcd, members=members, stray_alarms=())
    if blocker := quorum.health_blocker(without_alarms):
        return blocker
    if reported < len(members):
        return f"only {reported} of {len(members)} control planes have said that they are idle"
    return None


def downtime_blocker(
    state: ControlPlaneState, etcd: Etcd, restrictions: Restrictions
) -> str | None:
    groups = [one for one in restrictions.groups if one.role is Role.CONTROL_PLANE]
    for member in (member for group in groups for member in group.members):
        if member.pending or member.terminating or member.id in state.joining:
            return f"{member.id} joins or leaves"
    wanted = sum(group.desired_machines for group in groups) + len(state.outside_groups)
    if len(etcd.voters) < wanted:
        return f"etcd has {len(etcd.voters)} voters, and should have {wanted}"
    if isinstance(state.healthy_targets, Unknown):
        return f"the API's targets are unknown: {state.healthy_targets.reason}"
    for link in state.known_links:
        if unready := state.unready_components(link.node_name or ""):
            return f"{link.instance} has {unready}"
    if unhealthy := state.unhealthy_targets(state.joined):
        return f"{unhealthy[0]} is not healthy for the API's load balancer"
    return quorum.health_blocker(etcd)
