"""Store etcd's members while it has a quorum, and find their instances after it has lost it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import partial

from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.membership import NEVER, Member, Membership, confirmed
from functions.domain.machine.facts import read_or_unknown
from functions.domain.objects.resources import Instance, InstanceId, InstanceState, Role
from functions.reconcile.ports import Ports


def record_membership(state: ControlPlaneState, fleet: Collection[Instance], ports: Ports) -> None:
    """After a failure, the next pass tries again."""
    etcd = state.etcd
    if not isinstance(etcd, Etcd) or not etcd.linearizable:
        return
    if failure := read_or_unknown(partial(_record, etcd, state, fleet, ports)):
        ports.log.info("members_not_recorded", reason=failure.reason)


def locate(
    listed: Iterable[Member], stored: Membership | None, fleet: Collection[Instance], ports: Ports
) -> tuple[set[InstanceId], tuple[Member, ...]]:
    """Search for the members whose instance is not stored.

    Return the instances at their addresses, and the members that may run beyond the cluster's VPCs.
    """
    members = {one.id: one for one in (*listed, *(stored.members if stored else ()))}
    unplaced = [member for member in members.values() if member.instance is None]
    instances: set[InstanceId] = set()
    elsewhere = []
    for member, found in _at_addresses(unplaced, ports).items():
        if near := _beside(fleet, found):
            instances |= {one.id for one in near if one.role is not Role.WORKER}
        elif found or member.current_at != NEVER:
            elsewhere.append(member)
    return instances, tuple(elsewhere)


def _record(
    etcd: Etcd, state: ControlPlaneState, fleet: Collection[Instance], ports: Ports
) -> None:
    instances = {member.id: machine for machine, member in state.member_by_instance.items()}
    unlinked = [Member.of(one) for one in etcd.members if one.responds and one.id not in instances]
    for member, found in _at_addresses(unlinked, ports).items():
        candidates = {instance.id for instance in _beside(fleet, found) or found}
        if len(candidates) == 1:
            instances[member.id] = candidates.pop()
    ports.store.save_membership(confirmed(etcd, instances, ports.store.membership(), state.at))


def _at_addresses(members: Collection[Member], ports: Ports) -> Mapping[Member, list[Instance]]:
    addresses = sorted({address for member in members for address in member.addresses})
    found = ports.ec2.at_addresses(addresses) if addresses else ()
    existing = [one for one in found if one.state is not InstanceState.TERMINATED]
    return {
        member: [one for one in existing if not one.node_addresses.isdisjoint(member.addresses)]
        for member in members
    }


def _beside(fleet: Collection[Instance], found: Iterable[Instance]) -> list[Instance]:
    """Other VPCs may use the same addresses."""
    vpcs = {instance.vpc for instance in fleet}
    return [instance for instance in found if instance.vpc in vpcs]
