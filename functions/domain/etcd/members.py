"""The members of etcd, and which machine each member belongs to. Pure functions.

kubeadm gives a member the name of its Node and the peer URL https://ADDRESS:2380. The name always
stays with the machine. The address does not. EC2 gives the address of a terminated instance to
another one, perhaps to its own replacement. So the name decides first. The address counts only for
machines that may have joined.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, lru_cache
from ipaddress import ip_address
from urllib.parse import urlsplit

from functions.domain.machine.facts import InstanceRecord, Unknown
from functions.domain.objects.join_records import JoinRecord
from functions.domain.objects.resources import (
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Role,
    instance_id,
    instance_of_provider_id,
)

ETCD = "etcd"
API_SERVER = "kube-apiserver"
# kubeadm runs these components as static pods.
COMPONENTS = (ETCD, API_SERVER, "kube-controller-manager", "kube-scheduler")
# A kubelet writes the status of its Node every 5 minutes, even if nothing has changed.
_MAX_REPORT_AGE = timedelta(minutes=6)


@dataclass(frozen=True)
class EtcdMember:
    """A member in etcd's list, with the status that it reports itself.

    `id` is hexadecimal, as etcdctl prints it.
    """

    id: str
    # Empty until the member has started for the first time.
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    is_learner: bool
    is_leader: bool
    responds: bool
    alarms: tuple[str, ...] = ()
    # The end of its Raft log, 0 if the member does not respond.
    raft_index: int = 0
    # The size of its database file.
    size_bytes: int = 0
    version: str = ""

    @property
    def voter(self) -> bool:
        """Return whether the member counts for the quorum. A learner does not."""
        return not self.is_learner

    @property
    def is_joining(self) -> bool:
        """Return whether it is a learner, or has never started."""
        return self.is_learner or not self.name

    @property
    def peer_addresses(self) -> frozenset[str]:
        return _hosts(self.peer_urls)

    @property
    def healthy(self) -> bool:
        """Return whether the member responds and has no alarm."""
        return self.responds and not self.alarms

    def __str__(self) -> str:
        name = self.name or "an unnamed member"
        peer_urls = ", ".join(self.peer_urls)
        return f"{name} ({self.id}, {peer_urls})"


@dataclass(frozen=True)
class Etcd:
    """The members of etcd, as one machine listed them.

    `stray_alarms` belong to members that no longer exist. If `linearizable` is false, no quorum has
    confirmed the list.
    """

    # The name of the member that answered. Its Node has the same name.
    queried_instance: str
    members: tuple[EtcdMember, ...]
    cluster_id: str = ""
    linearizable: bool = True
    stray_alarms: tuple[str, ...] = ()

    @property
    def voters(self) -> tuple[EtcdMember, ...]:
        """Return the members that count for the quorum, whether they respond or not."""
        return tuple(member for member in self.members if member.voter)

    @property
    def learners(self) -> tuple[EtcdMember, ...]:
        """Return the members that have no vote yet."""
        return tuple(member for member in self.members if member.is_learner)

    @property
    def leader(self) -> EtcdMember | None:
        """Return the voter that leads etcd, None if there is none or more than one."""
        leading = [member for member in self.voters if member.is_leader]
        return leading[0] if len(leading) == 1 else None

    def member(self, id_: str) -> EtcdMember | None:
        """Return the member with this id, None if etcd does not list it."""
        matching = (member for member in self.members if member.id == id_)
        return next(matching, None)


@dataclass(frozen=True)
class StaticPod:
    """A static pod of a control plane, as the API server shows it.

    It may look Ready for a while after its machine has died.
    """

    # One of COMPONENTS, from kubeadm's label.
    component: str
    node_name: str
    uid: str
    # The last report of the kubelet.
    ready: bool = True
    # The client URL of etcd, from kubeadm's annotation. Other components have none.
    client_url: str = ""
    # Such as 1.34. It is empty unless the tag of its image is a version.
    minor: str = ""


@dataclass(frozen=True)
class Versions:
    """Each version has the form 1.34.3."""

    kubernetes: str
    etcd: str

    def has_minors_of(self, other: Versions) -> bool:
        pairs = ((self.kubernetes, other.kubernetes), (self.etcd, other.etcd))
        return all(ours.split(".")[:2] == theirs.split(".")[:2] for ours, theirs in pairs)

    def __str__(self) -> str:
        return f"Kubernetes {self.kubernetes} and etcd {self.etcd}"


@dataclass(frozen=True)
class Snapshot:
    """A verified snapshot of etcd. It is stored in the bucket under this key.

    `versions` is set only if kubeadm's configuration is stored beside it. Otherwise `incomplete`
    has the machine's error. `authorities` are the sorted fingerprints of the key pairs that a new
    machine needs with it.
    """

    key: str
    size_bytes: int
    hash: str
    revision: int
    versions: Versions | None = None
    authorities: tuple[str, ...] = ()
    authorities_saved: bool = False
    incomplete: str = ""


@dataclass(frozen=True)
class StoredSnapshot:
    """A snapshot in the bucket, and when it began; see `Snapshot`.

    Only a frequent snapshot has `every_s`, the time from its beginning until the next one is due.
    """

    key: str
    at: datetime
    revision: int = 0
    versions: Versions | None = None
    authorities: tuple[str, ...] = ()
    authorities_saved: bool = False
    every_s: int = 0

    @property
    def is_compressed(self) -> bool:
        return self.key.endswith(".zst")


@dataclass(frozen=True)
class RunningSnapshot:
    """A snapshot that may be running.

    `command` is the id of its SSM command. It is empty until Regrow has sent the command.
    """

    instance: InstanceId
    key: str
    at: datetime
    command: str = ""


@dataclass(frozen=True)
class MemberLink:
    """An etcd member with its machine.

    - `instance`: None if the machine is unknown.
    - `node_name`: None if the machine has no Node.
    - `reason`: why the member belongs to this machine, or why it belongs to none.
    - `is_orphan`: no machine can run the member. Regrow may then remove it, unless a joining
      machine could own it.
    """

    member: EtcdMember
    instance: InstanceId | None
    node_name: str | None
    reason: str
    is_orphan: bool = False


def link_members(
    etcd: Etcd | Unknown,
    pods: Iterable[StaticPod] | Unknown,
    nodes: Iterable[Node] | Unknown,
    instances: Iterable[Instance] | Unknown,
    *,
    records: Iterable[InstanceRecord] = (),
    joins: Iterable[JoinRecord] = (),
) -> tuple[MemberLink, ...] | Unknown:
    """Return the machine of each member.

    Return Unknown if something could not be read, or if the facts contradict each other.
    `instances` are all instances of the cluster, also terminated ones. `nodes` are those of control
    planes, and `pods` are their etcd pods.
    """
    if isinstance(etcd, Unknown):
        return etcd
    if isinstance(pods, Unknown):
        return pods
    if isinstance(nodes, Unknown):
        return nodes
    if isinstance(instances, Unknown):
        return instances
    matcher = _MemberMatcher(
        tuple(pods), tuple(nodes), tuple(instances), tuple(records), tuple(joins)
    )
    try:
        members = sorted(etcd.members, key=lambda member: member.id)
        return matcher.link(members)
    except _ContradictionError as contradiction:
        return Unknown(
            f"Regrow cannot tell which machine each etcd member belongs to: {contradiction}"
        )


def may_be_unhealthy(
    pods: Iterable[StaticPod] | Unknown, nodes: Collection[Node], *, at: datetime
) -> str | None:
    """Return why Regrow should ask etcd itself, None if nothing looks wrong.

    The API server gives only hints. For example, if etcd accepts no writes, the status of all Nodes
    stays the same.

    There are two hints: a control plane without a Ready etcd pod, and no recent status from any
    Node. The first hint needs at least one known pod.
    """
    pods = () if isinstance(pods, Unknown) else tuple(pods)
    if pods:
        ready = {pod.node_name for pod in pods if pod.ready}
        control_planes = [node.name for node in nodes if node.control_plane]
        not_ready = sorted(name for name in control_planes if name not in ready)
        if not_ready:
            return f"etcd is not ready on {', '.join(not_ready)}"
    reports = [node.reported_at for node in nodes if node.reported_at]
    if not reports:
        return None
    last_report = max(reports)
    if at - last_report > _MAX_REPORT_AGE:
        return f"no Node's state has been written since {last_report:%F %T} UTC"
    return None


class _ContradictionError(Exception):
    """The facts about etcd members contradict each other."""


@dataclass(frozen=True)
class _MemberMatcher:
    """Matches etcd members to machines by their names, addresses, pods and records.

    Each member ends in one of three ways:

    - It belongs to a machine, which may already be gone.
    - Its machine is unknown but may exist, because the member answers or has an etcd pod.
    - It is an orphan, because no machine can run it.
    """

    pods: tuple[StaticPod, ...]
    nodes: tuple[Node, ...]
    instances: tuple[Instance, ...]
    records: tuple[InstanceRecord, ...]
    joins: tuple[JoinRecord, ...]

    def link(self, members: list[EtcdMember]) -> tuple[MemberLink, ...]:
        """Return one link for each member, in the same order.

        A member is matched by its name, or else by its address. Raise _ContradictionError if the
        facts disagree, for example if two members have the same name, address or machine.
        """
        if not self._existing:
            raise _ContradictionError(
                "etcd answers, but EC2 knows no machine of this cluster that could run it"
            )
        peer_addresses = [host for member in members for host in _hosts(member.peer_urls)]
        named_members = [member for member in members if member.name]
        names = [member.name for member in named_members]
        _require_unique(names, "members are named")
        _require_unique(peer_addresses, "members have the peer address")
        owner_by_id = {member.id: self._instance_by_name(member) for member in named_members}
        owners = {instance for instance in owner_by_id.values() if instance}
        links = []
        for member in members:
            if instance := owner_by_id.get(member.id):
                links.append(self._link_by_name(member, instance, owners))
            else:
                links.append(self._link_by_address(member))
        linked_instances = (link.instance for link in links if link.instance)
        _require_unique(linked_instances, "members are tied to")
        return tuple(links)

    def _instance_by_name(self, member: EtcdMember) -> InstanceId | None:
        """Return the machine with the member's name, None if no instance, record or Node has it.

        Raise _ContradictionError if these sources name different machines.
        """
        found = {instance.id for instance in self.instances if instance.id == member.name}
        found |= {record.instance for record in self.records if record.node_name == member.name}
        found |= {join.instance for join in self.joins if join.node_name == member.name}
        node = self._node(member.name)
        if node and node.instance:
            by_provider_id = instance_of_provider_id(node.provider_id) or node.instance
            found |= {node.instance, by_provider_id}
        if len(found) > 1:
            instances = " and ".join(sorted(found))
            raise _ContradictionError(f"{member} is said to belong to {instances}")
        return found.pop() if found else None

    def _link_by_name(
        self, member: EtcdMember, instance: InstanceId, owners: set[InstanceId]
    ) -> MemberLink:
        """Link the member to the machine with its name, unless the addresses contradict that.

        Another machine may have the member's address only if this machine has ended. Even then, the
        member must be silent, and the other machine must not run an etcd of its own. `owners` are
        all machines that a member is named after.
        """
        node = self._node(member.name)
        instance_addresses = self._addresses.get(instance, frozenset())
        _check_address(member, instance, instance_addresses)
        if node:
            node_addresses = _ip_addresses(node.addresses)
            _check_address(member, f"Node {member.name}", node_addresses)
        with_etcd_pod = {self._instance_of(pod) for pod in self.pods}
        running_etcd = owners | with_etcd_pod
        at_address = self._instances_at(_hosts(member.peer_urls))
        for other in at_address - {instance}:
            if instance in self._existing or member.responds or other in running_etcd:
                raise _ContradictionError(
                    f"{member} is named after {instance}, and its address is {other}'s"
                )
        self._check_pods(member, instance)
        node_name = node.name if node else None
        reason = f"it is named after {self._describe(instance)}"
        return MemberLink(member, instance, node_name, reason)

    def _check_pods(self, member: EtcdMember, instance: InstanceId) -> None:
        """Raise _ContradictionError if an etcd pod's address contradicts the member's machine.

        The pod on the member's own Node must share an address with the member. A pod on another
        Node must not. There, only pods of existing machines count, because those of dead machines
        are old.
        """
        member_urls = (*member.client_urls, *member.peer_urls)
        member_hosts = _hosts(member_urls)
        others = self._existing - {instance}
        for pod in self.pods:
            pod_hosts = _hosts((pod.client_url,))
            same_address = bool(pod_hosts & member_hosts)
            if pod.node_name == member.name:
                if pod_hosts and member_hosts and not same_address:
                    raise _ContradictionError(
                        f"{member} is named after a Node whose etcd is at {pod.client_url}"
                    )
            elif same_address and self._instance_of(pod) in others:
                raise _ContradictionError(
                    f"{member} is at {pod.client_url}, where Node {pod.node_name} has its etcd"
                )

    def _link_by_address(self, member: EtcdMember) -> MemberLink:
        """Link a member without a known name to the machine at its address.

        If no machine is found, the member may be an orphan. It is an orphan only if it does not
        answer and no etcd pod is on a Node of its name.
        """
        if member.name:
            reason = f"no machine of the cluster is named {member.name}"
        else:
            reason = "it has never started"
        if instance := self._instance_by_address(member):
            names = (node.name for node in self.nodes if node.instance == instance)
            reason += f"; its address is that of {self._describe(instance)}"
            return MemberLink(member, instance, next(names, None), reason)
        if member.responds:
            reason += ", but it answers, so some machine runs it"
            return MemberLink(member, None, None, reason)
        has_etcd_pod = any(pod.node_name == member.name for pod in self.pods)
        if has_etcd_pod:
            reason += ", but an etcd pod is on a Node of that name"
            return MemberLink(member, None, None, reason)
        if at_address := self._instances_at(_hosts(member.peer_urls)):
            reason += f"; its address is now that of {min(at_address)}, which cannot be its own"
        reason += ", and EC2 knows no machine that could run it"
        return MemberLink(member, None, None, reason, is_orphan=True)

    def _instance_by_address(self, member: EtcdMember) -> InstanceId | None:
        """Return the machine at the member's address, None if no machine there may have joined.

        EC2's current addresses decide first. Nodes and etcd pods can also name a machine for which
        EC2 has no address now. Raise _ContradictionError if several machines fit, or if Kubernetes
        and EC2 disagree.
        """
        hosts = _hosts(member.peer_urls)
        at_address = self._instances_at(hosts)
        by_kubernetes = self._instances_by_kubernetes(hosts)
        gone = by_kubernetes - set(self._addresses)
        existing = by_kubernetes - gone
        _require_one_machine(member, at_address | existing)
        if existing - at_address:
            raise _ContradictionError(
                f"{member} is at an address that only Kubernetes says to be {min(existing)}'s"
            )
        if instance_id(member.name):
            # The member belongs to the instance in its name, which EC2 does not know.
            return None
        candidates = (at_address & self._may_have_joined) or gone
        _require_one_machine(member, candidates)
        return min(candidates, default=None)

    def _node(self, name: str) -> Node | None:
        """Return the Node with this name, None if there is none."""
        matching = (node for node in self.nodes if node.name == name)
        return next(matching, None)

    def _instance_of(self, pod: StaticPod) -> InstanceId | None:
        """Return the machine of the pod's Node, even if the Node is gone. None for a worker."""
        node = self._node(pod.node_name)
        instance = node.instance if node else instance_id(pod.node_name)
        return None if instance in self._workers else instance

    def _instances_at(self, hosts: frozenset[str]) -> set[InstanceId]:
        """Return the machines that have one of these addresses now."""
        return {instance for instance, addresses in self._addresses.items() if hosts & addresses}

    def _instances_by_kubernetes(self, hosts: frozenset[str]) -> set[InstanceId]:
        """Return the machines, except workers, whose Node or etcd pod has such an address."""
        found: set[InstanceId | None] = set()
        for node in self.nodes:
            if hosts & _ip_addresses(node.addresses):
                found.add(node.instance)
        for pod in self.pods:
            pod_hosts = _hosts((pod.client_url,))
            if hosts & pod_hosts:
                found.add(self._instance_of(pod))
        return {instance for instance in found if instance} - self._workers

    def _describe(self, instance: InstanceId) -> str:
        """Return the instance id for a message, with a remark if the instance is gone."""
        return instance if instance in self._existing else f"{instance}, which is gone"

    @cached_property
    def _existing(self) -> frozenset[InstanceId]:
        """Return the instances that EC2 knows and that are not terminated. Stopped ones count."""
        return frozenset(
            instance.id
            for instance in self.instances
            if instance.state is not InstanceState.TERMINATED
        )

    @cached_property
    def _may_have_joined(self) -> frozenset[InstanceId]:
        """Return the machines that may have joined etcd: those with a Node, a token or a record.

        Workers never join etcd, so they are left out.
        """
        with_node = {node.instance for node in self.nodes if node.instance}
        with_token = {join.instance for join in self.joins}
        with_record = {record.instance for record in self.records}
        candidates = with_node | with_token | with_record
        return frozenset(candidates - self._workers)

    @cached_property
    def _workers(self) -> frozenset[InstanceId]:
        """Return the instances with a worker's tag. Root there can report any pod or address."""
        return frozenset(one.id for one in self.instances if one.role is Role.WORKER)

    @cached_property
    def _addresses(self) -> Mapping[InstanceId, frozenset[str]]:
        """Return the current addresses of each machine that has any."""
        found = {}
        for instance in self.instances:
            reported = (
                instance.address or "",
                *instance.private_addresses,
                *instance.ipv6_addresses,
            )
            addresses = _ip_addresses(reported)
            if addresses and instance.id in self._existing:
                found[instance.id] = addresses
        return found


