"""The members of etcd as this machine's member knows them, and the few changes that are allowed.

The quorum is checked here again, because a voter may have died since Regrow's own check.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from .failures import NodeError
from .machine import run

LOCAL = "https://127.0.0.1:2379"
PKI = Path("/etc/kubernetes/pki/etcd")
STATUS_S = 2.0
CALL_S = 4.0
"""A leader is elected within about a second. So if a call takes longer, there is no quorum."""
STARTING_S = 5.0
"""Extra time for etcdctl itself to start and end on a busy machine."""
ALARMS = {1: "NOSPACE", 2: "CORRUPT"}  # etcd's AlarmType
LONGEST_REASON = 300
NO_LEADER = "0"
SPARE_BYTES = 256 << 20
"""The space that a snapshot leaves on the disk. etcd's log grows by files of 64 MB."""


@dataclass(frozen=True)
class Status:
    """The status of a member, or its `error`."""

    leader: str = NO_LEADER
    raft_index: int = 0
    raft_applied_index: int = 0
    db_size: int = 0
    version: str = ""
    error: str = ""

    def document(self) -> dict[str, Any]:
        if self.error:
            return {"error": self.error}
        return {
            "leader": self.leader,
            "raft_index": self.raft_index,
            "raft_applied_index": self.raft_applied_index,
            "db_size": self.db_size,
            "version": self.version,
        }


@dataclass(frozen=True)
class Member:
    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    learner: bool
    status: Status = field(default_factory=Status)

    @property
    def answers(self) -> bool:
        return not self.status.error

    def document(self) -> dict[str, Any]:
        return {
            "id": self.id,
            "name": self.name,
            "peer_urls": list(self.peer_urls),
            "client_urls": list(self.client_urls),
            "learner": self.learner,
            "status": self.status.document(),
        }


@dataclass(frozen=True)
class Membership:
    """The members of etcd, as the member `own` has them.

    If `linearizable` is false, no quorum has confirmed them, and they may be out of date.
    """

    cluster_id: str
    own: str
    members: tuple[Member, ...]
    alarms: tuple[tuple[str, str], ...] = ()
    linearizable: bool = True

    def member(self, id_: str) -> Member | None:
        return next((member for member in self.members if member.id == id_), None)

    @property
    def leader(self) -> Member | None:
        """Return the leader, if the members that answer agree and it answers too."""
        named = {member.status.leader for member in self.members if member.answers} - {NO_LEADER}
        if len(named) != 1:
            return None
        leader = self.member(named.pop())
        return leader if leader and leader.answers else None

    def healthy(self, member: Member) -> bool:
        with_alarm = {member_id for member_id, _ in self.alarms}
        return member.answers and member.id not in with_alarm

    def document(self) -> dict[str, Any]:
        own = self.member(self.own)
        return {
            "cluster_id": self.cluster_id,
            "asked": own.name if own else "",
            "linearizable": self.linearizable,
            "members": [member.document() for member in self.members],
            "alarms": [{"member": member, "type": kind} for member, kind in self.alarms],
        }


def refusal(membership: Membership, victim: Member, peer_url: str) -> str | None:
    """Return why this member must not be removed through this machine, or None if it may be.

    The removal needs a quorum of the present voters, and must leave a quorum of the others. If the
    victim answers, it counts only for the first. A learner has no vote, so its removal only needs a
    leader.
    """
    if not membership.linearizable:
        return "no quorum confirms who the members are"
    if victim.id == membership.own:
        return "it is the member of the machine that was asked"
    if peer_url not in victim.peer_urls:
        return f"its peer URL is {', '.join(victim.peer_urls)}"
    if membership.leader is None:
        return "no member that answers leads"
    if victim.learner:
        return None
    voters = [member for member in membership.members if not member.learner]
    if len(voters) == 1:
        return "it is the last voter"
    unsettled = [member.id for member in membership.members if member.learner or not member.name]
    if unsettled:
        return f"{', '.join(unsettled)} is still joining"
    remaining = sum(membership.healthy(voter) for voter in voters if voter.id != victim.id)
    present = remaining + membership.healthy(victim)
    missing_now = _missing_quorum(present, len(voters), "now")
    return missing_now or _missing_quorum(remaining, len(voters) - 1, "afterwards")


