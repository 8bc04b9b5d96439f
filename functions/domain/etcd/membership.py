"""What Regrow remembers of etcd's members, for the time when etcd cannot tell. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from functions.domain.etcd.members import Etcd, EtcdMember
from functions.domain.objects.resources import InstanceId

# The time of data about whose age nothing is known.
NEVER = datetime.fromtimestamp(0, UTC)
# The scheduler and the controller manager each renew a Lease every two seconds. So a member that
# lags by one entry of the log lacks at most this time.
_PER_ENTRY = timedelta(seconds=1)


@dataclass(frozen=True)
class Member:
    """`current_at` is a time until which the member is known to have every write."""

    id: str
    addresses: tuple[str, ...]
    voter: bool
    instance: InstanceId | None = None
    current_at: datetime = NEVER

    @classmethod
    def of(
        cls, listed: EtcdMember, instance: InstanceId | None = None, current_at: datetime = NEVER
    ) -> Member:
        addresses = tuple(sorted(listed.peer_addresses))
        return cls(listed.id, addresses, listed.voter, instance, current_at)


@dataclass(frozen=True)
class Membership:
    """The members, as a quorum has last confirmed them. They may have changed since."""

    cluster_id: str
    at: datetime
    members: tuple[Member, ...]

    def on(self, machine: InstanceId) -> Member | None:
        return next((member for member in self.members if member.instance == machine), None)


def confirmed(
    etcd: Etcd, instances: Mapping[str, InstanceId], before: Membership | None, at: datetime
) -> Membership:
    """`instances` are by member id, and `at` is a time before etcd was asked.

    A silent member keeps its instance, because another one may have its address by now.
    """
    earlier = before.members if before and before.cluster_id == etcd.cluster_id else ()
    known = {member.id: member for member in earlier}
    newest = max(member.raft_index for member in etcd.members)
    members = []
    for member in etcd.members:
        old, found = known.get(member.id, Member.of(member)), instances.get(member.id)
        if member.responds:
            lag = min(newest - member.raft_index, (at - old.current_at) // _PER_ENTRY)
            members.append(Member.of(member, found or old.instance, at - lag * _PER_ENTRY))
        else:
            members.append(Member.of(member, old.instance or found, old.current_at))
    return Membership(etcd.cluster_id, at, tuple(members))
