"""Choose the first remedy that fits a lost etcd quorum, or say why none does. Pure.

1. Start stopped instances, and move instances off broken hosts. Nothing is lost.
2. Restore the freshest data: the database of a survivor, or the newest snapshot.

Control planes that join by the operator's own script get only the second remedy, on a survivor.

A restore needs an answer from every machine that could run etcd, because two clusters must never
accept writes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.control_planes.restore.restore_members import count_voters
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.membership import NEVER
from functions.domain.etcd.quorum import quorum_size
from functions.domain.etcd.restore import (
    ControlPlane,
    Evidence,
    MachineState,
    NoRemedy,
    Obstacle,
    Remedy,
    RemedyKind,
    Stage,
)
from functions.domain.machine.facts import Unknown
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import names
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.domain.policy.policy import Policy, RestoreMode

AUTOMATIC_EVERY = timedelta(hours=24)
# The bound leaves this room, so that a survivor that lags by a moment can stand in for the best.
_USUAL_LAG = timedelta(seconds=10)
# The sweep orders a pass this often, which stores the membership.
_RECORDED_EVERY = timedelta(minutes=30)
_YOU_ASK = "you run: regrow restore"
_BY_HAND = "you restore by hand: regrow runbook etcd"
_CHOOSE_AGAIN = f"you choose that snapshot with `regrow restore --at TIME`, or {_BY_HAND}"
_NEWEST_UNFIT = ", and no machine can open the newest snapshot"
_HAS_QUORUM = NoRemedy(Obstacle.HAS_QUORUM, "etcd has a quorum")


def choose_remedy(
    evidence: Evidence | Unknown, policy: Policy, chosen: StoredSnapshot | None = None
) -> Remedy | NoRemedy:
    """Return what Regrow does if the operator asks. Neither a pause nor a wait stops that."""
    if isinstance(evidence, Unknown):
        return NoRemedy(Obstacle.UNKNOWN, evidence.reason, "Regrow can read this")
    if chosen:
        return _only_from(chosen, evidence, policy)
    if policy.is_protected:
        return _protected_remedy(evidence)
    return (
        _scope_blocker(evidence, policy)
        or _start_instances(evidence, by_itself=False)
        or _restore(evidence)
    )


def _only_from(chosen: StoredSnapshot, evidence: Evidence, policy: Policy) -> Remedy | NoRemedy:
    """The operator's choice overrules newer snapshots, but never the data on a machine."""
    remedy = choose_remedy(replace(evidence, snapshot=chosen, older=(), caveat=""), policy)
    if isinstance(remedy, NoRemedy):
        return remedy
    if remedy.survivors or remedy.kind is not RemedyKind.SNAPSHOT:
        reason = f"etcd's data may be left on {names(remedy.survivors or remedy.machines)}"
        lifted_by = (
            "you leave out --at, or follow 'Go back after a bad change': regrow runbook etcd"
        )
        return NoRemedy(Obstacle.HAS_DATA, reason, lifted_by)
    return replace(remedy, is_chosen=True)


def automatic_remedy(
    evidence: Evidence, policy: Policy, snapshot_every: timedelta
) -> Remedy | NoRemedy:
    """Return what Regrow does by itself. `restore_opening.py` decides when."""
    if policy.is_protected:
        possible = _protected_remedy(evidence)
        if isinstance(possible, NoRemedy):
            return possible
        reason = f"{possible.reason}, but it restores this cluster only when you ask"
        return NoRemedy(Obstacle.SETTING, reason, _YOU_ASK)
    remedy = (
        _scope_blocker(evidence, policy)
        or _start_instances(evidence, by_itself=True)
        or _restore(evidence)
    )
    if isinstance(remedy, NoRemedy):
        return remedy
    mode = policy.restore
    needs_snapshot = remedy.kind is RemedyKind.SNAPSHOT
    if mode is RestoreMode.ASK or (needs_snapshot and mode is not RestoreMode.SNAPSHOT):
        reason = f"{remedy.reason}, but REGROW_RESTORE is {mode.value}"
        return NoRemedy(Obstacle.SETTING, reason, _YOU_ASK)
    if evidence.pause:
        return NoRemedy(Obstacle.PAUSED, str(evidence.pause), f"the pause ends, or {_YOU_ASK}")
    last = evidence.last
    if last and last.stopped and last.lost_since == evidence.lost_since:
        return NoRemedy(Obstacle.STOPPED, last.stopped, _YOU_ASK)
    if remedy.kind is RemedyKind.START_INSTANCES:
        return remedy
    allowed = remedy if mode is RestoreMode.SNAPSHOT else replace(remedy, snapshot=None)
    return (
        _needs_operator(remedy, evidence) or _too_old(remedy, evidence, snapshot_every) or allowed
    )