def _missing_quorum(healthy: int, voters: int, when: str) -> str | None:
    needed = quorum(voters)
    if healthy >= needed:
        return None
    return f"{healthy} of {voters} voters are healthy {when}, {needed} have to be"


def quorum(voters: int) -> int:
    return voters // 2 + 1


@dataclass(frozen=True)
class Etcd:
    """Runs etcdctl with the certificate that kubeadm made for its own health check."""

    endpoint: str = LOCAL
    pki: Path = PKI

    def members(self, *, unasked: str = "") -> Membership:
        """Return the members with their statuses, except for the `unasked` one.

        Without a quorum, this is what the local member remembers. All members are asked at the same
        time as the quorum, so that dead members cost no extra time.
        """
        local = self._list("s")

        def status(member: Member) -> Status:
            if member.id == unasked:
                return Status(error="it was not asked")
            return self._status(member)

        with ThreadPoolExecutor(max_workers=len(local.members) + 1) as pool:
            confirmation = pool.submit(self._confirmed)
            statuses = dict(zip(local.members, pool.map(status, local.members)))
        try:
            membership = confirmation.result()
        except NodeError:
            membership = replace(local, linearizable=False)
        members = tuple(
            replace(member, status=statuses.get(member) or status(member))
            for member in membership.members
        )
        return replace(membership, members=members)

    def remove(self, member_id: str, peer_url: str) -> dict[str, Any]:
        """Remove a member, unless that would risk the quorum.

        The member is usually dead, and to find this out takes seconds. So it is asked only if the
        others are not enough for a quorum.
        """
        membership = self.members(unasked=member_id)
        victim = membership.member(member_id)
        if victim and membership.linearizable and refusal(membership, victim, peer_url):
            membership = self.members()
            victim = membership.member(member_id)
        if victim is None:
            if not membership.linearizable:
                return {"refused": "no quorum confirms who the members are"}
            return {"removed": False, "reason": "it is gone already"}
        reason = refusal(membership, victim, peer_url)
        if reason:
            return {"refused": reason}
        try:
            self._run(["member", "remove", member_id])
        except NodeError as problem:
            if self._list("l").member(member_id) is not None:
                raise
            return {
                "removed": True,
                "reason": f"it is gone, although etcdctl says {_last_line(problem)}",
            }
        return {"removed": True}

    def move_leader(self, member_id: str) -> dict[str, Any]:
        """Let this voter lead. Only the present leader can hand over the leadership."""
        membership = self.members()
        leader = membership.leader
        successor = membership.member(member_id)
        unmoved = {"moved": False, "leader": leader.id if leader else NO_LEADER}
        if leader is None or not leader.client_urls:
            return {**unmoved, "reason": "no member that answers leads"}
        if leader.id == member_id:
            return {**unmoved, "reason": "it leads already"}
        if successor is None or successor.learner or not membership.healthy(successor):
            return {**unmoved, "reason": f"{member_id} is no healthy voter"}
        self._run(["move-leader", member_id], endpoint=leader.client_urls[0])
        return {"moved": True, "leader": member_id}

    def save(self, file: Path, *, timeout_s: float) -> None:
        """Save a snapshot of this machine's own member.

        The member must answer a short request first, because etcdctl would wait for a silent one
        until the timeout. The snapshot is as large as the database. It must not fill the disk,
        because etcd stops when it cannot write.
        """
        status = _status(self._query(["endpoint", "status"], timeout_s=STATUS_S))
        if status.error:
            raise NodeError(status.error)
        free_bytes = shutil.disk_usage(file.parent).free
        if free_bytes < status.db_size + SPARE_BYTES:
            raise NodeError(
                f"a snapshot needs {status.db_size >> 20} MiB and must leave "
                f"{SPARE_BYTES >> 20} MiB, but {file.parent} has {free_bytes >> 20} MiB left"
            )
        self._run(["snapshot", "save", str(file)], timeout_s=timeout_s)

    def _list(self, consistency: str) -> Membership:
        try:
            return _membership(self._query(["member", "list", f"--consistency={consistency}"]))
        except NodeError as problem:
            if "unknown flag: --consistency" not in str(problem):
                raise
            raise NodeError(
                "this machine's etcdctl is of etcd 3.5 or older, which cannot be asked for that: "
                "renew etcd's tools with prepare.py"
            ) from problem

    def _confirmed(self) -> Membership:
        """Return the members and the alarms, as a quorum confirms them."""
        membership = self._list("l")
        return replace(membership, alarms=_alarms(self._query(["alarm", "list"])))

    def _status(self, member: Member) -> Status:
        if not member.client_urls:
            return Status(error="it has never started")
        endpoint = member.client_urls[0]
        try:
            answer = self._query(["endpoint", "status"], endpoint=endpoint, timeout_s=STATUS_S)
        except NodeError as problem:
            return Status(error=_last_line(problem))
        return _status(answer, member.id)

    def _query(
        self, command: Sequence[str], *, endpoint: str = "", timeout_s: float = CALL_S
    ) -> Any:
        text = self._run([*command, "--write-out=json"], endpoint=endpoint, timeout_s=timeout_s)
        try:
            return json.loads(text)
        except ValueError as problem:
            raise NodeError(
                f"etcdctl {' '.join(command[:2])} answered with something that is no JSON"
            ) from problem

    def _run(self, command: Sequence[str], *, endpoint: str = "", timeout_s: float = CALL_S) -> str:
        flags = [
            f"--endpoints={endpoint or self.endpoint}",
            f"--cacert={self.pki / 'ca.crt'}",
            f"--cert={self.pki / 'healthcheck-client.crt'}",
            f"--key={self.pki / 'healthcheck-client.key'}",
            f"--dial-timeout={STATUS_S:.0f}s",
            f"--command-timeout={timeout_s:.0f}s",
        ]
        return run(["etcdctl", *command, *flags], timeout_s=timeout_s + STARTING_S)


