"""Say whose data each machine has, and who votes, while etcd has no quorum. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from functions.domain.etcd.membership import NEVER, Member, Membership
from functions.domain.etcd.quorum import quorum_size
from functions.domain.etcd.restore import ControlPlane, Evidence, MemberData, Restore
from functions.domain.objects.resources import Instance, InstanceState


def identified(
    machines: Sequence[ControlPlane], stored: Membership | None, last: Restore | None
) -> tuple[ControlPlane, ...]:
    """Give each machine its stored member, and retire those with the data of another cluster.

    Of two clusters, the one with the higher revision counts, because each restore raises it.
    """
    machines = [
        replace(
            machine,
            recorded=stored.on(machine.id) if stored else None,
            is_retired=_is_replaced(machine, stored, last),
        )
        for machine in machines
    ]
    newest = _newest_data(machines)
    return tuple(
        replace(machine, is_retired=True)
        if newest and machine.data and machine.data.cluster_id != newest.cluster_id
        else machine
        for machine in machines
    )


def listed_by_survivors(machines: Sequence[ControlPlane]) -> tuple[Member, ...]:
    newest = _newest_data(machines)
    return newest.members if newest else ()


def count_voters(evidence: Evidence) -> tuple[int, int]:
    """Return how many voters are survivors, and how many voters etcd has.

    If no member tells, a stored learner or a terminated machine may have got a vote unseen. Both
    count then. A count that is too high only lets the operator restore, which freezes all.
    """
    survivors = [machine for machine in evidence.machines if machine.is_survivor]
    if voters := [member for member in evidence.members if member.voter]:
        return sum(any(one.runs(voter) for one in survivors) for voter in voters), len(voters)
    listed = {member.id for group in evidence.groups for member in group.members}
    terminated = listed - {machine.id for machine in evidence.machines}
    stored = evidence.membership
    expected = len(stored.members) if stored else evidence.desired
    left = sum(stored is None or machine.recorded is not None for machine in survivors)
    return left, max(expected, left + len(terminated))


def is_majority_terminated(stored: Membership | None, fleet: Sequence[Instance]) -> bool:
    ended = {one.id for one in fleet if one.state is InstanceState.TERMINATED}
    voters = [member.instance for member in stored.members if member.voter] if stored else []
    return len(ended.intersection(voters)) >= quorum_size(len(voters))


def _is_replaced(machine: ControlPlane, stored: Membership | None, last: Restore | None) -> bool:
    """Another cluster may also be younger than the stored one, after a restore."""
    if last and last.source and last.source.machine == machine.id:
        return False
    if stored and (data := machine.data):
        return data.cluster_id != stored.cluster_id and (data.last_write or NEVER) <= stored.at
    has_joined_again = stored is not None and stored.on(machine.id) is not None
    return last is not None and machine.id in last.retired and not has_joined_again


def _newest_data(machines: Sequence[ControlPlane]) -> MemberData | None:
    found = [machine.data for machine in machines if machine.data and machine.is_survivor]
    return max(found, key=lambda data: data.revision, default=None)