def _needs_operator(remedy: Remedy, evidence: Evidence) -> NoRemedy | None:
    """REGROW_RESTORE covers only the loss of most machines that the groups should have."""
    last = evidence.last
    with_data = {
        one.id
        for one in evidence.machines
        if isinstance(one.state, MachineState) and one.state.has_data and one.state.joined
    }.difference(last.retired if last else ())
    if len(with_data) >= quorum_size(evidence.desired):
        reason = f"{remedy.reason}, but that is most of the desired {evidence.desired}"
        return NoRemedy(Obstacle.MAJORITY, reason, _YOU_ASK)
    is_left_over = bool(remedy.survivors) and with_data.isdisjoint(remedy.survivors)
    if is_left_over or any(machine.unstarted_restore for machine in evidence.machines):
        reason = f"{remedy.reason}, but an earlier restore has left a machine behind"
        return NoRemedy(Obstacle.SETTING, reason, _YOU_ASK)
    not_before = last.automatic_after if last else None
    if not_before and evidence.at < not_before:
        reason = (
            f"a restore has failed or begun by itself at {not_before - AUTOMATIC_EVERY:%F %T} UTC, "
            f"and Regrow begins no other for {duration_text(AUTOMATIC_EVERY)}"
        )
        return NoRemedy(Obstacle.TOO_SOON, reason, _YOU_ASK)
    return None


def _too_old(remedy: Remedy, evidence: Evidence, snapshot_every: timedelta) -> NoRemedy | None:
    age = evidence.lost_since - (remedy.data_not_older_than or NEVER)
    if remedy.kind is RemedyKind.SNAPSHOT:
        if remedy.snapshot != evidence.snapshot or evidence.caveat:
            return NoRemedy(Obstacle.OLD_SNAPSHOT, remedy.reason, _YOU_ASK)
        reason = f"the newest snapshot was {duration_text(age)} old when the quorum was lost"
        is_old = age > 2 * snapshot_every
        return NoRemedy(Obstacle.OLD_SNAPSHOT, reason, _YOU_ASK) if is_old else None
    survivors = [machine for machine in evidence.machines if machine.id in remedy.survivors]
    lacks_writes = _is_fresher(evidence.newer or evidence.snapshot, survivors)
    if age > 2 * max(snapshot_every, _RECORDED_EVERY) or lacks_writes:
        reason = f"{remedy.reason}, and a restore would lose {remedy.loss}"
        return NoRemedy(Obstacle.OLD_DATA, reason, _YOU_ASK)
    return None


def snapshot_blocker(snapshot: StoredSnapshot | None) -> str | None:
    """Return why a new machine could not restore the cluster from this snapshot, or None."""
    if snapshot is None:
        return "Regrow has no snapshot of etcd"
    if snapshot.versions is None:
        return f"kubeadm's configuration was not saved with the snapshot {snapshot.key}"
    if not snapshot.authorities_saved:
        return f"the certificate authorities of the snapshot {snapshot.key} are not saved"
    return None


def can_open(machine: ControlPlane, snapshot: StoredSnapshot) -> bool:
    """Return whether the machine could run etcd with this snapshot.

    An older etcd cannot open the data of a newer minor version. A machine that has not joined also
    needs the saved authorities, and must have no data of its own.
    """
    state = machine.state
    if not isinstance(state, MachineState) or state.versions is None or machine.is_retired:
        return False
    if snapshot.versions and not snapshot.versions.has_minors_of(state.versions):
        return False
    if snapshot.is_compressed and not state.reads_zstd:
        return False
    is_blank = not state.has_data and not machine.joins_by_itself
    return state.joined or (is_blank and snapshot_blocker(snapshot) is None)


