"""Read the state of all control planes at once.

AWS lists the instances, and one control plane answers for etcd. Kubernetes shows which etcd member
belongs to which machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property, partial

from functions.control_planes.observe_protected import as_protected, link_protected_members
from functions.control_planes.outsiders import read_outsiders
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.ending import Voters
from functions.domain.etcd.members import Etcd, MemberLink, link_members
from functions.domain.etcd.membership import Membership
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.resources import Group, Instance, InstanceId, InstanceState, Role
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.ports import Ports
from functions.settings import Settings

# How many control planes are asked about etcd, which recommends at most seven members. All but the
# first are asked at the same time.
_MAX_QUERIES = 7
# How long to wait for the first control plane alone. With a dead member, its answer takes 3 s.
# Without a result, the query ends after 10 s.
_QUERY_TIMEOUT_S = 4.0


@dataclass(frozen=True)
class ControlPlaneProbe:
    """The answers of AWS about the control planes, and the answer of one machine about etcd.

    Kubernetes was not asked yet. `queried_instance` is the machine that answered about etcd.
    `health` has the state of each target, by the API's target groups.

    `groups` has only the groups of control planes. `fleet` has the instances that are in these
    groups or have the role's tag, in any state. It lacks those that `read_outsiders` finds.
    """

    groups: tuple[Group, ...]
    fleet: tuple[Instance, ...]
    etcd: Etcd | Unknown
    queried_instance: InstanceId | None
    health: Mapping[str, Mapping[InstanceId, str]] | Unknown

    @cached_property
    def voters(self) -> Voters:
        return Voters(self.etcd, self.groups, self.fleet)

    def runs(self, machine: InstanceId) -> bool:
        return any(one.id == machine and one.state is InstanceState.RUNNING for one in self.fleet)

    @property
    def registered(self) -> Mapping[InstanceId, str] | Unknown:
        """Return the state of each machine that is a target of the API."""
        if isinstance(self.health, Unknown):
            return self.health
        states: dict[InstanceId, str] = {}
        for targets in self.health.values():
            states |= targets
        return states


def probe_without_kubernetes(
    all_groups: Iterable[Group], ports: Ports, settings: Settings
) -> ControlPlaneProbe:
    """Ask AWS about the control planes, and one of them about etcd. This changes nothing.

    An answer about etcd takes seconds, so EC2 is asked again afterwards. If the machine has ended
    meanwhile, another one answers.
    """
    groups = _control_plane_groups(all_groups)
    fleet = _without_outsiders(_read_fleet(groups, ports, settings.cluster), ports, settings.policy)
    running = _query_order(fleet, groups)
    etcd, queried_instance = _query_etcd(running, ports)
    fleet = _without_outsiders(_read_fleet(groups, ports, settings.cluster), ports, settings.policy)
    running = _query_order(fleet, groups)
    if queried_instance and queried_instance not in running:
        etcd, queried_instance = _query_etcd(running, ports)
    health = _api_health(groups, ports)
    return ControlPlaneProbe(groups, fleet, etcd, queried_instance, health)


def probe_for_explanation(
    cluster: ClusterSnapshot, ports: Ports, policy: Policy
) -> ControlPlaneProbe:
    """Ask a control plane about etcd, and the load balancers about their targets.

    The instances come from the snapshot. The result only explains the state, and nothing is changed
    because of it. So it does no harm if the machine that answered ends meanwhile.

    Raises RetryableError if EC2 did not answer.
    """
    if not cluster.instances:
        cluster.require_facts()
    groups = _control_plane_groups(cluster.groups)
    fleet = _control_plane_fleet(groups, cluster.instances.values())
    fleet = _without_outsiders(fleet, ports, policy)
    with ports.thread_pool(1) as pool:
        health = pool.submit(_api_health, groups, ports)
        running = _query_order(fleet, groups)
        etcd, queried_instance = _query_etcd(running, ports)
    return ControlPlaneProbe(groups, fleet, etcd, queried_instance, health.result())


def control_plane_state(
    cluster: ClusterSnapshot,
    probe: ControlPlaneProbe,
    ports: Ports,
    policy: Policy,
    *,
    now: datetime,
) -> ControlPlaneState:
    """Add to the probe what Kubernetes and the table know about the control planes.

    This reads the last snapshot of etcd and the admission from the table. If one of these reads
    fails, that field is Unknown.
    """
    machines = control_planes(cluster)
    # These are members of Auto Scaling groups, not of etcd.
    members = {member.id: member for group in probe.groups for member in group.members}
    in_service = {member.id for member in members.values() if member.in_service}
    in_rotation = {member.id for member in members.values() if not member.out_of_rotation}
    running = {
        instance.id
        for instance in cluster.instances.values()
        if instance.state is InstanceState.RUNNING
    }
    # A worker stays a worker, although its Node may have the label of a control plane.
    workers = cluster.group_of.keys() - members.keys()
    with_node = frozenset(machines).intersection(cluster.nodes) - workers
    if policy.is_protected:
        member_links = link_protected_members(probe.etcd, cluster, ports, now=now)
    else:
        member_links = _link_members(probe.etcd, cluster, machines)
    snapshot = read_or_unknown(ports.store.stored_snapshot)
    outsiders = cluster.instances.keys() - {instance.id for instance in probe.fleet}
    joined = (with_node & in_service) - cluster.joining - outsiders
    standby = (with_node & running) - in_rotation
    state = ControlPlaneState(
        at=now,
        etcd=probe.etcd,
        queried_instance=probe.queried_instance,
        member_links=member_links,
        static_pods=cluster.static_pods,
        joined=joined,
        standby=standby,
        joining=cluster.joining.intersection(machines),
        registered_targets=_targets(probe.registered, lambda state: state != "draining"),
        healthy_targets=_targets(probe.registered, lambda state: state == "healthy"),
        snapshot=snapshot,
        snapshot_begun=read_or_unknown(ports.store.snapshot_begun),
        lasting_snapshot=read_or_unknown(ports.store.lasting_snapshot),
        admission=read_or_unknown(lambda: _admission(ports)),
    )
    if not policy.is_protected:
        return state
    state = replace(state, removes_members=policy.heals_control_planes(cluster.groups))
    return as_protected(state, cluster)


def _link_members(
    etcd: Etcd | Unknown, cluster: ClusterSnapshot, machines: Sequence[InstanceId]
) -> tuple[MemberLink, ...] | Unknown:
    return link_members(
        etcd,
        cluster.etcd_pods,
        [cluster.nodes[machine] for machine in machines if machine in cluster.nodes],
        cluster.instances.values(),
        records=[cluster.records[machine] for machine in machines if machine in cluster.records],
        joins=[join for machine in machines for join in cluster.joins.get(machine, ())],
    )


def _control_plane_groups(groups: Iterable[Group]) -> tuple[Group, ...]:
    return tuple(group for group in groups if group.role is Role.CONTROL_PLANE)


def _read_fleet(groups: Sequence[Group], ports: Ports, cluster: str) -> tuple[Instance, ...]:
    """A member of these groups may have lost its tags, and still vote."""
    tagged = _control_plane_fleet(groups, ports.ec2.instances(cluster, Role.CONTROL_PLANE))
    listed = {member.id for group in groups for member in group.members}
    others = sorted(listed - {instance.id for instance in tagged})
    return (*tagged, *ports.ec2.listed(others)) if others else tagged


def _without_outsiders(
    fleet: Sequence[Instance], ports: Ports, policy: Policy
) -> tuple[Instance, ...]:
    outsiders = read_outsiders(fleet, policy.profiles, ports)
    return tuple(instance for instance in fleet if instance.id not in outsiders)


def _control_plane_fleet(
    groups: Sequence[Group], instances: Iterable[Instance]
) -> tuple[Instance, ...]:
    """Return the instances that are in one of these groups or have the role's tag."""
    listed = {member.id for group in groups for member in group.members}
    return tuple(
        instance
        for instance in instances
        if instance.role is Role.CONTROL_PLANE or instance.id in listed
    )