def _check_address(member: EtcdMember, owner: str, addresses: frozenset[str]) -> None:
    """Raise _ContradictionError if the member's address is not among those of its owner.

    The check passes if the member or the owner has no IP address to compare.
    """
    hosts = _hosts(member.peer_urls)
    if hosts and addresses and not hosts & addresses:
        listed = ", ".join(sorted(addresses))
        raise _ContradictionError(f"{member} is named after {owner}, whose address is {listed}")


def _require_one_machine(member: EtcdMember, instances: set[InstanceId]) -> None:
    """Raise _ContradictionError if more than one machine has the member's address."""
    if len(instances) > 1:
        listed = " and ".join(sorted(instances))
        raise _ContradictionError(f"the address of {member} is that of {listed}")


def _require_unique(values: Iterable[str], text: str) -> None:
    """Raise _ContradictionError if a value occurs more than once. `text` completes its message."""
    counts = Counter(values)
    for value, count in sorted(counts.items()):
        if count > 1:
            raise _ContradictionError(f"{count} {text} {value}")


def _hosts(urls: Iterable[str]) -> frozenset[str]:
    """Return the IP addresses in these URLs, without host names."""
    return _ip_addresses(_host(url) for url in urls)


def _host(url: str) -> str:
    """Return the host of a URL, or an empty text if the URL is invalid or has no host."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _ip_addresses(texts: Iterable[str]) -> frozenset[str]:
    """Return the IP addresses among these texts, without host names and empty texts."""
    return frozenset(filter(None, map(_ip_address, texts)))


@lru_cache(maxsize=64)
def _ip_address(text: str) -> str | None:
    try:
        return str(ip_address(text))
    except ValueError:
        return None