def by_hand(action: str, number: int, *, is_protected: bool) -> str:
    """Return how the operator sends an action of a restore to a machine, as an order."""
    if is_protected:
        return f"send the SSM document regrow-CLUSTER-restore with action={action},number={number}"
    return f"run there as root: python3 /opt/regrow/node/etcd.py {action} {number}"


def keep_or_undo(number: int, *, is_protected: bool) -> str:
    start = by_hand("start", number, is_protected=is_protected)
    return f"{start} (or thaw in place of start, but only if its API has never served)"


def _ids(machines: Iterable[ControlPlane]) -> tuple[InstanceId, ...]:
    return tuple(sorted(machine.id for machine in machines))


def _ending(evidence: Evidence) -> tuple[InstanceId, ...]:
    return _ids(one for one in evidence.machines if one.is_survivor and one.ends_with_hook)


def _protected_remedy(evidence: Evidence) -> Remedy | NoRemedy:
    """Regrow starts and stops none of the operator's instances, and cannot set up a new one."""
    if evidence.has_quorum:
        return _HAS_QUORUM
    remedy = _restore(evidence)
    if isinstance(remedy, Remedy):
        return replace(remedy, keeps_instances=True)
    if remedy.obstacle in (Obstacle.NO_SNAPSHOT, Obstacle.NO_HOST):
        reason = "no control plane with intact data is left, and here Regrow needs a survivor"
        return NoRemedy(Obstacle.NO_SNAPSHOT, reason, _BY_HAND)
    return remedy


def _scope_blocker(evidence: Evidence, policy: Policy) -> NoRemedy | None:
    if evidence.has_quorum:
        return _HAS_QUORUM
    if not evidence.groups or not evidence.is_initialised:
        reason = "Regrow finds no control planes here that `regrow create` has initialised"
        return NoRemedy(Obstacle.NOT_CREATED, reason, "you use the cluster's region and account")
    for group in evidence.groups:
        if not policy.mode.acts_on(group):
            reason = f"Regrow only observes {group.name}"
            return NoRemedy(Obstacle.OBSERVED, reason, "you let Regrow heal this group")
    return None


def _start_instances(evidence: Evidence, *, by_itself: bool) -> Remedy | None:
    """Start even a minority, because a restore needs its answer and may need its data.

    By itself, Regrow starts only instances that their group has given up, or that it has stopped.
    The operator may have stopped the others on purpose.
    """
    last = evidence.last
    begun = last.remedy.machines if last and last.stage is Stage.STARTING_INSTANCES else ()
    needed = [machine for machine in evidence.machines if not machine.is_replacement]
    stopped = _ids(
        machine
        for machine in needed
        if machine.is_in(InstanceState.STOPPED)
        if not by_itself or machine.is_leaving or machine.id in begun
    )
    broken = _ids(machine for machine in needed if _needs_new_host(machine, evidence))
    if not stopped and not broken:
        return None
    reasons = [f"{machine} is stopped" for machine in stopped]
    reasons += [f"the host of {machine} has failed" for machine in broken]
    machines = tuple(sorted((*stopped, *broken)))
    return Remedy(RemedyKind.START_INSTANCES, " and ".join(reasons), "nothing", machines, broken)


def _needs_new_host(machine: ControlPlane, evidence: Evidence) -> bool:
    """An instance is moved only once for each loss. Its start renews its launch time."""
    if machine.instance is None or machine.host_failed_since is None:
        return False
    return (
        machine.is_in(InstanceState.RUNNING)
        and isinstance(machine.state, Unknown)
        and machine.instance.launched_at < evidence.lost_since.replace(microsecond=0)
    )


