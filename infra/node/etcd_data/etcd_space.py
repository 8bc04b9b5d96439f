"""Gives the free space in etcd's database back. Each change checks the members again."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from ..base.failures import NodeError, ProgramError
from ..base.static_pods import ETCD, StaticPods
from .etcd_members import STATUS_S, Etcd, Membership, require_space

DEFAULT_QUOTA_BYTES = 2 << 30
WORK_S = 600.0


def all_members(etcd: Etcd, *, may_be_full: bool = False) -> Membership:
    """Raises NodeError unless every member is a voter that answers."""
    membership = etcd.members()
    if not membership.linearizable:
        raise NodeError("no quorum confirms who etcd's members are")
    for member in membership.members:
        if member.learner or not member.answers:
            raise NodeError(f"{member.name or member.id} is not a healthy voter of etcd")
    for _, alarm in membership.alarms:
        if alarm != "NOSPACE" or not may_be_full:
            raise NodeError(f"etcd has raised {alarm}")
    return membership


def give_up_leadership(etcd: Etcd, membership: Membership) -> None:
    others = [one for one in membership.members if one.id != membership.own]
    if others and membership.leader and membership.leader.id == membership.own:
        etcd.move_leader(max(others, key=membership.healthy).id)


@dataclass(frozen=True)
class EtcdSpace:
    pods: StaticPods
    etcd: Callable[[], Etcd]

    def sizes(self) -> dict[str, int]:
        """A quota of 0 means that there is none."""
        status = self.etcd().query(["endpoint", "status"], timeout_s=STATUS_S)[0]["Status"]
        # etcd 3.5 does not report its quota, and early versions of 3.6 report 0 for the default.
        quota = status.get("dbSizeQuota") or self.pods.flags(ETCD).get("quota-backend-bytes", 0)
        return {
            "size": status["dbSize"],
            "in_use": status.get("dbSizeInUse", status["dbSize"]),
            "quota": max(0, int(quota) or DEFAULT_QUOTA_BYTES),
        }

    def compact(self) -> None:
        """The API server cannot do this under NOSPACE, because it writes a key first."""
        etcd = self.etcd()
        if not all_members(etcd, may_be_full=True).alarms:
            return
        _, revision = etcd.get("compact_rev_key")
        # Pages count as free only after further commits. Under NOSPACE, nothing else commits.
        for _ in range(3):
            try:
                etcd.run(["compact", "--physical", str(revision)], timeout_s=WORK_S)
            except ProgramError as problem:
                if "required revision has been compacted" not in problem.output:
                    raise

    def defragment(self) -> None:
        """The member serves nothing meanwhile. It writes a second copy of its data."""
        etcd = self.etcd()
        with etcd.database_lock():
            membership = all_members(etcd, may_be_full=True)
            if len(membership.members) < 3 and not membership.alarms:
                raise NodeError("etcd would have no quorum meanwhile, and it still accepts writes")
            require_space("defragmenting", self.sizes()["in_use"], self.pods.data)
            give_up_leadership(etcd, membership)
            etcd.run(["defrag"], timeout_s=WORK_S)

    def disarm(self) -> None:
        """etcdctl clears alarms of every kind, so there must be no other than NOSPACE."""
        etcd = self.etcd()
        all_members(etcd, may_be_full=True)
        etcd.run(["alarm", "disarm"])
