"""The members of etcd as this machine's member knows them, and the few changes that are allowed.

The quorum is checked here again, because a voter may have died since Regrow's own check. `refusal`
has this rule, without I/O. `Etcd` runs etcdctl, and the functions at the end of this module read
its JSON.
"""

from __future__ import annotations

import base64
import fcntl
import json
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ..base.failures import NodeError, UnfinishedError
from ..base.machine import locked, run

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
    """The status of a member, or its `error`.

    - `leader` is the id of the leader as this member sees it, or `NO_LEADER`.
    - `db_size` is the size of the member's database, in bytes.
    - `error` says why there is no status. The other fields then have only their defaults.
    """

    leader: str = NO_LEADER
    raft_index: int = 0
    raft_applied_index: int = 0
    db_size: int = 0
    version: str = ""
    error: str = ""

    def document(self) -> dict[str, Any]:
        """Return the status as a JSON object for Regrow. After an error, it has only `error`."""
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
    """A member of etcd.

    - `id` is in hexadecimal, as etcdctl accepts it.
    - `name` and `client_urls` are empty if the member has never started.
    - `learner` is true for a member that has no vote.
    """

    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    learner: bool
    status: Status = field(default_factory=Status)

    @property
    def answers(self) -> bool:
        """Whether the member has given its status. A member that was not asked counts as silent."""
        return not self.status.error

    def document(self) -> dict[str, Any]:
        """Return the member as a JSON object for Regrow."""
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
    """The members of etcd, as the member with the id `own` has them.

    If `linearizable` is false, no quorum has confirmed the members, and they may be out of date.
    The alarms are then unknown, so `alarms` is empty. Otherwise it has pairs of a member's id and
    the type of its alarm, such as NOSPACE.
    """

    cluster_id: str
    own: str
    members: tuple[Member, ...]
    alarms: tuple[tuple[str, str], ...] = ()
    linearizable: bool = True

    def member(self, id_: str) -> Member | None:
        """Return the member with this id, or None."""
        matches = (member for member in self.members if member.id == id_)
        return next(matches, None)

    @property
    def leader(self) -> Member | None:
        """Return the leader, if the members that answer agree and it answers too.

        Members that know no leader are ignored. Return None if no leader is named, or several.
        """
        answering = [member for member in self.members if member.answers]
        leader_ids = {member.status.leader for member in answering} - {NO_LEADER}
        if len(leader_ids) != 1:
            return None
        leader = self.member(leader_ids.pop())
        if leader is None or not leader.answers:
            return None
        return leader

    def healthy(self, member: Member) -> bool:
        """Return whether the member answers and has no alarm."""
        with_alarm = {member_id for member_id, _ in self.alarms}
        return member.answers and member.id not in with_alarm

    def document(self) -> dict[str, Any]:
        """Return the answer of the action `members`.

        `asked` is the name of this machine's own member. It is empty if the list lacks that member.
        """
        own = self.member(self.own)
        members = [member.document() for member in self.members]
        alarms = [{"member": member, "type": kind} for member, kind in self.alarms]
        return {
            "cluster_id": self.cluster_id,
            "asked": own.name if own else "",
            "linearizable": self.linearizable,
            "members": members,
            "alarms": alarms,
        }


def refusal(membership: Membership, victim: Member, peer_url: str) -> str | None:
    """Return why this member must not be removed through this machine, or None if it may be.

    The removal needs a quorum of the present voters, and must leave a quorum of the others. If the
    victim answers, it counts only for the first. A learner has no vote, so its removal only needs a
    leader.

    `peer_url` is where the caller expects the victim. The removal is refused if the victim has
    another address. No voter is removed while a member is still joining.
    """
    if not membership.linearizable:
        return "no quorum confirms who the members are"
    if victim.id == membership.own:
        return "it is the member of the machine that was asked"
    if peer_url not in victim.peer_urls:
        actual_urls = ", ".join(victim.peer_urls)
        return f"its peer URL is {actual_urls}"
    if membership.leader is None:
        return "no member that answers leads"
    if victim.learner:
        return None
    voters = [member for member in membership.members if not member.learner]
    if len(voters) == 1:
        return "it is the last voter"
    # A member is still joining as long as it is a learner, or has never started.
    joining = [member.id for member in membership.members if member.learner or not member.name]
    if joining:
        return f"{', '.join(joining)} is still joining"
    other_voters = [voter for voter in voters if voter.id != victim.id]
    healthy_afterwards = sum(membership.healthy(voter) for voter in other_voters)
    healthy_now = healthy_afterwards + membership.healthy(victim)
    missing_now = _missing_quorum(healthy_now, len(voters), "now")
    if missing_now:
        return missing_now
    return _missing_quorum(healthy_afterwards, len(voters) - 1, "afterwards")


def _missing_quorum(healthy: int, voters: int, when: str) -> str | None:
    """Return why the healthy voters are not a quorum, or None. `when` is a word for the message."""
    needed = quorum(voters)
    if healthy >= needed:
        return None
    return f"{healthy} of {voters} voters are healthy {when}, {needed} are needed"