def _restore(evidence: Evidence) -> Remedy | NoRemedy:
    to_freeze = [machine for machine in evidence.machines if not machine.is_replacement]
    if refusal := _unanswered(to_freeze):
        return refusal
    with_data = _ids(machine for machine in to_freeze if machine.is_survivor)
    left, voters = count_voters(evidence)
    if len(evidence.elsewhere) >= quorum_size(voters):
        places = names(names(one.addresses) or one.id for one in evidence.elsewhere)
        reason = f"the members at {places} may have a quorum, and Regrow cannot ask their machines"
        return NoRemedy(Obstacle.SILENT, reason, f"they answer, or {_BY_HAND}")
    count = f"{left} of {voters} control planes"
    if left >= quorum_size(voters):
        reason = f"{count} have etcd's data ({names(with_data)}), which is enough for a quorum"
        lifted_by = "you repair etcd on them, or terminate those that you cannot repair"
        if left == 1:
            lifted_by = f"you repair etcd on that machine, which has the only data, or {_BY_HAND}"
        return NoRemedy(Obstacle.MAJORITY, reason, lifted_by)
    if survivors := [
        one for one in to_freeze if one.is_survivor and one.id not in evidence.damaged
    ]:
        reason = f"etcd's data is left on only {count} ({names(with_data)})"
        if left != len(with_data):
            reason = f"etcd's data is left on {names(with_data)}, with {left} of {voters} votes"
        return _from_freshest(evidence, to_freeze, survivors, reason)
    reason = "no control plane with etcd's data is left"
    if with_data:
        reason = f"etcd's database is damaged on {names(with_data)}"
    remedy = _from_any_snapshot(evidence, to_freeze, reason)
    repairable = [one for one in to_freeze if one.is_survivor and one.id not in evidence.corrupt]
    if isinstance(remedy, NoRemedy) and repairable:
        reason = f"{remedy.reason}. If you have repaired that database, Regrow can restore it"
        return _from_freshest(evidence, to_freeze, repairable, reason)
    return remedy


def _from_any_snapshot(
    evidence: Evidence, to_freeze: list[ControlPlane], reason: str
) -> Remedy | NoRemedy:
    if evidence.caveat:
        reason += f", and {evidence.caveat}"
    newest = _from_snapshot(evidence, to_freeze, reason)
    if isinstance(newest, Remedy):
        return newest
    refusals = [newest]
    for older in evidence.older:
        remedy = _from_snapshot(
            replace(evidence, snapshot=older), to_freeze, reason + _NEWEST_UNFIT
        )
        if isinstance(remedy, Remedy):
            return remedy
        refusals.append(remedy)
    # A snapshot that only lacks a machine is better news than one that no machine could restore.
    return min(refusals, key=lambda one: one.obstacle is not Obstacle.NO_HOST)


def _from_freshest(
    evidence: Evidence, to_freeze: list[ControlPlane], survivors: list[ControlPlane], reason: str
) -> Remedy:
    """The revisions decide again after the freeze, when each database is examined."""
    snapshot = evidence.snapshot
    stored = filter(None, (snapshot, *evidence.older))
    usable = next((one for one in stored if any(can_open(host, one) for host in to_freeze)), None)
    kind = RemedyKind.SURVIVOR
    current_at = max(machine.current_at for machine in survivors)
    # A snapshot of an older version of Regrow may have no revision, so it proves no age.
    floor = usable if usable and usable.revision else None
    bound = max(current_at - _USUAL_LAG, floor.at if floor else NEVER)
    if _is_fresher(snapshot, survivors):
        reason += ", and the snapshot is newer"
        reason += f" ({evidence.caveat})" if evidence.caveat else ""
        if floor and _is_fresher(floor, survivors):
            kind, bound = RemedyKind.SNAPSHOT, floor.at
            reason += "" if floor == snapshot else _NEWEST_UNFIT
        else:
            reason += ", but does not fit the versions or the scripts there"
    return Remedy(
        kind,
        reason,
        _loss(kind, bound, evidence),
        _ids(to_freeze),
        survivors=_ids(survivors),
        snapshot=usable,
        data_not_older_than=bound,
        floor=floor,
        ending=_ending(evidence),
    )


def _is_fresher(snapshot: StoredSnapshot | None, survivors: list[ControlPlane]) -> bool:
    """Return whether the snapshot is known to have writes that all survivors lack."""
    return snapshot is not None and all(
        machine.data.revision < snapshot.revision
        if machine.data
        else machine.recorded and machine.current_at + _RECORDED_EVERY < snapshot.at
        for machine in survivors
    )


def _loss(kind: RemedyKind, bound: datetime, evidence: Evidence) -> str:
    if bound == NEVER:
        return "every write that no survivor has applied; the age of their data is not known"
    writes = "every write" if kind is RemedyKind.SNAPSHOT else "at most the writes"
    age = duration_text(max(evidence.lost_since - bound, timedelta(0)))
    return f"{writes} since {bound:%F %T} UTC, {age} before the quorum was lost"


