"""Checks a new etcd of one member before anything uses it, and clears the alarm NOSPACE."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from ..base.failures import NodeError, ProgramError
from ..base.retrying import retry_until
from .etcd_members import Etcd

KUBE_SYSTEM = "/registry/namespaces/kube-system"
WORK_S = 600.0
WRITE_S = 30.0


@dataclass(frozen=True)
class Restored:
    """`alarms` has NOSPACE if the data needs more than etcd's quota."""

    cluster_id: str
    revision: int
    alarms: list[str]


def check(connect: Callable[[], Etcd], revision: int, up_within_s: float) -> Restored:
    """Raise NodeError unless etcd answers alone, with Kubernetes' data at this revision."""
    membership = retry_until(lambda: connect().confirmed(), up_within_s)
    etcd = connect()
    if [member.id for member in membership.members] != [membership.own]:
        raise NodeError(f"the restored etcd has {len(membership.members)} members, not one")
    alarms = {kind for _, kind in membership.alarms}
    if "CORRUPT" in alarms:
        raise NodeError("the restored etcd has the alarm CORRUPT")
    namespace, current = etcd.get(KUBE_SYSTEM)
    if current < revision:
        raise NodeError(f"etcd answers with revision {current}, but {revision} was restored")
    if namespace is None:
        raise NodeError("the restored data has no namespace kube-system")
    alarms.discard("NOSPACE")
    if not _has_room(etcd):
        _free_space(etcd, current)
        if not _has_room(etcd):
            alarms.add("NOSPACE")
    return Restored(membership.cluster_id, current, sorted(alarms))


def _has_room(etcd: Etcd) -> bool:
    """A lease needs room as a key does, but has no revision and expires by itself."""
    try:
        etcd.run(["lease", "grant", "5"], timeout_s=WRITE_S)
    except ProgramError as problem:
        if "database space exceeded" not in problem.output:
            raise
        return False
    return True


def _free_space(etcd: Etcd, revision: int) -> None:
    """The restore has begun this compaction already. The request returns when it has ended."""
    try:
        etcd.run(["compact", "--physical", str(revision)], timeout_s=WORK_S)
    except ProgramError as problem:
        if "required revision has been compacted" not in problem.output:
            raise
    etcd.run(["defrag"], timeout_s=WORK_S)
    etcd.run(["alarm", "disarm"])
