"""Decide which changes of etcd's membership keep its quorum. Pure functions.

etcd needs more than half of its voters for each change, also for a change of its members. So a
removal needs a majority of the present voters. It must also leave a majority of the remaining
voters healthy. The two numbers differ if the number of voters is even.

Source: etcd FAQ, "Why an odd number of cluster members?"
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from functions.domain.etcd.members import Etcd, EtcdMember
from functions.domain.objects.resources import Instance, InstanceId, InstanceState


def quorum_size(voters: int) -> int:
    """Return how many of these voters must agree, for example 2 of 3 and 3 of 4."""
    return voters // 2 + 1


def removal_blocker(etcd: Etcd, victim: EtcdMember, *, dead: bool) -> str | None:
    """Return why Regrow must not remove this voter, None if it may.

    A dead voter does not count. A healthy one still votes for its own removal, but it does not
    count among the remaining voters.

    For example, a dead voter of three may be removed only if both others are healthy. A removal
    also needs a leader, and every member must have finished joining.
    """
    if etcd.member(victim.id) is None:
        return f"etcd does not list {victim}"
    if victim.is_learner:
        return f"{victim} is a learner, not a voter"
    if len(etcd.voters) == 1:
        return f"{victim} is etcd's last voter: removing it would end the cluster"
    if reason := _pending_member(etcd):
        return reason
    voters = len(etcd.voters)
    quorum = quorum_size(voters)
    remaining_quorum = quorum_size(voters - 1)
    healthy_others = _healthy_others(etcd, victim)
    victim_votes = victim.healthy and not dead
    healthy = healthy_others + 1 if victim_votes else healthy_others
    if healthy < quorum:
        return f"{healthy} of {voters} voters are healthy, and it takes {quorum} to remove {victim}"
    if healthy_others < remaining_quorum:
        remaining = voters - 1
        return (
            f"removing {victim} would break the quorum: only {healthy_others} of the other "
            f"{remaining} voters would be healthy, and etcd needs {remaining_quorum}"
        )
    dead_member = victim if dead else None
    return leader_blocker(etcd, besides=dead_member)


def downtime_blocker(etcd: Etcd, member: EtcdMember) -> str | None:
    """Return why this member must not stop for a while, None if the others keep a quorum.

    The member may be the leader.
    """
    if etcd.member(member.id) is None:
        return f"etcd does not list {member}"
    if reason := _pending_member(etcd):
        return reason
    voters = len(etcd.voters)
    quorum = quorum_size(voters)
    healthy_others = _healthy_others(etcd, member)
    if healthy_others < quorum:
        return (
            f"without {member} {healthy_others} of {voters} voters would be healthy, and etcd "
            f"needs {quorum}"
        )
    return leader_blocker(etcd)


def learner_removal_blocker(etcd: Etcd, learner: EtcdMember) -> str | None:
    """Return why Regrow must not remove this learner, None if it may.

    A learner has no vote, so its removal does not change the quorum.
    """
    listed = etcd.member(learner.id)
    if listed is None:
        return f"etcd does not list {learner}"
    if listed.voter:
        return f"{learner} is a voter, not a learner"
    return leader_blocker(etcd)


def admission_blocker(etcd: Etcd, *, wanted: int) -> str | None:
    """Return why no machine may join etcd now, None if one may.

    `wanted` is the number of voters after the join, so etcd must have exactly one voter less now.
    All members must answer and must have finished joining. etcd must have a leader and no alarm.
    """
    voters = len(etcd.voters)
    if voters != wanted - 1:
        needed = f"{wanted - 1} of {wanted}"
        wrong_count = f"etcd has {voters} voters, and a control plane may join only at {needed}"
        return _unfit_members(etcd) or wrong_count
    return health_blocker(etcd)


def health_blocker(etcd: Etcd) -> str | None:
    """Return None if all members vote and answer, one leads, and there is no alarm."""
    return _unfit_members(etcd) or leader_blocker(etcd)


def _unfit_members(etcd: Etcd) -> str | None:
    if silent := [str(member) for member in etcd.members if not member.responds]:
        listed = "; ".join(silent)
        return f"{len(silent)} of {len(etcd.members)} etcd members do not answer: {listed}"
    return _pending_member(etcd) or _raised_alarms(etcd)


def is_lost(etcd: Etcd) -> bool:
    """Return whether etcd has lost its quorum. It then accepts no changes, not even of its members.

    If a quorum has confirmed the list, there is a quorum. A silent voter may then be a new member
    that does not answer yet.
    """
    if etcd.linearizable:
        return False
    responding = [voter for voter in etcd.voters if voter.responds]
    quorum = quorum_size(len(etcd.voters))
    return len(responding) < quorum


def leader_blocker(etcd: Etcd, *, besides: EtcdMember | None = None) -> str | None:
    """Return why etcd cannot change its members now although enough voters answer, None if it can.

    For example, etcd has no leader for a moment after the old one has died. The member `besides`
    does not count as a leader.
    """
    if not etcd.linearizable:
        return f"no quorum confirms the list of etcd members that {etcd.queried_instance} has"
    leader = etcd.leader
    no_leader = "no member that answers leads etcd; it may be electing a leader"
    if leader is None or not leader.responds:
        return no_leader
    if besides and leader.id == besides.id:
        return no_leader
    return None


def best_new_leader(etcd: Etcd, leaving: EtcdMember) -> EtcdMember | None:
    """Return the voter that should lead after `leaving`: a healthy voter with the longest log.

    Return None if no other voter is healthy and has started.
    """
    others = [voter for voter in etcd.voters if voter.id != leaving.id]
    candidates = [voter for voter in others if voter.healthy and voter.name]
    return max(candidates, key=lambda voter: (voter.raft_index, voter.id), default=None)


def query_order(
    instances: Iterable[Instance], in_service: Collection[InstanceId]
) -> tuple[InstanceId, ...]:
    """Return the running machines in the order in which Regrow asks them about etcd.

    Machines in service come first, and among these the oldest.
    """
    running = [instance for instance in instances if instance.state is InstanceState.RUNNING]
    running.sort(
        key=lambda instance: (instance.id not in in_service, instance.launched_at, instance.id)
    )
    return tuple(instance.id for instance in running)


def _healthy_others(etcd: Etcd, member: EtcdMember) -> int:
    """Return how many voters besides this member are healthy."""
    others = [voter for voter in etcd.voters if voter.id != member.id]
    return sum(voter.healthy for voter in others)


def _pending_member(etcd: Etcd) -> str | None:
    """Return which member has not finished joining, None if all have.

    Only one change of the members is safe at a time.
    """
    if etcd.learners:
        learners = "; ".join(str(learner) for learner in etcd.learners)
        return f"a learner is present: {learners}"
    unnamed = [str(member) for member in etcd.members if not member.name]
    if unnamed:
        return f"a member has never started: {'; '.join(unnamed)}"
    return None


def _raised_alarms(etcd: Etcd) -> str | None:
    """Return a text with all alarms, including those of former members. None means no alarm."""
    alarms: list[str] = []
    for member in etcd.members:
        alarms.extend(f"{alarm} of {member}" for alarm in member.alarms)
    alarms.extend(etcd.stray_alarms)
    if not alarms:
        return None
    return f"etcd has raised an alarm: {'; '.join(alarms)}"