def _unanswered(machines: list[ControlPlane]) -> NoRemedy | None:
    """A machine whose answer is not understood is silent too, so it may have data."""
    silent = [
        f"{machine.id} may have etcd's data, but {silence(machine)}"
        for machine in machines
        if isinstance(machine.state, Unknown)
    ]
    if not silent:
        return None
    lifted_by = _about_profile(machines) or "each of them answers, or EC2 reports it as terminated"
    return NoRemedy(Obstacle.SILENT, "; ".join(silent), lifted_by)


def _about_profile(machines: list[ControlPlane]) -> str:
    """Return what lifts the refusal of the first machine that has one. It ends with a command."""
    refused = (f"you decide about {one.id}: {one.refusal}" for one in machines if one.refusal)
    return next(refused, "")


def silence(machine: ControlPlane) -> str:
    """Return why the machine gives no state, as a clause."""
    if machine.refusal:
        return "its instance profile is not allowed"
    if machine.instance is None:
        return "EC2 does not know it, and nothing proves that it is terminated"
    if not machine.is_in(InstanceState.RUNNING):
        return f"EC2 reports it as {machine.instance.state.value}"
    if since := machine.host_failed_since:
        return f"its system status check has failed since {since:%T} UTC"
    error = f" ({machine.state.reason})" if isinstance(machine.state, Unknown) else ""
    return f"it does not answer, although EC2 reports it as running{error}"


def _from_snapshot(
    evidence: Evidence, to_freeze: list[ControlPlane], reason: str
) -> Remedy | NoRemedy:
    snapshot = evidence.snapshot
    hosts = [one for one in to_freeze if one.is_survivor and snapshot and can_open(one, snapshot)]
    blocker = None if hosts else snapshot_blocker(snapshot)
    if snapshot is None or blocker:
        step = _CHOOSE_AGAIN if snapshot is None and evidence.caveat else _BY_HAND
        return NoRemedy(Obstacle.NO_SNAPSHOT, f"{reason}, and {blocker}", step)
    pending = [one for one in evidence.machines if one.member and one.member.pending]
    hosts = hosts or [one for one in pending if can_open(one, snapshot)][:1]
    if not hosts:
        return _no_host(pending, snapshot, reason)
    return Remedy(
        RemedyKind.SNAPSHOT,
        reason,
        _loss(RemedyKind.SNAPSHOT, snapshot.at, evidence),
        tuple(sorted({*_ids(to_freeze), *_ids(hosts)})),
        snapshot=snapshot,
        data_not_older_than=snapshot.at,
        floor=snapshot if snapshot.revision else None,
        ending=_ending(evidence),
    )


def _no_host(pending: list[ControlPlane], snapshot: StoredSnapshot, reason: str) -> NoRemedy:
    """A machine in its launch hook fills the group's place, however broken it is."""
    if pending and all(one.refusal for one in pending):
        reason += ", and no new control plane has an instance profile that is allowed"
        return NoRemedy(Obstacle.NO_HOST, reason, _about_profile(pending))
    pending = [one for one in pending if not one.refusal]
    unfit = {one.id: why for one in pending if (why := _why_unfit(one, snapshot))}
    if unfit:
        reason += "".join(
            f"; {one} cannot take the snapshot, as {why}" for one, why in unfit.items()
        )
        lifted_by = (
            "a new machine is ready. If this lasts, let the group launch another one: "
            f"aws ec2 terminate-instances --instance-ids {min(unfit)}"
        )
    elif pending:
        reason += f", and no new control plane answers that has {snapshot.versions}"
        lifted_by = "the group launches a machine whose image has these minor versions"
        if snapshot.is_compressed:
            lifted_by += ", and is new enough to read compressed snapshots"
    else:
        reason += ", and no new control plane waits to join"
        lifted_by = "the group launches one. Its scaling activities say why it does not"
    return NoRemedy(Obstacle.NO_HOST, reason, lifted_by)


def _why_unfit(machine: ControlPlane, snapshot: StoredSnapshot) -> str | None:
    """Return None if only its image stands in the way."""
    state = machine.state
    if not isinstance(state, MachineState):
        return silence(machine)
    if not state.has_data:
        return None if state.versions else "it is still being prepared"
    if state.data and state.data.revision <= snapshot.revision:
        return "it has half joined"
    return "it has half joined (its data may be newer, and only a restore by hand keeps that)"
