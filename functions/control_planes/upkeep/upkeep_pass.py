"""Ask all control planes about their certificates and databases, and start the next task."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.upkeep.rules import Start, Wait, is_full, next_task
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.upkeep import Report, Task, Upkeep
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot, restrictions_of
from functions.reconcile.execute import PassResult
from functions.reconcile.plan import LATER
from functions.reconcile.ports import Ports
from functions.settings import Settings

# The pass for the hourly snapshot comes between these two, so the upkeep needs none of its own.
_STALE_AFTER = timedelta(minutes=50)
_DUE_AFTER = timedelta(minutes=65)
_TRIED_EVERY = timedelta(minutes=10)
_MINUTE = timedelta(minutes=1)
# A machine refuses its task after this time. Regrow waits twice as long, because clocks differ.
_ACCEPTED_WITHIN = timedelta(seconds=30)
# Within this time, kubelet and load balancer notice an API server that has restarted.
_SETTLES_IN = timedelta(seconds=30)
# A pass has 30 s, and the two commands may take 12.
_BEGINS_WITHIN = timedelta(seconds=15)

Clock = Callable[[], datetime]


def run_upkeep(
    cluster: ClusterSnapshot,
    state: ControlPlaneState,
    ports: Ports,
    settings: Settings,
    clock: Clock,
) -> PassResult:
    """After a failure of the table, the sweep orders the next pass."""
    try:
        stored, now = ports.store.upkeep(), state.at
        fresh_for = _MINUTE if is_full(state.etcd) else _STALE_AFTER
        if stored and now < min(stored.due_at, stored.read_at + fresh_for):
            return _again_if_soon(stored)
        if clock() - now > _BEGINS_WITHIN:
            return PassResult((), LATER, "this pass had no time left for the upkeep")
        running = {
            id_ for id_, one in cluster.instances.items() if one.state is InstanceState.RUNNING
        }
        machines = running & (state.joined | state.member_by_instance.keys())
        silent = {one for one, member in state.member_by_instance.items() if not member.responds}
        upkeep, reports = _read(machines, stored, ports, now, silent)
        pauses = ports.store.pauses()
        restrictions = restrictions_of(cluster, settings.cluster, settings.policy, pauses, now)
        move = None if upkeep.working else next_task(state, reports, restrictions)
        if isinstance(move, Start) and now >= upkeep.quiet_until:
            upkeep = _start(move, upkeep, ports, clock)
        elif isinstance(move, Start):
            upkeep = replace(upkeep, due_at=now + LATER)
        elif isinstance(move, Wait):
            wait = _MINUTE if is_full(state.etcd) else _patience(reports.values(), now)
            upkeep = replace(upkeep, due_at=min(upkeep.due_at, now + wait), waits_for=move.reason)
        _save(upkeep, ports)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("upkeep_failed", reason=str(error))
        return PassResult(())
    return _again_if_soon(upkeep)


def read_dates(machines: Collection[InstanceId], ports: Ports, *, now: datetime) -> None:
    """Keep the warnings true while Regrow only observes the control planes."""
    stored = ports.store.upkeep()
    if stored is None or stored.due_at <= now:
        upkeep, _ = _read(machines, stored, ports, now)
        _save(upkeep, ports)


def _read(
    machines: Collection[InstanceId],
    stored: Upkeep | None,
    ports: Ports,
    now: datetime,
    silent: Collection[InstanceId] = (),
) -> tuple[Upkeep, dict[InstanceId, Report]]:
    """Return the new record, and the answers of this moment.

    A failure on a `silent` machine is no problem of the upkeep. Its member or zone has an alert.
    """
    with ports.thread_pool(len(machines) or 1) as pool:
        asks = [partial(ports.commands.upkeep, machine) for machine in sorted(machines)]
        answers = dict(zip(sorted(machines), pool.map(read_or_unknown, asks), strict=True))
    reports = {one: answer for one, answer in answers.items() if isinstance(answer, Report)}
    failures = {one: why.reason for one, why in answers.items() if isinstance(why, Unknown)}
    problem = next((reason for one, reason in failures.items() if one not in silent), "")
    before = stored or Upkeep(now, now, now)
    known = {one: report for one, report in before.reports.items() if one in machines}
    known |= {one: report for one, report in reports.items() if not report.works_on}
    dates = [one.certificate.renew_at for one in known.values() if one.certificate]
    due = [now + _DUE_AFTER, *(date for date in dates if date > now)]
    if failures or not known:
        due.append(now + _patience(known.values(), now))
    quiet_until, working = before.quiet_until, ""
    for machine, report in reports.items():
        if report.works_on:
            due.append(now + LATER)
            working = f"{machine} works on {report.works_on.value}"
        elif renewed := report.ended.get(Task.RENEW_CERTIFICATES):
            quiet_until = max(quiet_until, min(renewed.at, now) + _SETTLES_IN)
    upkeep = Upkeep(now, min(due), quiet_until, known, "", problem, before.problem_since, working)
    return upkeep, reports


def _start(start: Start, upkeep: Upkeep, ports: Ports, clock: Clock) -> Upkeep:
    """The record comes first, because a command may arrive although its call has failed."""
    now = clock()
    until = now + 2 * _ACCEPTED_WITHIN
    unconfirmed = replace(upkeep, due_at=until, quiet_until=until)
    ports.store.save_upkeep(unconfirmed)
    try:
        ports.commands.start_upkeep(start.machine, start.task, not_after=now + _ACCEPTED_WITHIN)
    except (RetryableError, ConfigurationError) as error:
        return replace(unconfirmed, problem=str(error))
    ports.log.info("upkeep", machine=start.machine, task=start.task.value, reason=start.reason)
    return replace(upkeep, due_at=upkeep.read_at + LATER)


def _save(upkeep: Upkeep, ports: Ports) -> None:
    since = (upkeep.problem_since or upkeep.read_at) if upkeep.problem or upkeep.working else None
    ports.store.save_upkeep(replace(upkeep, problem_since=since))


def _patience(reports: Collection[Report], now: datetime) -> timedelta:
    """What blocks right after a task is mostly its own effect, and ends soon."""
    if any(abs(now - one.at) < 2 * _MINUTE for report in reports for one in report.ended.values()):
        return LATER
    lifetimes = (one.certificate.lifetime / 100 for one in reports if one.certificate)
    return max(LATER, min([_TRIED_EVERY, *lifetimes]))


def _again_if_soon(upkeep: Upkeep) -> PassResult:
    is_soon = upkeep.due_at - upkeep.read_at < _MINUTE
    return PassResult((), LATER, "the upkeep goes on") if is_soon else PassResult(())
