"""Plan the removal of an etcd member, with the snapshot and the change of leader before it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.lasting_snapshots import LASTING_PREFIX, has_good_data, lasting_due
from functions.domain.etcd.members import Etcd, EtcdMember, RunningSnapshot
from functions.domain.etcd.snapshots import SNAPSHOT_ENDS_WITHIN, snapshot_due
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import InstanceId
from functions.reconcile.plan import (
    BlockedByEtcd,
    MoveEtcdLeader,
    RemoveEtcdMember,
    Step,
    TakeSnapshot,
)

# Regular snapshots begin with a sweep, and the time between two sweeps varies by up to this much.
_SWEEP_JITTER = timedelta(minutes=1)
# After its leader has died, etcd elects a new one within this time. Its own timeouts are only a few
# seconds.
_ELECTION_TAKES = timedelta(minutes=1)
_JUST_NOW = timedelta(minutes=1)


def remove_member(
    member: EtcdMember,
    state: ControlPlaneState,
    because: str,
    snapshot_every: timedelta,
    *,
    subject: str,
    dead: bool,
    since: datetime | None = None,
) -> tuple[Step, ...]:
    """Return the steps that remove a member, or a step that reports why it has to stay.

    A snapshot begins first, and the removal of a dead member never waits for it. A living leader
    then hands over to another member. A member that does not answer counts as dead, even if `dead`
    is false.

    `subject` names the machine or the member in the alert. `since` is when the clean-up began.
    Until an election is over, a missing leader causes no alert.
    """
    etcd = state.etcd
    executor = _executor(member, state)
    if isinstance(etcd, Unknown) or executor is None:
        reason = state.unknown_reason or "no other control plane answers for etcd"
        return (BlockedByEtcd(subject, f"unknown: {reason}"),)
    is_dead = dead or not member.responds
    if blocker := _removal_blocker(etcd, member, state, dead=is_dead):
        is_new = since is not None and state.at - since < _ELECTION_TAKES
        is_electing = is_new and quorum.leader_blocker(etcd, besides=member) is not None
        return (BlockedByEtcd(subject, blocker, sends_alert=not is_electing),)
    steps: list[Step] = []
    reason = "an etcd member will be removed"
    snapshot = due_snapshot(state, snapshot_every, reason)
    saved_at = state.snapshot_at
    if (
        member.voter
        and isinstance(saved_at, datetime)
        and saved_at < (since or state.at - _JUST_NOW)
    ):
        snapshot = snapshot or TakeSnapshot(executor, reason, is_extra=True)
    if snapshot:
        due = replace(snapshot, executor=executor, only_starts=is_dead)
        # Another candidate could be the machine whose member is removed.
        steps.append(replace(due, candidates=(executor,)))
    if member.is_leader and not is_dead:
        new_leader = quorum.best_new_leader(etcd, member)
        if new_leader:
            reason = f"{member.name} leads etcd, and leaves"
            steps.append(MoveEtcdLeader(executor, new_leader, reason))
    steps.append(RemoveEtcdMember(member, executor, is_dead, because))
    return tuple(steps)


def _executor(member: EtcdMember, state: ControlPlaneState) -> InstanceId | None:
    """Return the control plane that is asked to change etcd, or None if there is none.

    No machine removes its own member. If the machine that answered for etcd owns the member,
    another healthy voter is asked.
    """
    members = state.member_by_instance
    queried = state.queried_instance
    if queried is None or members.get(queried) != member:
        return queried
    others = (
        machine
        for machine, other in members.items()
        if other.voter and other.healthy and other != member
    )
    return min(others, default=None)


def _removal_blocker(
    etcd: Etcd, member: EtcdMember, state: ControlPlaneState, *, dead: bool
) -> str | None:
    """Return why a member must stay, None if etcd can do without it.

    `quorum.py` has the rules of etcd. In addition, a voter waits until members without a machine
    are removed.
    """
    if member.is_learner:
        return quorum.learner_removal_blocker(etcd, member)
    if blocker := quorum.removal_blocker(etcd, member, dead=dead):
        return blocker
    orphan = next(iter(state.orphan_members), None)
    if orphan and orphan.id != member.id:
        return f"{orphan} belongs to no machine and is removed first"
    return None


def due_snapshot(
    state: ControlPlaneState, every: timedelta, reason: str = ""
) -> TakeSnapshot | None:
    """Return the step for a snapshot, None if the last one is good enough.

    Also return None if the state of etcd or the age of the last snapshot is unknown. The snapshot
    is overdue if there is none yet, or if the last one is two intervals old.
    """
    if state.unknown_reason or state.queried_instance is None:
        return None
    if isinstance(state.snapshot, Unknown):
        return None
    due = snapshot_due(state.snapshot, state.static_pods, every - _SWEEP_JITTER, state.at)
    if due is None:
        return None
    is_overdue = due.age is None or due.age >= 2 * every
    return TakeSnapshot(state.queried_instance, reason or due.reason, is_overdue)


def snapshot_candidates(executor: InstanceId, state: ControlPlaneState) -> tuple[InstanceId, ...]:
    """Return the executor and one more healthy voter. Each attempt loads etcd, so two must do."""
    members = state.member_by_instance
    others = (one for one, member in members.items() if member.voter and member.healthy)
    return (executor, *sorted(set(others) - {executor})[:1])


def unfinished_snapshot(state: ControlPlaneState) -> TakeSnapshot | None:
    """Return the step that records a snapshot for which a removal or a restore has not waited."""
    begun, executor = state.snapshot_begun, state.queried_instance
    if executor is None or not isinstance(begun, RunningSnapshot):
        return None
    if begun.key.startswith(LASTING_PREFIX) or state.at - begun.at >= SNAPSHOT_ENDS_WITHIN:
        return None
    return TakeSnapshot(executor, "a snapshot has begun")


def due_lasting_snapshot(state: ControlPlaneState, every: timedelta) -> TakeSnapshot | None:
    etcd, executor, lasting = state.etcd, state.queried_instance, state.lasting_snapshot
    if executor is None or not isinstance(etcd, Etcd) or not has_good_data(etcd):
        return None
    if isinstance(state.snapshot, Unknown) or isinstance(lasting, Unknown):
        return None
    due = lasting_due(state.snapshot, lasting, state.at)
    if due is None:
        return None
    is_overdue = due.age is None or due.age >= 2 * every
    return TakeSnapshot(executor, due.reason, is_overdue, lasting_of=etcd.cluster_id)


def cut_after_block(steps: Sequence[Step]) -> tuple[Step, ...]:
    """Drop all steps after BlockedByEtcd, because they must wait for etcd."""
    for index, step in enumerate(steps):
        if isinstance(step, BlockedByEtcd):
            return tuple(steps[: index + 1])
    return tuple(steps)
