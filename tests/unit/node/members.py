"""Members of etcd, as a machine sees them."""

from __future__ import annotations

from infra.node.etcd_data.etcd_members import Member, Membership, Status

VICTIM, ASKED = "f0", "a0"
UP, DOWN = (
    Status(leader=ASKED, raft_index=9, version="3.6.8"),
    Status(error="context deadline exceeded"),
)


def member(
    id_: str, status: Status = UP, *, learner: bool = False, name: str | None = None
) -> Member:
    named = f"i-{id_}" if name is None else name
    return Member(
        id_,
        named,
        (f"https://10.0.0.{int(id_, 16)}:2380",),
        (f"https://{id_}:2379",),
        learner,
        status,
    )


def cluster(*members: Member, alarms: tuple[tuple[str, str], ...] = ()) -> Membership:
    return Membership("c1", ASKED, members, alarms)
