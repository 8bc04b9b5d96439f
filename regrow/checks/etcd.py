"""Read the state of etcd from etcdctl's output, and judge it."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import urlsplit

from regrow.checks.findings import Finding, judge_none
from regrow.checks.witness import SeenNode

_PKI = "/etc/kubernetes/pki/etcd"
ETCDCTL = (
    "etcdctl --endpoints=https://127.0.0.1:2379 --dial-timeout=1s --command-timeout=2s "
    f"--write-out=json --cacert={_PKI}/ca.crt --cert={_PKI}/healthcheck-client.crt "
    f"--key={_PKI}/healthcheck-client.key"
)
_ALARMS = {1: "NOSPACE", 2: "CORRUPT"}
"""The names of etcd's alarms, by their number in etcdctl's JSON."""


@dataclass(frozen=True)
class SeenMember:
    """A member as etcd lists it.

    - `id` is the member's ID in hexadecimal.
    - `name` is the name of its machine. It is empty until the member has started.
    - `learner` says that the member does not vote yet.
    """

    id: str
    name: str
    peer_url: str
    learner: bool

    @property
    def address(self) -> str:
        """The host in the member's peer URL, or "" if the URL has none."""
        return urlsplit(self.peer_url).hostname or ""

    def __str__(self) -> str:
        """Return the ID with the machine's name, or with its address if it has not started."""
        name = self.name or f"not started, {self.address}"
        return f"{self.id} ({name})"


@dataclass(frozen=True)
class EtcdState:
    """The state of etcd at one moment, as the control plane `reported_by` sees it.

    `leader_id` is the ID of a member, or None if there is no leader. Each entry of `alarms` names
    the alarm and the member's ID, such as `NOSPACE of 8e9e05c5`.
    """

    at: datetime
    reported_by: str
    members: tuple[SeenMember, ...]
    leader_id: str | None
    alarms: tuple[str, ...] = ()
    cluster_id: str = ""

    @property
    def voters(self) -> tuple[SeenMember, ...]:
        """The members that are not learners."""
        return tuple(member for member in self.members if not member.learner)

    @property
    def learners(self) -> tuple[SeenMember, ...]:
        """The members that do not vote yet."""
        return tuple(member for member in self.members if member.learner)

    @property
    def leader_name(self) -> str | None:
        """The name of the leader's machine, or None if no member is the leader."""
        for member in self.members:
            if member.id == self.leader_id:
                return member.name
        return None

    @property
    def ids(self) -> set[str]:
        """The IDs of all members, including learners, in hexadecimal."""
        return {member.id for member in self.members}

    @property
    def names(self) -> set[str]:
        """The names of the members, which are those of their machines."""
        return {member.name for member in self.members}


def state_script(etcdctl: str = ETCDCTL) -> str:
    """Return the script that prints the three lines which `read_state` expects."""
    return f"{etcdctl} member list && {etcdctl} alarm list && {etcdctl} endpoint status"


def read_state(machine: str, output: str, at: datetime) -> EtcdState:
    """Read etcdctl's output about members, alarms and endpoints, with one line of JSON for each.

    `machine` is the control plane that has answered. Raise ValueError if the output is different.
    """
    lines = [line for line in output.splitlines() if line.strip()]
    members, alarms, endpoints = (json.loads(line) for line in lines)
    status = endpoints[0]["Status"]
    leader = status.get("leader", 0)
    seen_members = read_members(members)
    leader_id = f"{leader:x}" if leader else None
    raised = _read_alarms(alarms)
    cluster_id = f"{members.get('header', {}).get('cluster_id', 0):x}"
    return EtcdState(at, machine, seen_members, leader_id, raised, cluster_id)


def _read_alarms(answer: Mapping[str, Any]) -> tuple[str, ...]:
    """Return a text for each alarm in etcdctl's JSON, such as `NOSPACE of 8e9e05c5`.

    An alarm without a known name is shown by its number.
    """
    raised = []
    for alarm in answer.get("alarms", ()):
        code = alarm["alarm"]
        name = _ALARMS.get(code, code)
        member_id = alarm["memberID"]
        raised.append(f"{name} of {member_id:x}")
    return tuple(raised)


def read_members(answer: Mapping[str, object]) -> tuple[SeenMember, ...]:
    """Return the members from etcdctl's JSON, which has their IDs as decimal numbers.

    Raise ValueError if `members` is not a list, and LookupError if a member lacks its ID or its
    peer URL.
    """
    members = answer.get("members", [])
    if not isinstance(members, list):
        raise ValueError(f"no list of members: {members!r}")
    seen_members = []
    for member in members:
        seen = SeenMember(
            id=f"{member['ID']:x}",
            name=member.get("name", ""),
            peer_url=member["peerURLs"][0],
            learner=member.get("isLearner", False),
        )
        seen_members.append(seen)
    return tuple(seen_members)


def judge_etcd(
    state: EtcdState | None, *, wanted: int, machines: Iterable[str], nodes: Mapping[str, SeenNode]
) -> tuple[Finding, ...]:
    """Return findings about the state of etcd at the end of a drill.

    - `state` is None if etcd does not answer. The only finding then says so.
    - `wanted` is the number of voters that etcd must have.
    - `machines` are the members of the control planes' Auto Scaling group.
    """
    if state is None:
        return (Finding("etcd answers", False, "not once"),)
    voters = len(state.voters)
    leader = state.leader_name
    ready = set()
    for machine in machines:
        node = nodes.get(machine)
        if node is not None and node.ready:
            ready.add(machine)
    without_node = [str(member) for member in state.members if member.name not in ready]
    learners = [str(member) for member in state.learners]
    matches_group = not without_node and state.names == set(machines)
    seen_machines = ", ".join(without_node) or f"{len(ready)} machines"
    return (
        Finding(f"etcd has {wanted} voters", voters == wanted, str(voters)),
        judge_none("no learner is left", learners),
        judge_none("no alarm is raised", state.alarms),
        Finding("etcd has a leader", leader is not None, leader or "none"),
        Finding(
            "every member is a machine of the group with a Ready Node",
            matches_group,
            seen_machines,
        ),
    )
