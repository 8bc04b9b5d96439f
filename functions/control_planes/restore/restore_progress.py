"""Decide the next move of a restore that holds machines. Pure.

At most one etcd cluster accepts writes, because of these rules:

- A stage is stored before its commands are sent, and only on top of the version that was read. So
  two passes cannot choose two machines, nor both start the API and go back.
- `restore` and `start` are sent only after every other machine has just answered that it is frozen,
  or is terminated. Only a replacement without a join token may stay silent.
- The others are thawed only after the chosen machine is thawed or terminated.
- A machine refuses a command that arrives after its thaw.

What the chosen machine shows overrules the stored stage. Each stage has a deadline. If Regrow can
then go neither on nor back, it closes the restore and leaves the machines as they are.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.control_planes.restore.restore_decision import (
    AUTOMATIC_EVERY,
    by_hand,
    can_open,
    keep_or_undo,
    silence,
)
from functions.domain.etcd.restore import (
    Action,
    ControlPlane,
    Database,
    MachineState,
    Phase,
    Remedy,
    RemedyKind,
    Restore,
    Source,
    Stage,
)
from functions.domain.etcd.snapshots import (
    TOO_LARGE,
    PassedOver,
    blames_disk,
    blames_snapshot,
    with_passed_over,
)
from functions.domain.machine.facts import Pause, Unknown
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import names
from functions.domain.objects.resources import InstanceId

_MAX_FAILURES = 2
_FROZEN_WITHIN = timedelta(minutes=5)
_RESTORED_WITHIN = timedelta(minutes=15)
_THAWED_WITHIN = timedelta(minutes=5)
_ENDS_WITHIN = timedelta(minutes=30)
_STOPS_WITHIN = timedelta(minutes=5)


@dataclass(frozen=True)
class Send:
    """Send the action to these machines, and wait for `reason`."""

    action: Action
    machines: tuple[InstanceId, ...]
    reason: str


@dataclass(frozen=True)
class Wait:
    reason: str


@dataclass(frozen=True)
class CleanUp:
    """The new cluster serves, so these frozen machines are no longer needed."""

    source: Source
    spares: tuple[ControlPlane, ...]
    keeps_spares: bool = False
    ends_with_hook: bool = False


# A Restore is the record to store next.
Move = Restore | Send | Wait | CleanUp


def next_move(
    restore: Restore, machines: Sequence[ControlPlane], pause: Pause | None, now: datetime
) -> Move:
    """`machines` are all control planes that are not terminated, each with a fresh answer."""
    pause = None if restore.requested_at else pause
    source = restore.source
    chosen = next((one for one in machines if source and one.id == source.machine), None)
    others = [machine for machine in machines if machine is not chosen]
    progress = chosen.progress_in(restore.number) if chosen else None
    phase = progress.phase if progress else None
    has_started = phase in (Phase.STARTING, Phase.STARTED)
    if has_started and restore.stage in (Stage.RESTORING, Stage.THAWING):
        return restore.entering(Stage.STARTING_API, "keep the new etcd: its API was started", now)
    if restore.stage is Stage.THAWING:
        return _thaw(restore, chosen, others, now)
    if (restore.stopped or pause) and restore.stage in (Stage.FREEZING, Stage.RESTORING):
        return _going_back(restore, restore.stopped or str(pause), now)
    if source is None:
        return _freeze(restore, machines, now)
    if chosen is None:
        return _going_back(restore, f"{source.machine} is terminated", now)
    if phase in (Phase.THAWING, Phase.THAWED):
        return _going_back(restore, f"{chosen.id} was thawed by hand", now)
    if restore.stage is Stage.RESTORING:
        return _restore(restore, source, chosen, others, now)
    if restore.stage is Stage.STARTING_API:
        return _start(restore, chosen, others, now)
    spares = tuple(machine for machine in others if machine.id in restore.remedy.machines)
    if pause and spares and not restore.stopped and not _is_overdue(restore, now):
        return Wait(str(pause))
    keeps_spares = bool(restore.remedy.keeps_instances or restore.stopped or pause)
    return CleanUp(source, spares, keeps_spares, chosen.ends_with_hook)


def wait_or_leave(
    restore: Restore, chosen: InstanceId, reason: str, now: datetime
) -> Restore | Wait:
    return _left(restore, chosen, reason, now) if _is_overdue(restore, now) else Wait(reason)


def _is_overdue(restore: Restore, now: datetime) -> bool:
    return now - restore.stage_since >= (_STOPS_WITHIN if restore.stopped else _ENDS_WITHIN)


def _left(restore: Restore, chosen: InstanceId, reason: str, now: datetime) -> Restore:
    """Close the restore without a thaw, because the new etcd may serve."""
    how = keep_or_undo(restore.number, is_protected=restore.remedy.keeps_instances)
    warning = (
        f"{chosen} may run the restored etcd, so Regrow leaves it as it is. Repair that machine. "
        f"To keep the restored data and start the API, {how}"
    )
    if spares := [machine for machine in restore.remedy.machines if machine != chosen]:
        warning += f"\netcd stays stopped on {names(spares)}. Terminate them once the API serves."
    restore = replace(restore, warning=warning, automatic_after=now + AUTOMATIC_EVERY)
    return restore.entering(Stage.FAILED, reason, now)


def after_failure(restore: Restore, error: str, now: datetime) -> Restore:
    """Go back, and do not offer the snapshot again if it is to blame."""
    source = restore.source
    if source and source.snapshot and blames_snapshot(error):
        restore = _passing_over(restore, PassedOver.failed(source.snapshot, error))
    elif source and source.snapshot and blames_disk(error):
        step = "Terminate that machine" if source.is_new_machine else "Repair that disk"
        note = (
            f"The disk of {source.machine} has failed, so Regrow still offers the snapshot. "
            f"{step} before you restore again."
        )
        restore = replace(restore, notes=(*restore.notes, note))
    return _going_back(restore, f"etcd could not be restored: {error}", now)


def _passing_over(restore: Restore, snapshots: PassedOver) -> Restore:
    return replace(restore, passed_over=with_passed_over(restore.passed_over, snapshots))


def _going_back(restore: Restore, reason: str, now: datetime) -> Restore:
    restore = replace(restore, automatic_after=now + AUTOMATIC_EVERY)
    return restore.entering(Stage.THAWING, reason, now)


def _freeze(restore: Restore, machines: Sequence[ControlPlane], now: datetime) -> Move:
    remedy = restore.remedy
    needed = {*remedy.machines, *(one.id for one in machines if not one.is_replacement)}
    if needed != set(remedy.machines):
        return replace(restore, remedy=replace(remedy, machines=tuple(sorted(needed))))
    held = [machine for machine in machines if machine.id in needed]
    unfrozen = [machine for machine in held if not _is_frozen(machine, restore.number)]
    if not unfrozen:
        return _choose_source(restore, held, now)
    reason = "; ".join(_status(machine, restore.number) for machine in unfrozen)
    if any(_has_failed(machine, restore.number) for machine in unfrozen):
        return _going_back(restore, f"etcd could not be stopped: {reason}", now)
    if now - restore.stage_since >= _FROZEN_WITHIN:
        late = f"etcd was not stopped within {duration_text(_FROZEN_WITHIN)}: {reason}"
        return _going_back(restore, late, now)
    return _send(Action.FREEZE, unfrozen, reason)


def _choose_source(restore: Restore, frozen: Sequence[ControlPlane], now: datetime) -> Restore:
    """Choose the intact database with the highest revision, or a snapshot with a higher one.

    Each freeze examines the databases again, because the operator may have repaired one.
    """
    databases: list[tuple[ControlPlane, Database]] = []
    unwanted = restore.damaged if restore.remedy.is_chosen else restore.corrupt
    damaged = dict.fromkeys(unwanted, "it has failed in an earlier restore")
    for machine in frozen:
        progress = machine.progress_in(restore.number)
        if machine.is_survivor and progress and progress.database:
            if not progress.database.intact:
                damaged[machine.id] = progress.database.problem
            if machine.id not in damaged:
                databases.append((machine, progress.database))
    restore = replace(restore, damaged=tuple(sorted(damaged)))
    source = None
    if databases:
        best, database = max(databases, key=lambda one: (one[1].revision, not one[0].is_leaving))
        last_write = best.data.last_write if best.data else None
        source = Source(best.id, database.revision, last_write or database.written_at)
    source = _snapshot_instead(source, restore.remedy, frozen) or source
    if source is None:
        problems = [f"the database of {one} is damaged ({why})" for one, why in damaged.items()]
        return _going_back(restore, "; ".join(problems) or "no machine is left to restore on", now)
    if excess := _excess_loss(source, restore.remedy, [machine for machine, _ in databases]):
        return _going_back(restore, excess, now)
    data = f"the snapshot {source.snapshot.key}" if source.snapshot else "its own database"
    text = f"restore etcd on {source.machine} from {data}, revision {source.revision}"
    return replace(restore, source=source).entering(Stage.RESTORING, text, now)


def _snapshot_instead(
    own: Source | None, remedy: Remedy, frozen: Sequence[ControlPlane]
) -> Source | None:
    """With the same revision, the snapshot wins only if that moves etcd to a machine that stays."""
    snapshot = remedy.snapshot
    hosts = [machine for machine in frozen if snapshot and can_open(machine, snapshot)]
    if snapshot is None or not hosts:
        return None
    host = min(hosts, key=lambda one: (not one.is_survivor, one.is_leaving))
    wins = remedy.kind is RemedyKind.SNAPSHOT
    if own:
        stays = not any(one.ends_with_hook for one in frozen if one.id == own.machine)
        wins = (snapshot.revision, not host.ends_with_hook) > (own.revision, stays)
    source = Source(host.id, snapshot.revision, snapshot.at, snapshot, not host.is_survivor)
    return source if wins else None


def _excess_loss(source: Source, remedy: Remedy, intact: Sequence[ControlPlane]) -> str | None:
    """Return why the source may lose more than was shown. It has all writes of the `intact`."""
    floor, bound = remedy.floor or source.snapshot, remedy.data_not_older_than
    if floor and source.revision < floor.revision:
        return f"the snapshot {floor.key} is newer than the data of {source.machine}"
    if bound is None:
        lost = sorted(set(remedy.survivors) - {machine.id for machine in intact})
        return f"the data of {names(lost)} is gone, and may have been newer" if lost else None
    times = [machine.current_at for machine in intact] + ([floor.at] if floor else [])
    if max(times) < bound:
        return f"the data that is left may lack writes from before {bound:%F %T} UTC"
    return None


def _restore(
    restore: Restore,
    source: Source,
    chosen: ControlPlane,
    others: Sequence[ControlPlane],
    now: datetime,
) -> Move:
    doubtful = _may_run_etcd(restore, others)
    doubt = "; ".join(_status(machine, restore.number) for machine in doubtful)
    if any(not isinstance(machine.state, Unknown) for machine in doubtful):
        return _going_back(restore, f"another etcd may run: {doubt}", now)
    progress = chosen.progress_in(restore.number)
    if progress and progress.phase is Phase.RESTORED and not doubt:
        if source.is_new_machine and "NOSPACE" in progress.alarms:
            return after_failure(restore, TOO_LARGE, now)
        notes = [f"etcd has the alarm {alarm}: regrow runbook etcd" for alarm in progress.alarms]
        text = f"start the API on {chosen.id}; etcd has the new cluster id {progress.cluster_id}"
        restore = replace(restore, notes=(*restore.notes, *notes))
        return restore.entering(Stage.STARTING_API, text, now)
    status = _status(chosen, restore.number)
    is_at_work = progress is not None and progress.phase in (Phase.RESTORING, Phase.RESTORED)
    if not is_at_work and _has_failed(chosen, restore.number):
        if progress and "CORRUPT" in progress.error and source.snapshot is None:
            damaged, corrupt = (*restore.damaged, chosen.id), (*restore.corrupt, chosen.id)
            restore = replace(restore, damaged=damaged, corrupt=corrupt)
        return after_failure(restore, status, now)
    if now - restore.stage_since >= _RESTORED_WITHIN:
        late = f"etcd was not restored within {duration_text(_RESTORED_WITHIN)}"
        return _going_back(restore, f"{late}: {doubt or status}", now)
    action = Action.RESTORE_SNAPSHOT if source.snapshot else Action.RESTORE
    return Wait(doubt) if doubt else _send(action, [chosen], status)


def _start(
    restore: Restore, chosen: ControlPlane, others: Sequence[ControlPlane], now: datetime
) -> Move:
    progress = chosen.progress_in(restore.number)
    phase = progress.phase if progress else None
    if phase is Phase.STARTED:
        if restore.remedy.is_chosen and (snapshot := restore.remedy.snapshot):
            restore = _passing_over(restore, PassedOver.rejected(snapshot, restore.opened_at))
        return restore.entering(Stage.CLEANING, f"the API answers on {chosen.id}; clean up", now)
    if phase is not Phase.STARTING and (doubtful := _may_run_etcd(restore, others)):
        doubt = "; ".join(_status(machine, restore.number) for machine in doubtful)
        if _is_overdue(restore, now):
            return _going_back(restore, f"another etcd may run: {doubt}", now)
        return Wait(doubt)
    status = _status(chosen, restore.number)
    if _is_overdue(restore, now):
        return _left(restore, chosen.id, f"the API has not started: {status}", now)
    return _send(Action.START, [chosen], status)


def _thaw(
    restore: Restore, chosen: ControlPlane | None, others: Sequence[ControlPlane], now: datetime
) -> Move:
    """A spare that stays frozen does no harm, so it keeps the restore open only for a while."""
    number = restore.number
    if chosen and not _is_thawed(chosen, number):
        status = _status(chosen, number)
        if _is_overdue(restore, now):
            return _left(restore, chosen.id, f"{restore.steps[-1].text}; {status}", now)
        return _send(Action.THAW, [chosen], status)
    held = [machine for machine in others if machine.id in restore.remedy.machines]
    left = [
        machine for machine in held if not machine.is_retired and not _is_thawed(machine, number)
    ]
    is_hopeless = all(isinstance(one.state, Unknown) or _has_failed(one, number) for one in left)
    if left and now - restore.stage_since < (_THAWED_WITHIN if is_hopeless else _ENDS_WITHIN):
        return _send(Action.THAW, left, "; ".join(_status(one, number) for one in left))
    if left:
        how = by_hand("thaw", number, is_protected=restore.remedy.keeps_instances)
        note = f"etcd may still be stopped on {names(one.id for one in left)}. To start it, {how}"
        restore = replace(restore, notes=(*restore.notes, note))
    return restore.entering(Stage.FAILED, restore.steps[-1].text, now)


def _send(action: Action, machines: Sequence[ControlPlane], reason: str) -> Send | Wait:
    """A machine that has just been silent is asked again in the next pass."""
    answering = tuple(one.id for one in machines if isinstance(one.state, MachineState))
    return Send(action, answering, reason) if answering else Wait(reason)


def _may_run_etcd(restore: Restore, others: Sequence[ControlPlane]) -> list[ControlPlane]:
    return [
        machine
        for machine in others
        if not machine.is_replacement and not _is_frozen(machine, restore.number)
    ]


def _is_frozen(machine: ControlPlane, number: int) -> bool:
    progress = machine.progress_in(number)
    is_stopped = isinstance(machine.state, MachineState) and not machine.state.etcd_runs
    return is_stopped and progress is not None and progress.phase is Phase.FROZEN


def _is_thawed(machine: ControlPlane, number: int) -> bool:
    progress = machine.progress_in(number)
    return progress is not None and progress.phase is Phase.THAWED


def _has_failed(machine: ControlPlane, number: int) -> bool:
    if not isinstance(machine.state, MachineState):
        return False
    progress = machine.progress_in(number)
    return bool(machine.state.refused or (progress and progress.failures >= _MAX_FAILURES))


def _status(machine: ControlPlane, number: int) -> str:
    if not isinstance(machine.state, MachineState):
        return f"{machine.id}: {silence(machine)}"
    if machine.state.refused:
        return f"{machine.id} refuses: {machine.state.refused}"
    progress = machine.progress_in(number)
    if progress is None:
        return f"{machine.id} has not begun"
    status = f"{machine.id} is {progress.phase.value}"
    if progress.phase is Phase.FROZEN and machine.state.etcd_runs:
        status += ", but etcd runs there"
    return f"{status}, and has failed: {progress.error}" if progress.error else status
