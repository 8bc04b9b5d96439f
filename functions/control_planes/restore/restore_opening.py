"""Open a restore, and follow it for as long as no machine is frozen. Pure.

Until then, each pass chooses the remedy again from new evidence.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.control_planes.restore.restore_decision import (
    AUTOMATIC_EVERY,
    automatic_remedy,
    choose_remedy,
)
from functions.domain.etcd.restore import (
    AUTOMATIC_WAIT,
    REQUEST_VALID_FOR,
    REVISION_BUMP,
    Evidence,
    MachineState,
    NoRemedy,
    Obstacle,
    Remedy,
    RemedyKind,
    Restore,
    RestoreRequest,
    RestoreStep,
    Stage,
)
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import names
from functions.domain.objects.resources import InstanceId
from functions.domain.policy.policy import Policy

_FRESH_FOR = timedelta(minutes=5)
_HOST_FAILED_FOR = timedelta(minutes=5)
# A busy control plane may answer late once.
_LOST_FOR = timedelta(seconds=10)
_LATE_ANSWER = timedelta(seconds=30)
_BOOTS_WITHIN = timedelta(minutes=10)
# A zone may lack capacity for a while.
_STARTS_WITHIN = timedelta(hours=2)


def next_record(
    evidence: Evidence, request: RestoreRequest | None, policy: Policy, snapshot_every: timedelta
) -> Restore | NoRemedy:
    """Return the restore as it should be stored now, or why there is none."""
    current = evidence.last if evidence.last and evidence.last.is_open else None
    if request and _is_pending(request, evidence):
        answer = _answer(request, evidence, policy)
        # A refused request does not end an automatic restore.
        if answer and (answer.is_open or current is None):
            return answer
    if current and current.requested_at:
        return _while_instances_start(current, choose_remedy(evidence, policy), evidence)
    remedy = automatic_remedy(evidence, policy, snapshot_every)
    if current and current.stage is Stage.STARTING_INSTANCES:
        return _while_instances_start(current, remedy, evidence)
    if current:
        return _while_waiting(current, remedy, evidence)
    if isinstance(remedy, NoRemedy):
        return remedy
    if evidence.at - evidence.lost_since < _LOST_FOR:
        return NoRemedy(Obstacle.UNKNOWN, "etcd may only answer late", "the loss lasts")
    begins_at = _begins_at(remedy, evidence, policy.restore_wait)
    opened = replace(_opened(remedy, evidence, None), begins_at=begins_at)
    return _while_waiting(opened, remedy, evidence)


def _begins_at(remedy: Remedy, evidence: Evidence, wait: timedelta) -> datetime:
    """A short wait applies only if the quorum cannot return, and the restore loses little.

    It counts from the loss, so that it passes while a replacement boots.
    """
    bound = remedy.data_not_older_than
    is_fresh = bound is not None and evidence.lost_since - bound <= _FRESH_FOR
    if wait < AUTOMATIC_WAIT and evidence.is_majority_terminated and is_fresh:
        return max(evidence.at, evidence.lost_since + wait)
    return evidence.at + max(wait, AUTOMATIC_WAIT)


def stopped(restore: Restore, reason: str, now: datetime) -> Restore:
    """`restore_progress.py` ends a restore that holds machines."""
    restore = replace(restore, stopped=reason)
    return restore if restore.holds_machines else restore.entering(Stage.CANCELLED, reason, now)


def _is_pending(request: RestoreRequest, evidence: Evidence) -> bool:
    """Return whether the request is recent, and no restore has answered it yet."""
    if evidence.at - request.at >= REQUEST_VALID_FOR:
        return False
    last = evidence.last
    if last is None or last.stage is Stage.WAITING:
        return True
    return not last.is_open and request.at > last.stage_since and request.at != last.requested_at


def _answer(request: RestoreRequest, evidence: Evidence, policy: Policy) -> Restore | None:
    """Return a restore that has begun, a cancelled one with the reason, or None to look again."""
    remedy = choose_remedy(evidence, policy, request.chosen)
    if isinstance(remedy, Remedy) and request.covers(remedy):
        return _begun(_opened(remedy, evidence, request), evidence)
    if _lacks_an_answer(request.kind, remedy) and evidence.at - request.at < _LATE_ANSWER:
        return None
    nothing = Remedy(request.kind, "you have asked for it", "nothing", ())
    reason = f"the facts have changed since you confirmed: {remedy.reason}"
    return _opened(nothing, evidence, request).entering(Stage.CANCELLED, reason, evidence.at)


def _lacks_an_answer(planned: RemedyKind, found: Remedy | NoRemedy) -> bool:
    """A restore from a snapshot also needs an answer from the new machine that gets the data."""
    if isinstance(found, Remedy):
        return False
    lacks_a_host = planned is RemedyKind.SNAPSHOT and found.obstacle is Obstacle.NO_HOST
    return lacks_a_host or found.obstacle is Obstacle.SILENT


def _opened(remedy: Remedy, evidence: Evidence, request: RestoreRequest | None) -> Restore:
    """A machine may know a higher number than the table, if the table was created again."""
    last = evidence.last
    states = [one.state for one in evidence.machines if isinstance(one.state, MachineState)]
    numbers = [state.progress.number for state in states if state.progress]
    highest = _highest_revision(evidence)
    if remedy.kind is RemedyKind.SNAPSHOT and remedy.snapshot:
        # Clients resume their watches, so older data must begin above all that they have seen. It
        # gets half a bump or more for the writes that no snapshot has.
        numbers.append((highest - remedy.snapshot.revision + REVISION_BUMP // 2) // REVISION_BUMP)
    return Restore(
        number=1 + max([last.number if last else 0, *numbers]),
        remedy=remedy,
        lost_since=evidence.lost_since,
        begins_at=evidence.at,
        steps=(RestoreStep(Stage.WAITING, evidence.at, remedy.reason),),
        requested_at=request.at if request else None,
        damaged=evidence.damaged,
        corrupt=evidence.corrupt,
        passed_over=last.passed_over if last else (),
        highest_revision=highest,
        retired=tuple(machine.id for machine in evidence.machines if machine.is_retired),
        automatic_after=last.automatic_after if last else None,
    )


def _highest_revision(evidence: Evidence) -> int:
    known = [evidence.snapshot, evidence.newer, *(one.data for one in evidence.machines)]
    revisions = [one.revision for one in known if one]
    if last := evidence.last:
        began_with = last.source.revision + REVISION_BUMP * last.number if last.source else 0
        revisions += [last.highest_revision, began_with]
    return max(revisions, default=0)


def _while_waiting(restore: Restore, remedy: Remedy | NoRemedy, evidence: Evidence) -> Restore:
    """Another kind of remedy or a greater loss needs its own announcement, in a new restore."""
    announced = restore.remedy
    if (
        isinstance(remedy, Remedy)
        and remedy.kind is announced.kind
        and remedy.keeps_writes_until(announced.data_not_older_than)
    ):
        restore = replace(restore, remedy=remedy)
        if remedy.kind is RemedyKind.START_INSTANCES:
            first = min(_due_at(machine, restore, evidence) for machine in remedy.machines)
            restore = replace(restore, begins_at=max(first, restore.opened_at))
        if evidence.at >= restore.begins_at:
            return _begun(restore, evidence)
        return replace(restore, waits_for=f"it begins at {restore.begins_at:%T} UTC")
    if evidence.pause:
        return restore.entering(Stage.CANCELLED, str(evidence.pause), evidence.at)
    may_wait = evidence.at < restore.begins_at + _BOOTS_WITHIN
    if may_wait and _lacks_an_answer(restore.remedy.kind, remedy):
        return replace(restore, waits_for=remedy.reason)
    reason = f"the facts have changed: {remedy.reason}"
    return restore.entering(Stage.CANCELLED, reason, evidence.at)


def _due_at(machine: InstanceId, restore: Restore, evidence: Evidence) -> datetime:
    """Return when the instance may be started, or be stopped for that."""
    if restore.requested_at:
        return restore.opened_at
    failures = [one.host_failed_since for one in evidence.machines if one.id == machine]
    waits = [since + _HOST_FAILED_FOR for since in failures if since]
    return max([restore.lost_since + AUTOMATIC_WAIT, *waits])


def _begun(restore: Restore, evidence: Evidence) -> Restore:
    machines = names(restore.remedy.machines)
    if restore.remedy.kind is RemedyKind.START_INSTANCES:
        restore = restore.entering(Stage.STARTING_INSTANCES, f"start {machines}", evidence.at)
        return _while_instances_start(restore, restore.remedy, evidence)
    if restore.requested_at is None:
        restore = replace(restore, automatic_after=evidence.at + AUTOMATIC_EVERY)
    return restore.entering(Stage.FREEZING, f"stop etcd and the API on {machines}", evidence.at)


def _while_instances_start(
    restore: Restore, remedy: Remedy | NoRemedy, evidence: Evidence
) -> Restore:
    """`broken_hosts` keeps only the instances that must be stopped now."""
    begun = restore.remedy
    if restore.requested_at is None and evidence.pause:
        return restore.entering(Stage.CANCELLED, str(evidence.pause), evidence.at)
    if isinstance(remedy, Remedy) and remedy.kind is RemedyKind.START_INSTANCES:
        if evidence.at - restore.stage_since >= _STARTS_WITHIN:
            reason = f"after {duration_text(_STARTS_WITHIN)}, {remedy.reason}"
            return restore.entering(Stage.FAILED, reason, evidence.at)
        added = () if restore.requested_at else remedy.machines
        machines = tuple(sorted({*begun.machines, *added}))
        if not set(remedy.machines).isdisjoint(machines):
            due = {one for one in machines if _due_at(one, restore, evidence) <= evidence.at}
            broken = tuple(one for one in remedy.broken_hosts if one in due)
            begun = replace(begun, machines=machines, broken_hosts=broken)
            return replace(restore, remedy=begun, waits_for=remedy.reason)
    may_boot = (Obstacle.SILENT, Obstacle.MAJORITY)
    if isinstance(remedy, Remedy) or remedy.obstacle not in may_boot:
        reason = f"starting {names(begun.machines)} was not enough: {remedy.reason}"
        return restore.entering(Stage.CANCELLED, reason, evidence.at)
    # EC2 gives an instance a new launch time at each start.
    starts = [
        one.instance.launched_at
        for one in evidence.machines
        if one.instance and one.id in begun.machines
    ]
    if evidence.at - max([restore.stage_since, *starts]) >= _BOOTS_WITHIN:
        reason = f"the quorum is not back after {duration_text(_BOOTS_WITHIN)}: {remedy.reason}"
        return restore.entering(Stage.FAILED, reason, evidence.at)
    begun = replace(begun, broken_hosts=())
    return replace(restore, remedy=begun, waits_for="etcd has no quorum yet")
