"""The state of all control planes and of etcd in one pass.

Control planes share one queue, because a change to one depends on all others.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from functions.domain.etcd.members import (
    COMPONENTS,
    Etcd,
    EtcdMember,
    MemberLink,
    RunningSnapshot,
    StaticPod,
    StoredSnapshot,
)
from functions.domain.machine.facts import Absent, Unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.resources import InstanceId


@dataclass(frozen=True)
class ControlPlaneState:
    """The state of etcd and of the API servers of one cluster.

    - `queried_instance`: the machine that answered about etcd.
    - `member_links`: each etcd member with its machine; see `etcd.link_members`.
    - `joined`: machines in service that have a Node and have finished joining.
    - `standby`: machines with a Node that run in standby or without a group.
    - `joining`: machines whose join record is still open.
    - `registered_targets`: machines that the API's load balancer checks.
    - `healthy_targets`: machines that the API's load balancer sends requests to.
    - `snapshot`: the last snapshot, None if there is none.
    - `admission`: the permission to join that all control planes share, None if there is none.

    With `is_protected`, the machines join by the operator's own script. A machine is then `joining`
    during its turn, or while its member has no vote. `healthy_targets` are the machines with a
    Ready API server. Only then are these fields filled:

    - `outside_groups`: running machines with a Node that are in no group.
    - `replacement_at_address`: for each dead machine with a Node, the new one with its address.
    """

    at: datetime
    etcd: Etcd | Unknown
    queried_instance: InstanceId | None
    member_links: tuple[MemberLink, ...] | Unknown
    static_pods: tuple[StaticPod, ...] | Unknown = ()
    joined: frozenset[InstanceId] = frozenset()
    standby: frozenset[InstanceId] = frozenset()
    joining: frozenset[InstanceId] = frozenset()
    registered_targets: frozenset[InstanceId] | Unknown = frozenset()
    healthy_targets: frozenset[InstanceId] | Unknown = frozenset()
    snapshot: StoredSnapshot | Unknown | None = None
    snapshot_begun: RunningSnapshot | Absent | Unknown | None = None
    lasting_snapshot: StoredSnapshot | Unknown | None = None
    admission: Admission | Unknown | None = None
    is_protected: bool = False
    outside_groups: frozenset[InstanceId] = frozenset()
    replacement_at_address: Mapping[InstanceId, InstanceId] = field(
        default_factory=dict, hash=False
    )
    # False if Regrow removes no member, so that the operator must hear of dead ones.
    removes_members: bool = True
    # Until when a terminate hook can hold each machine that its group does not retain.
    hook_ends: Mapping[InstanceId, datetime] = field(default_factory=dict, hash=False)
    # Why Regrow does not know that an instance refresh waits for the next join.
    refresh_error: str | None = None

    @property
    def snapshot_at(self) -> datetime | Unknown | None:
        return self.snapshot.at if isinstance(self.snapshot, StoredSnapshot) else self.snapshot

    @property
    def known_links(self) -> tuple[MemberLink, ...]:
        """Return each member with its machine. The result is empty if the links are Unknown."""
        return () if isinstance(self.member_links, Unknown) else self.member_links

    @property
    def member_by_instance(self) -> Mapping[InstanceId, EtcdMember]:
        """Return the etcd member of each machine. Members without a known machine are left out."""
        return {link.instance: link.member for link in self.known_links if link.instance}

    def join_peers(self, wanted: int) -> frozenset[InstanceId]:
        """Return the control planes that stay while another one joins.

        `wanted` is how many control planes the cluster should have. If fewer machines vote, leaving
        machines that still vote count too, because they stay until another machine votes.
        """
        voting = frozenset(
            instance
            for instance, member in self.member_by_instance.items()
            if member.voter and member.responds
        )
        if len(voting) < wanted or not self.joined:
            return self.joined | voting
        return self.joined | (self.standby & voting)

    @property
    def orphan_members(self) -> tuple[EtcdMember, ...]:
        """Return members that belong to no machine, learners first.

        Regrow removes learners first, because it removes no voter while a learner exists.
        """
        orphans = [link.member for link in self.known_links if link.is_orphan]
        orphans.sort(key=lambda member: (member.voter, member.id))
        return tuple(orphans)

    @property
    def unknown_reason(self) -> str | None:
        """Return why Regrow must not change etcd's members, None if it knows all that it needs.

        It needs etcd's members, their machines, the static pods and a control plane that answers.
        """
        return self.unread.reason if self.unread else None

    @property
    def unread(self) -> Unknown | None:
        for fact in (self.etcd, self.member_links, self.static_pods):
            if isinstance(fact, Unknown):
                return fact
        nobody = Unknown("no control plane could be asked about etcd")
        return None if self.queried_instance else nobody

    def unready_components(self, node_name: str) -> str | None:
        """Return which static pods of this control plane are not Ready, None if all are.

        If the static pods could not be read, all components count as not Ready.
        """
        pods = () if isinstance(self.static_pods, Unknown) else self.static_pods
        on_node = [pod for pod in pods if pod.node_name == node_name]
        ready = {pod.component for pod in on_node if pod.ready}
        missing = [component for component in COMPONENTS if component not in ready]
        if not missing:
            return None
        return f"{', '.join(missing)} not Ready on its Node"

    def unhealthy_members(self, running: Collection[InstanceId]) -> tuple[EtcdMember, ...]:
        """Return all members with an alarm, and members that do not answer although they should.

        A member should answer if its machine runs, or if its machine is unknown and may run. If
        Regrow removes no member, every voter should.
        """
        if isinstance(self.etcd, Unknown):
            return ()
        should_respond = {
            link.member.id
            for link in self.known_links
            if link.instance is None and not link.is_orphan
        }
        if not self.removes_members:
            should_respond |= {voter.id for voter in self.etcd.voters}
        for instance, member in self.member_by_instance.items():
            if instance in self.joined and instance in running:
                should_respond.add(member.id)
        unhealthy = []
        for member in self.etcd.members:
            is_silent = member.id in should_respond and not member.responds
            if member.alarms or is_silent:
                unhealthy.append(member)
        return tuple(sorted(unhealthy, key=lambda member: member.id))

    def instances_without_member(self, serving: Collection[InstanceId]) -> tuple[InstanceId, ...]:
        """Return the machines in `serving` that have joined the cluster but have no etcd member.

        The result is empty if the machine of any member is unknown, because that member could
        belong to one of these machines.
        """
        if isinstance(self.member_links, Unknown):
            return ()
        if not all(link.instance for link in self.member_links):
            return ()
        expected = self.joined & frozenset(serving)
        without_member = expected - self.member_by_instance.keys()
        return tuple(sorted(without_member))

    def unhealthy_targets(self, ready: Collection[InstanceId]) -> tuple[InstanceId, ...]:
        """Return machines that have joined but get no requests from the API's load balancer.

        Only registered machines that are in `ready` count. The result is empty if the targets could
        not be read.
        """
        if isinstance(self.registered_targets, Unknown):
            return ()
        if isinstance(self.healthy_targets, Unknown):
            return ()
        expected = self.joined & self.registered_targets & frozenset(ready)
        return tuple(sorted(expected - self.healthy_targets))