def _api_health(
    groups: Iterable[Group], ports: Ports
) -> Mapping[str, Mapping[InstanceId, str]] | Unknown:
    """Return the state of each target, by the ARNs of the API's target groups.

    If one target group cannot be read, the whole result is Unknown.
    """
    target_groups = {group.api_target_group for group in groups if group.api_target_group}
    return read_or_unknown(
        lambda: {group: ports.load_balancing.health(group) for group in target_groups}
    )


def _query_order(fleet: Sequence[Instance], groups: Sequence[Group]) -> tuple[InstanceId, ...]:
    """Return the running machines in the order in which to ask them."""
    members = (member for group in groups for member in group.members)
    in_service = frozenset(member.id for member in members if member.in_service)
    return quorum.query_order(fleet, in_service=in_service)


def _query_etcd(
    machines: Sequence[InstanceId], ports: Ports
) -> tuple[Etcd | Unknown, InstanceId | None]:
    """Ask the first machine about etcd. If it knows of no quorum or takes too long, ask all others.

    The first machine may be cut off or may have just died. The quorum counts as lost only if no
    machine knows of one.

    Return the answer and the machine that gave it. If no machine answers, return Unknown and None.
    An answer with a quorum is returned at once, without waiting for the other machines.
    """
    stored = read_or_unknown(ports.store.membership) if len(machines) > _MAX_QUERIES else None
    if isinstance(stored, Membership):
        # Replacements that never joined may be older than voters that were started again.
        machines = sorted(machines, key=lambda machine: stored.on(machine) is None)
    pool = ports.thread_pool(_MAX_QUERIES)
    answers: dict[InstanceId, Future[Etcd | Unknown]] = {}
    first = machines[:1]
    others = machines[1:_MAX_QUERIES]
    for batch, timeout_s in ((first, _QUERY_TIMEOUT_S), (others, None)):
        for machine in batch:
            query = partial(ports.commands.etcd, machine)
            answers[machine] = pool.submit(read_or_unknown, query)
        if found := _first_with_quorum(answers, timeout_s):
            pool.shutdown(wait=False)
            return found
    pool.shutdown()
    failures: list[Unknown] = []
    for machine, answer in answers.items():
        etcd = answer.result()
        if isinstance(etcd, Etcd):
            return etcd, machine
        failures.append(etcd)
    if failures:
        return failures[0], None
    return Unknown("no control plane runs that could be asked about etcd"), None


