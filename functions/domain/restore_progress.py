"""Decide the next move of a restore that holds machines. Pure.

At most one etcd cluster accepts writes, because of these rules:

- A stage is stored before its commands are sent, and only on top of the version that was read. So
  two passes cannot choose two machines, nor both start the API and go back.
- `restore` and `start` are sent only after every other machine has just answered that it is frozen,
  or is terminated. Only a replacement without a join token may stay silent.
- The others are thawed only after the chosen machine is thawed or terminated.
- A machine refuses a command that arrives after its thaw.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from functions.domain.durations import duration_text
from functions.domain.facts import Pause, Unknown
from functions.domain.resources import InstanceId
from functions.domain.restore import (
    Action,
    ControlPlane,
    Database,
    MachineState,
    OldImage,
    Phase,
    RemedyKind,
    Restore,
    Source,
    Stage,
)
from functions.domain.restore_decision import AUTOMATIC_EVERY, can_open, names, silence

_MAX_FAILURES = 2
_FROZEN_WITHIN = timedelta(minutes=5)
_RESTORED_WITHIN = timedelta(minutes=15)
_THAWED_WITHIN = timedelta(minutes=5)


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
    if restore.stage is Stage.THAWING:
        return _thaw(restore, chosen, others, now)
    if pause and restore.stage in (Stage.FREEZING, Stage.RESTORING):
        return _going_back(restore, str(pause), now)
    if source is None:
        return _freeze(restore, machines, now)
    if chosen is None:
        return _going_back(restore, f"{source.machine} is terminated", now)
    if restore.stage is Stage.RESTORING:
        return _restore(restore, source, chosen, others, now)
    if restore.stage is Stage.STARTING_API:
        return _start(restore, chosen, others, now)
    spares = tuple(machine for machine in others if machine.id in restore.remedy.machines)
    return Wait(str(pause)) if pause and spares else CleanUp(source, spares)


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
    """Choose the intact database with the highest revision, or a snapshot with a higher one."""
    databases: list[tuple[ControlPlane, Database]] = []
    damaged = dict.fromkeys(restore.damaged, "it has failed in an earlier restore")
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
        source = Source(best.id, database.revision, database.written_at)
    snapshot = restore.remedy.snapshot
    is_planned = restore.remedy.kind is RemedyKind.SNAPSHOT
    if snapshot and (snapshot.revision > source.revision if source else is_planned):
        hosts = [machine for machine in frozen if can_open(machine, snapshot)]
        if host := min(hosts, key=lambda one: (not one.is_survivor, one.is_leaving), default=None):
            source = Source(host.id, snapshot.revision, snapshot.at, snapshot, not host.is_survivor)
    if source is None:
        problems = [f"the database of {one} is damaged ({why})" for one, why in damaged.items()]
        return _going_back(restore, "; ".join(problems) or "no machine is left to restore on", now)
    data = f"the snapshot {source.snapshot.key}" if source.snapshot else "its own database"
    text = f"restore etcd on {source.machine} from {data}, revision {source.revision}"
    return replace(restore, source=source).entering(Stage.RESTORING, text, now)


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
        notes = [f"etcd has the alarm {alarm}: regrow runbook etcd" for alarm in progress.alarms]
        text = f"start the API on {chosen.id}; etcd has the new cluster id {progress.cluster_id}"
        restore = replace(restore, notes=(*restore.notes, *notes))
        return restore.entering(Stage.STARTING_API, text, now)
    status = _status(chosen, restore.number)
    is_at_work = progress is not None and progress.phase in (Phase.RESTORING, Phase.RESTORED)
    if not is_at_work and _has_failed(chosen, restore.number):
        if progress and "CORRUPT" in progress.error and source.snapshot is None:
            restore = replace(restore, damaged=(*restore.damaged, chosen.id))
        return _going_back(restore, f"etcd could not be restored: {status}", now)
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
        return restore.entering(Stage.CLEANING, f"the API answers on {chosen.id}; clean up", now)
    if phase is not Phase.STARTING and (doubtful := _may_run_etcd(restore, others)):
        return Wait("; ".join(_status(machine, restore.number) for machine in doubtful))
    return _send(Action.START, [chosen], _status(chosen, restore.number))


def _thaw(
    restore: Restore, chosen: ControlPlane | None, others: Sequence[ControlPlane], now: datetime
) -> Move:
    """A spare that stays frozen does no harm, so it keeps the restore open only for a while."""
    number = restore.number
    if chosen and not _is_thawed(chosen, number):
        return _send(Action.THAW, [chosen], _status(chosen, number))
    held = [machine for machine in others if machine.id in restore.remedy.machines]
    left = [
        machine for machine in held if not machine.is_retired and not _is_thawed(machine, number)
    ]
    is_hopeless = all(isinstance(one.state, Unknown) or _has_failed(one, number) for one in left)
    if left and not (is_hopeless and now - restore.stage_since >= _THAWED_WITHIN):
        return _send(Action.THAW, left, "; ".join(_status(one, number) for one in left))
    if left:
        how = f"run there as root: python3 /opt/regrow/node/etcd.py thaw {number}"
        if restore.remedy.keeps_instances:
            how = f"send the SSM document regrow-CLUSTER-restore with action=thaw,number={number}"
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
    cannot_freeze = isinstance(machine.state, OldImage)
    return cannot_freeze or (progress is not None and progress.phase is Phase.THAWED)


def _has_failed(machine: ControlPlane, number: int) -> bool:
    if not isinstance(machine.state, MachineState):
        return isinstance(machine.state, OldImage)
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