def _membership(answer: Any) -> Membership:
    """Read etcdctl's member list, which has ids as decimal numbers and leaves out empty values."""
    try:
        members = tuple(
            Member(
                id=_hex(member["ID"]),
                name=member.get("name", ""),
                peer_urls=tuple(member.get("peerURLs", ())),
                client_urls=tuple(member.get("clientURLs", ())),
                learner=member.get("isLearner", False),
            )
            for member in answer["members"]
        )
        header = answer["header"]
        return Membership(_hex(header["cluster_id"]), _hex(header["member_id"]), members)
    except (KeyError, TypeError, ValueError, AttributeError) as problem:
        raise NodeError(f"etcdctl's member list lacks something ({problem!r})") from problem


def _status(answer: Any, member_id: str = "") -> Status:
    """Return the status of a member, or an error if another one than `member_id` answers there."""
    try:
        status = answer[0]["Status"]
        answering = _hex(status["header"]["member_id"])
        if member_id and answering != member_id:
            return Status(error=f"another member answers there: {answering}")
        return Status(
            leader=_hex(status.get("leader", 0)),
            raft_index=int(status.get("raftIndex", 0)),
            raft_applied_index=int(status.get("raftAppliedIndex", 0)),
            db_size=int(status.get("dbSize", 0)),
            version=str(status.get("version", "")),
        )
    except (KeyError, IndexError, TypeError, ValueError, AttributeError) as problem:
        return Status(error=f"etcdctl's endpoint status lacks something ({problem!r})")


def _alarms(answer: Any) -> tuple[tuple[str, str], ...]:
    """Return the members with an alarm, each with the type of the alarm."""
    try:
        raised = [(alarm["memberID"], alarm["alarm"]) for alarm in answer.get("alarms") or ()]
        return tuple((_hex(member), ALARMS.get(kind, f"alarm {kind}")) for member, kind in raised)
    except (KeyError, TypeError, ValueError, AttributeError) as problem:
        raise NodeError(f"etcdctl's alarm list lacks something ({problem!r})") from problem


def _hex(number: int) -> str:
    """Return an id in the form that etcdctl accepts.

    In JSON an id is an unsigned 64-bit number, which Python reads without loss.
    """
    return f"{number:x}"


def _last_line(problem: NodeError) -> str:
    lines = str(problem).strip().splitlines()
    return lines[-1][-LONGEST_REASON:]
