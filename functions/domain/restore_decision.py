"""Choose the first remedy that fits a lost etcd quorum, or say why none does. Pure.

1. Start stopped instances, and move instances off broken hosts. Nothing is lost.
2. Restore from the database of a survivor.
3. Restore from the newest snapshot.

Control planes that join by the operator's own script get only the second remedy.

A restore needs an answer from every machine that could run etcd, because two clusters must never
accept writes. This needs no list of etcd's members, which could be out of date.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta

from functions.domain.durations import duration_text
from functions.domain.etcd import StoredSnapshot
from functions.domain.facts import Unknown
from functions.domain.policy import Policy, RestoreMode
from functions.domain.quorum import quorum_size
from functions.domain.resources import InstanceId, InstanceState
from functions.domain.restore import (
    ControlPlane,
    Evidence,
    MachineState,
    NoRemedy,
    Obstacle,
    OldImage,
    Remedy,
    RemedyKind,
    Stage,
)

AUTOMATIC_EVERY = timedelta(hours=24)
_YOU_ASK = "you run: regrow restore"
_BY_HAND = "you restore by hand: regrow runbook etcd"
_HAS_QUORUM = NoRemedy(Obstacle.HAS_QUORUM, "etcd has a quorum")


def choose_remedy(evidence: Evidence | Unknown, policy: Policy) -> Remedy | NoRemedy:
    """Return what Regrow does if the operator asks. Neither a pause nor a wait stops that."""
    if isinstance(evidence, Unknown):
        return NoRemedy(Obstacle.UNKNOWN, evidence.reason, "Regrow can read this")
    if policy.is_protected:
        return _protected_remedy(evidence)
    return (
        _scope_blocker(evidence, policy)
        or _start_instances(evidence, by_itself=False)
        or _restore(evidence)
    )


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
    if remedy.kind is RemedyKind.START_INSTANCES:
        return remedy
    not_before = evidence.last.automatic_after if evidence.last else None
    if not_before and evidence.at < not_before:
        reason = (
            f"a restore has failed or begun by itself at {not_before - AUTOMATIC_EVERY:%FT%TZ}, "
            f"and Regrow begins no other for {duration_text(AUTOMATIC_EVERY)}"
        )
        return NoRemedy(Obstacle.TOO_SOON, reason, _YOU_ASK)
    if mode is not RestoreMode.SNAPSHOT:
        return replace(remedy, snapshot=None)
    if needs_snapshot and remedy.snapshot:
        age = evidence.lost_since - remedy.snapshot.at
        if age > 2 * snapshot_every:
            reason = f"the newest snapshot was {duration_text(age)} old when the quorum was lost"
            return NoRemedy(Obstacle.OLD_SNAPSHOT, reason, _YOU_ASK)
    return remedy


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
    return state.joined or (not state.has_data and snapshot_blocker(snapshot) is None)


def names(machines: Iterable[str]) -> str:
    return ", ".join(machines)


def _ids(machines: Iterable[ControlPlane]) -> tuple[InstanceId, ...]:
    return tuple(sorted(machine.id for machine in machines))


def _protected_remedy(evidence: Evidence) -> Remedy | NoRemedy:
    """Regrow starts and stops none of the operator's instances, and cannot set up a new one."""
    if evidence.has_quorum:
        return _HAS_QUORUM
    remedy = _restore(replace(evidence, snapshot=None))
    if isinstance(remedy, NoRemedy) and remedy.obstacle is Obstacle.NO_SNAPSHOT:
        reason = "no control plane with intact data is left, and here Regrow needs a survivor"
        return replace(remedy, reason=reason)
    return replace(remedy, keeps_instances=True) if isinstance(remedy, Remedy) else remedy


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
    count = f"{len(with_data)} of {evidence.desired} control planes"
    if len(with_data) >= quorum_size(evidence.desired):
        reason = f"{count} have etcd's data ({names(with_data)}), which is enough for a quorum"
        lifted_by = "you repair etcd on them, or terminate those that you cannot repair"
        return NoRemedy(Obstacle.MAJORITY, reason, lifted_by)
    survivors = tuple(machine for machine in with_data if machine not in evidence.damaged)
    if survivors:
        return Remedy(
            RemedyKind.SURVIVOR,
            f"etcd's data is left on only {count} ({names(with_data)})",
            "the last writes before the failure, if no survivor had applied them",
            _ids(to_freeze),
            survivors=survivors,
            snapshot=evidence.snapshot,
        )
    reason = "no control plane with etcd's data is left"
    if with_data:
        reason = f"etcd's database is damaged on {names(with_data)}"
    return _from_snapshot(evidence, to_freeze, reason)


def _unanswered(machines: list[ControlPlane]) -> NoRemedy | None:
    silent: list[str] = []
    for machine in machines:
        if isinstance(machine.state, OldImage):
            reason = f"the image of {machine.id} is too old for a restore by Regrow"
            return NoRemedy(Obstacle.OLD_IMAGE, reason, _BY_HAND)
        if isinstance(machine.state, Unknown):
            silent.append(f"{machine.id} may have etcd's data, but {silence(machine)}")
    if not silent:
        return None
    lifted_by = "each of them answers, or EC2 reports it as terminated"
    return NoRemedy(Obstacle.SILENT, "; ".join(silent), lifted_by)


def silence(machine: ControlPlane) -> str:
    """Return why the machine gives no state, as a clause."""
    if machine.instance is None:
        return "EC2 does not know it, and nothing proves that it is terminated"
    if not machine.is_in(InstanceState.RUNNING):
        return f"EC2 reports it as {machine.instance.state.value}"
    if since := machine.host_failed_since:
        return f"its system status check has failed since {since:%TZ}"
    error = machine.state.reason if isinstance(machine.state, Unknown) else "its image is too old"
    return f"it does not answer, although EC2 reports it as running ({error})"


def _from_snapshot(
    evidence: Evidence, to_freeze: list[ControlPlane], reason: str
) -> Remedy | NoRemedy:
    snapshot = evidence.snapshot
    hosts = [one for one in to_freeze if one.is_survivor and snapshot and can_open(one, snapshot)]
    blocker = None if hosts else snapshot_blocker(snapshot)
    if snapshot is None or blocker:
        return NoRemedy(Obstacle.NO_SNAPSHOT, f"{reason}, and {blocker}", _BY_HAND)
    pending = [one for one in evidence.machines if one.member and one.member.pending]
    hosts = hosts or [one for one in pending if can_open(one, snapshot)][:1]
    if not hosts:
        reason += f", and no new control plane answers that has {snapshot.versions}"
        lifted_by = "the group launches a machine whose image has these minor versions"
        return NoRemedy(Obstacle.NO_HOST, reason, lifted_by)
    age = duration_text(evidence.lost_since - snapshot.at)
    loss = f"every write since {snapshot.at:%FT%TZ}, {age} before the quorum was lost"
    machines = tuple(sorted({*_ids(to_freeze), *_ids(hosts)}))
    return Remedy(RemedyKind.SNAPSHOT, reason, loss, machines, snapshot=snapshot)
