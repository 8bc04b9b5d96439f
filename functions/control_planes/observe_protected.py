"""Read what is special about control planes that join by the operator's own script."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from datetime import datetime

from functions.control_planes.protected_members import ProtectedMachines
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import API_SERVER, Etcd, EtcdMember, MemberLink
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.resources import RUNNING_STATES, Instance, InstanceId, InstanceState
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.ports import Ports


def member_key(member: EtcdMember) -> str:
    """Return the key of the flag whose time is when a pass first saw this member."""
    return f"etcd-member#{member.id}"


def read_first_seen(
    members: Iterable[EtcdMember], ports: Ports, *, now: datetime
) -> Mapping[str, datetime]:
    """Return when Regrow first saw each member that does not answer, by the member's id."""
    silent = (member for member in members if not member.responds)
    times = {member.id: ports.store.flag_set_at(member_key(member), now=now) for member in silent}
    return {id_: at for id_, at in times.items() if at}


def read_untagged(
    members: Iterable[EtcdMember], tagged: Collection[Instance], ports: Ports
) -> tuple[Instance, ...]:
    """Return other instances at the members' addresses, such as control planes added by hand."""
    existing = [one for one in tagged if one.state is not InstanceState.TERMINATED]
    known = {address for instance in existing for address in instance.node_addresses}
    addresses = {address for member in members for address in member.peer_addresses} - known
    found = ports.ec2.at_addresses(sorted(addresses)) if addresses else ()
    # Other VPCs may use the same addresses.
    vpcs = {instance.vpc for instance in existing}
    return tuple(instance for instance in found if instance.vpc in vpcs)


def link_protected_members(
    etcd: Etcd | Unknown, cluster: ClusterSnapshot, ports: Ports, *, now: datetime
) -> tuple[MemberLink, ...] | Unknown:
    pods = cluster.etcd_pods
    if isinstance(etcd, Unknown):
        return etcd
    if isinstance(pods, Unknown):
        return pods

    def link() -> tuple[MemberLink, ...] | Unknown:
        machines = control_planes(cluster)
        untagged = read_untagged(etcd.members, cluster.instances.values(), ports)
        return ProtectedMachines(
            machines,
            {**{instance.id: instance for instance in untagged}, **cluster.instances},
            {one: cluster.nodes[one] for one in machines if one in cluster.nodes},
            {one: cluster.records[one] for one in machines if one in cluster.records},
            pods,
            read_first_seen(etcd.members, ports, now=now),
        ).link(etcd.members)

    return read_or_unknown(link)


def as_protected(state: ControlPlaneState, cluster: ClusterSnapshot) -> ControlPlaneState:
    """Fill in what join records and the API's load balancer tell about other control planes."""
    instances = (cluster.instances.get(machine) for machine in control_planes(cluster))
    running = {one.id: one for one in instances if one and one.state in RUNNING_STATES}
    members = state.member_by_instance
    joining = {machine for machine, member in members.items() if member.is_joining}
    if isinstance(state.admission, Admission):
        joining.add(state.admission.instance)
    joining &= running.keys()
    with_node = running.keys() & cluster.nodes.keys()
    outside_groups = frozenset(with_node - cluster.group_of.keys())
    pods = () if isinstance(state.static_pods, Unknown) else state.static_pods
    with_api = {pod.node_name for pod in pods if pod.component == API_SERVER and pod.ready}
    # The pods of a dead machine look Ready for a while, but its member does not answer.
    serving: frozenset[InstanceId] = frozenset(
        link.instance
        for link in state.known_links
        if link.instance and link.node_name in with_api and link.member.responds
    )
    replacement_at_address = {
        machine: new.id
        for machine in (cluster.nodes.keys() & control_planes(cluster)) - with_node
        for new in running.values()
        if new.id not in with_node
        if not new.node_addresses.isdisjoint(cluster.nodes[machine].addresses)
    }
    return replace(
        state,
        is_protected=True,
        joining=frozenset(joining),
        joined=(state.joined | outside_groups) - joining,
        outside_groups=outside_groups,
        replacement_at_address=replacement_at_address,
        registered_targets=frozenset(),
        healthy_targets=serving,
    )