def quorum(voters: int) -> int:
    """Return the smallest majority of the voters, such as 2 of 3, or 3 of 4."""
    return voters // 2 + 1


@dataclass(frozen=True)
class Etcd:
    """Runs etcdctl with the certificate that kubeadm made for its own health check.

    `endpoint` is this machine's own member, and `pki` is the folder with the certificate. Other
    members are reached at the client URLs that the member list names.
    """

    endpoint: str = LOCAL
    pki: Path = PKI

    def members(self, *, unasked: str = "") -> Membership:
        """Return the members with their statuses. The member with the id `unasked` is not asked.

        Without a quorum, this is what the local member remembers. All members are asked at the same
        time as the quorum, so that dead members cost no extra time. Raises NodeError if even the
        local member does not answer.
        """
        local = self._list("s")

        def status(member: Member) -> Status:
            if member.id == unasked:
                return Status(error="it was not asked")
            return self._status(member)

        # Each member gets a thread, and so does the request to the quorum.
        threads = len(local.members) + 1
        with ThreadPoolExecutor(max_workers=threads) as pool:
            confirmation = pool.submit(self.confirmed)
            answers = pool.map(status, local.members)
            statuses = dict(zip(local.members, answers))
        try:
            membership = confirmation.result()
        except NodeError:
            membership = replace(local, linearizable=False)
        members = []
        for member in membership.members:
            # If the quorum knows a member differently than the local list, ask that member now.
            member_status = statuses.get(member) or status(member)
            members.append(replace(member, status=member_status))
        return replace(membership, members=tuple(members))

    def remove(self, member_id: str, peer_url: str) -> dict[str, Any]:
        """Remove a member, unless that would risk the quorum.

        The member is usually dead, and to find this out takes seconds. So it is asked only if the
        removal would be refused without its answer. The result is one of these:

        - `{"removed": True}`, with a `reason` if etcdctl failed but the member is gone
        - `{"removed": False, "reason": ...}` if a quorum confirms that the member was already gone
        - `{"refused": ...}` with the reason why nothing was changed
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
            self.run(["member", "remove", member_id])
        except NodeError as problem:
            after_attempt = self._list("l")
            if after_attempt.member(member_id) is not None:
                raise
            complaint = _last_line(problem)
            return {
                "removed": True,
                "reason": f"it is gone, although etcdctl says {complaint}",
            }
        return {"removed": True}

    def move_leader(self, member_id: str) -> dict[str, Any]:
        """Let this voter lead. Only the present leader can hand over the leadership.

        In the result, `moved` says whether the leader has changed, and `leader` is the id of the
        leader afterwards. If nothing has changed, `reason` says why.
        """
        membership = self.members()
        leader = membership.leader
        successor = membership.member(member_id)
        leader_id = leader.id if leader else NO_LEADER
        unmoved = {"moved": False, "leader": leader_id}
        if leader is None or not leader.client_urls:
            return {**unmoved, "reason": "no member that answers leads"}
        if leader.id == member_id:
            return {**unmoved, "reason": "it leads already"}
        if successor is None or successor.learner or not membership.healthy(successor):
            return {**unmoved, "reason": f"{member_id} is not a healthy voter"}
        leader_url = leader.client_urls[0]
        self.run(["move-leader", member_id], endpoint=leader_url)
        return {"moved": True, "leader": member_id}

    def save(self, file: Path, *, timeout_s: float) -> None:
        """Save a snapshot of this machine's own member.

        The member must answer a short request first, because etcdctl would wait for a silent one
        until the timeout. The snapshot is as large as the database.
        """
        with self.database_lock(fcntl.LOCK_SH):
            require_space("a snapshot", self.own_status().db_size, file.parent)
            self.run(["snapshot", "save", str(file)], timeout_s=timeout_s)

    def database_lock(self, how: int = fcntl.LOCK_EX) -> AbstractContextManager[None]:
        """A member that defragments waits for a running snapshot, and serves nothing meanwhile.

        So both take this lock first. It is on `pki`, which all of Regrow's programs know.
        """
        return locked(self.pki, how)

    def own_status(self) -> Status:
        status = _status(self.query(["endpoint", "status"], timeout_s=STATUS_S))
        if status.error:
            raise NodeError(status.error)
        return status

    def get(self, key: str) -> tuple[bytes | None, int]:
        """Return the value of a key and etcd's revision, by a linearizable read."""
        answer = self.query(["get", key])
        values = [base64.b64decode(found.get("value", "")) for found in answer.get("kvs", ())]
        return (values[0] if values else None), answer["header"]["revision"]

    def _list(self, consistency: str) -> Membership:
        """Return the members, without their statuses and alarms.

        With the `consistency` "s" (serializable), the local member answers alone. With "l"
        (linearizable), a quorum must confirm the answer.
        """
        try:
            answer = self.query(["member", "list", f"--consistency={consistency}"])
            return read_membership(answer)
        except NodeError as problem:
            if "unknown flag: --consistency" not in str(problem):
                raise
            raise NodeError(
                "this machine's etcdctl is of etcd 3.5 or older, which cannot be asked for that: "
                "renew etcd's tools with prepare.py"
            ) from problem

    def confirmed(self) -> Membership:
        """Return the members and the alarms, as a quorum confirms them.

        Raises NodeError if there is no quorum.
        """
        membership = self._list("l")
        alarm_list = self.query(["alarm", "list"])
        return replace(membership, alarms=_alarms(alarm_list))

    def _status(self, member: Member) -> Status:
        """Ask a member for its status, at its own client URL.

        A failure is returned as the `error` of the status, so that the other members are still
        listed.
        """
        if not member.client_urls:
            return Status(error="it has never started")
        endpoint = member.client_urls[0]
        try:
            answer = self.query(["endpoint", "status"], endpoint=endpoint, timeout_s=STATUS_S)
        except NodeError as problem:
            return Status(error=_last_line(problem))
        return _status(answer, member.id)

    def query(
        self, command: Sequence[str], *, endpoint: str = "", timeout_s: float = CALL_S
    ) -> Any:
        """Run an etcdctl command as `run` does, and return its parsed JSON output."""
        json_command = [*command, "--write-out=json"]
        text = self.run(json_command, endpoint=endpoint, timeout_s=timeout_s)
        try:
            return json.loads(text)
        except ValueError as problem:
            name = " ".join(command[:2])
            raise NodeError(f"etcdctl {name} answered with something that is not JSON") from problem

    def run(self, command: Sequence[str], *, endpoint: str = "", timeout_s: float = CALL_S) -> str:
        """Run an etcdctl command, and return its output. Raise NodeError if it fails.

        An empty `endpoint` means this machine's own member. `timeout_s` limits etcdctl's request.
        The process itself gets `STARTING_S` longer.
        """
        target = endpoint or self.endpoint
        flags = [
            f"--endpoints={target}",
            *self._tls_flags(),
            f"--dial-timeout={STATUS_S:.0f}s",
            f"--command-timeout={timeout_s:.0f}s",
        ]
        process_timeout_s = timeout_s + STARTING_S
        return run(["etcdctl", *command, *flags], timeout_s=process_timeout_s)

    def _tls_flags(self) -> list[str]:
        client = self.pki / "healthcheck-client"
        return [f"--cacert={self.pki / 'ca.crt'}", f"--cert={client}.crt", f"--key={client}.key"]


