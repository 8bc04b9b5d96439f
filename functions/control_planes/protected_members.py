"""Match etcd members to control planes that join by the operator's own script. Pure.

Their Nodes and members are often named after an address. A replacement may get the address of the
dead machine, and with it the same Node name, member name and peer URL. Only the member's id
differs. So Regrow records when it first saw each id. A member that is older than an instance cannot
be that instance's own.

If in doubt, a member belongs to the machine that still exists, because Regrow then keeps it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime

from functions.domain.etcd.members import EtcdMember, MemberLink, StaticPod
from functions.domain.machine.facts import InstanceRecord, Unknown
from functions.domain.objects.resources import Instance, InstanceId, InstanceState, Node, Role


def may_run(instance: Instance, member: EtcdMember, first_seen: datetime | None) -> bool:
    """Return whether the instance has the member's address, and may have had it from the start."""
    if instance.state is InstanceState.TERMINATED or instance.role is Role.WORKER:
        return False
    is_older = first_seen is not None and first_seen < instance.launched_at
    has_address = not instance.node_addresses.isdisjoint(member.peer_addresses)
    return has_address and (member.responds or not is_older)


@dataclass(frozen=True)
class ProtectedMachines:
    """What is known about the machines.

    - `nodes`, `records`: only those of `control_planes`.
    - `instances`: those of the cluster, and untagged ones at the address of a member.
    - `first_seen`: by the id of a member. It is needed only for members that do not answer.
    """

    control_planes: Collection[InstanceId]
    instances: Mapping[InstanceId, Instance]
    nodes: Mapping[InstanceId, Node]
    records: Mapping[InstanceId, InstanceRecord]
    etcd_pods: Collection[StaticPod]
    first_seen: Mapping[str, datetime]

    def link(self, members: Iterable[EtcdMember]) -> tuple[MemberLink, ...] | Unknown:
        """Return the machine of each member, or Unknown if the facts contradict each other."""
        links: list[MemberLink] = []
        for member in sorted(members, key=lambda member: member.id):
            link = self._link(member)
            if isinstance(link, Unknown):
                return link
            if link.instance and any(link.instance == other.instance for other in links):
                return _contradiction(f"2 members are tied to {link.instance}")
            links.append(link)
        return tuple(links)

    def _link(self, member: EtcdMember) -> MemberLink | Unknown:
        named = self._named_like(member)
        first_seen = self.first_seen.get(member.id)
        # A start renews the launch time. So a machine that has served keeps its member in any case.
        existing = {one for one in named if one in self.records and self._exists(one)}
        existing |= {one.id for one in self.instances.values() if may_run(one, member, first_seen)}
        if len(existing) > 1:
            return _contradiction(f"{member} may belong to {' and '.join(sorted(existing))}")
        if existing:
            (machine,) = existing
            if machine in self.control_planes:
                return self._linked(member, machine, f"it has the name or address of {machine}")
            reason = f"its address is that of {machine}, which lacks the tags of a control plane"
            return MemberLink(member, None, None, reason)
        reason = "no machine of the cluster has had its name and address"
        if member.responds:
            return MemberLink(member, None, None, f"{reason}, but some machine runs it")
        if gone := [one for one in named if not self._exists(one)]:
            return self._linked(member, gone[-1], f"it is named after {gone[-1]}, which is gone")
        if any(pod.node_name == member.name for pod in self.etcd_pods):
            reason += ", but an etcd pod is on a Node of that name"
            return MemberLink(member, None, None, reason)
        return MemberLink(member, None, None, reason, is_orphan=True)

    def _named_like(self, member: EtcdMember) -> list[InstanceId]:
        """Return the machines whose Node has or had the member's name, the latest last."""
        records = sorted(self.records.values(), key=lambda record: record.first_seen)
        named = [record.instance for record in records if record.node_name == member.name]
        return named + [machine for machine, node in self.nodes.items() if node.name == member.name]

    def _exists(self, machine: InstanceId) -> bool:
        instance = self.instances.get(machine)
        return instance is not None and instance.state is not InstanceState.TERMINATED

    def _linked(self, member: EtcdMember, machine: InstanceId, reason: str) -> MemberLink:
        node = self.nodes.get(machine)
        return MemberLink(member, machine, node.name if node else None, reason)


def _contradiction(text: str) -> Unknown:
    return Unknown(f"Regrow cannot tell which machine each etcd member belongs to: {text}")