def _first_with_quorum(
    answers: Mapping[InstanceId, Future[Etcd | Unknown]], timeout_s: float | None
) -> tuple[Etcd, InstanceId] | None:
    """Return the first answer that shows a quorum, with the machine that gave it.

    Return None if there is none, or if no answer comes within `timeout_s`.

    The timeout begins again after each answer. None as the timeout waits for all answers.
    """
    pending = set(answers.values())
    while pending:
        done, pending = wait(pending, timeout_s, FIRST_COMPLETED)
        if not done:
            return None
        for machine, answer in answers.items():
            if answer not in done:
                continue
            etcd = answer.result()
            if isinstance(etcd, Etcd) and not quorum.is_lost(etcd):
                return etcd, machine
    return None


def _targets(
    registered: Mapping[InstanceId, str] | Unknown, wanted: Callable[[str], bool]
) -> frozenset[InstanceId] | Unknown:
    """Return the machines whose state at the load balancer is `wanted`."""
    if isinstance(registered, Unknown):
        return registered
    return frozenset(machine for machine, state in registered.items() if wanted(state))


def _admission(ports: Ports) -> Admission | None:
    """Return the stored admission of a control plane, or None. Its deadline may have passed."""
    admission = ports.store.admission()
    return admission if isinstance(admission, Admission) else None