def require_space(what: str, size_bytes: int, folder: Path) -> None:
    """Raise NodeError unless `SPARE_BYTES` stay free, because etcd stops when it cannot write."""
    free_bytes = shutil.disk_usage(folder).free
    if free_bytes < size_bytes + SPARE_BYTES:
        raise UnfinishedError(
            f"{what} needs {size_bytes >> 20} MiB and must leave {SPARE_BYTES >> 20} MiB, but "
            f"{folder} has {free_bytes >> 20} MiB left"
        )


def read_membership(answer: Any) -> Membership:
    """Read etcdctl's member list, which has ids as decimal numbers and leaves out empty values.

    Raises NodeError if the answer has another form.
    """
    try:
        members = []
        for listed in answer["members"]:
            member = Member(
                id=_hex(listed["ID"]),
                name=listed.get("name", ""),
                peer_urls=tuple(listed.get("peerURLs", ())),
                client_urls=tuple(listed.get("clientURLs", ())),
                learner=listed.get("isLearner", False),
            )
            members.append(member)
        header = answer["header"]
        cluster_id = _hex(header["cluster_id"])
        own_id = _hex(header["member_id"])
        return Membership(cluster_id, own_id, tuple(members))
    except (KeyError, TypeError, ValueError, AttributeError) as problem:
        raise NodeError(f"etcdctl's member list has an unexpected form ({problem!r})") from problem


def _status(answer: Any, member_id: str = "") -> Status:
    """Read etcdctl's endpoint status.

    The result is an error if the answer has another form. If `member_id` is given, an answer from
    any other member is an error too.
    """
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
        return Status(error=f"etcdctl's endpoint status has an unexpected form ({problem!r})")


def _alarms(answer: Any) -> tuple[tuple[str, str], ...]:
    """Read etcdctl's alarm list, as pairs of a member's id and the type of its alarm.

    A type that `ALARMS` lacks is named by its number, as in `alarm 3`. Raises NodeError if the
    answer has another form.
    """
    try:
        listed = answer.get("alarms") or ()
        raised = [(alarm["memberID"], alarm["alarm"]) for alarm in listed]
        alarms = []
        for member_id, kind in raised:
            alarm_name = ALARMS.get(kind, f"alarm {kind}")
            alarms.append((_hex(member_id), alarm_name))
        return tuple(alarms)
    except (KeyError, TypeError, ValueError, AttributeError) as problem:
        raise NodeError(f"etcdctl's alarm list has an unexpected form ({problem!r})") from problem


def _hex(number: int) -> str:
    """Return an id in the form that etcdctl accepts.

    In JSON an id is an unsigned 64-bit number, which Python reads without loss.
    """
    return f"{number:x}"


def _last_line(problem: NodeError) -> str:
    """Return the last line of an error, cut to its last `LONGEST_REASON` characters."""
    lines = str(problem).strip().splitlines()
    last_line = lines[-1]
    return last_line[-LONGEST_REASON:]
