"""List the control planes of a cluster that Regrow did not create. This needs only read rights."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Literal

from functions.admin.answers.overview import NodeReport, OwnControlPlane, OwnControlPlanes, PodState
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.quorum import quorum_size
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.resources import Instance, InstanceId, InstanceState, Node, Role
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.ports import Ec2


def without_others(cluster: ClusterSnapshot) -> ClusterSnapshot:
    """Leave out the control planes, unless a group or an instance has Regrow's tags for them.

    The sweep keeps the Node of any terminated instance, because that may have lost its tags.
    """
    if _has_tags(cluster):
        return cluster
    own = {*cluster.instances, *cluster.group_of}
    nodes = {
        machine: node
        for machine, node in cluster.nodes.items()
        if machine in own or not node.control_plane
    }
    return replace(cluster, nodes=nodes)


def _stage(cluster: ClusterSnapshot, policy: Policy) -> Literal["look", "save", "heal"] | None:
    """None means that Regrow lets the control planes join itself."""
    if policy.is_protected:
        return "heal" if policy.heals_control_planes(cluster.groups) else "save"
    return None if _has_tags(cluster) else "look"


def _has_tags(cluster: ClusterSnapshot) -> bool:
    roles = {group.role for group in cluster.groups}
    return Role.CONTROL_PLANE in roles | {one.role for one in cluster.instances.values()}


def _untagged_instances(cluster: ClusterSnapshot, ec2: Ec2) -> tuple[Instance, ...]:
    """Return the instances that may be behind the Nodes of other people's control planes.

    Other VPCs may use the same addresses. If EC2 does not answer, the Nodes are shown alone.
    """
    nodes = _nodes_of_others(cluster)
    if not nodes:
        return ()
    named = sorted({node.instance for node in nodes if node.instance})
    addresses = {address for node in nodes for address in node.addresses}
    found = read_or_unknown(lambda: (ec2.listed(named), ec2.at_addresses(sorted(addresses))))
    if isinstance(found, Unknown):
        return ()
    by_name, by_address = found
    vpcs = {one.vpc for one in (*by_name, *cluster.instances.values()) if one.vpc}
    return (*by_name, *(one for one in by_address if not vpcs or one.vpc in vpcs))


def _nodes_of_others(cluster: ClusterSnapshot) -> list[Node]:
    managed = {node.name for node in cluster.nodes.values()}
    if _has_tags(cluster):
        managed.update(cluster.nodes_without_machine)
    return [node for node in cluster.control_plane_nodes if node.name not in managed]


def control_plane_nodes(cluster: ClusterSnapshot) -> list[NodeReport]:
    """Return the Nodes of the control planes that the operator manages."""
    return [{"node": node.name, "ready": node.ready} for node in _nodes_of_others(cluster)]


def control_planes_report(
    cluster: ClusterSnapshot, state: ControlPlaneState | None, policy: Policy, ec2: Ec2
) -> OwnControlPlanes | None:
    stage = _stage(cluster, policy)
    if stage is None:
        return None
    untagged = _untagged_instances(cluster, ec2)
    instances = {one.id: one for one in untagged} | dict(cluster.instances)
    matched = match_nodes(_nodes_of_others(cluster), untagged, (), cluster.lease_renewals)
    machine_of = {node.name: machine for machine, node in {**matched, **cluster.nodes}.items()}
    rows = [
        _row(machine_of.get(node.name), node, instances, cluster)
        for node in cluster.control_plane_nodes
    ]
    listed = {row["machine"] for row in rows}
    rows += [
        _row(machine, cluster.nodes.get(machine), instances, cluster)
        for machine in control_planes(cluster)
        if machine not in listed and _exists(instances.get(machine))
    ]
    if not rows:
        return None
    etcd = state.etcd if state else None
    if isinstance(etcd, Etcd):
        voters = [member.responds for member in etcd.members if member.voter]
    else:
        voters = _etcd_pods_ready(rows)
    return {
        "stage": stage,
        "machines": sorted(rows, key=lambda row: (row["zone"] or "", row["node"] or "")),
        "may_fail": max(0, sum(voters) - quorum_size(len(voters))) if voters else None,
        "counted": "members" if isinstance(etcd, Etcd) else "pods",
    }


def _exists(instance: Instance | None) -> bool:
    return instance is not None and instance.state is not InstanceState.TERMINATED


def _row(
    machine: InstanceId | None,
    node: Node | None,
    instances: Mapping[InstanceId, Instance],
    cluster: ClusterSnapshot,
) -> OwnControlPlane:
    """A Node and its pods stay Ready for a while after their instance has ended."""
    instance = instances.get(machine) if machine else None
    may_run = instance is None or instance.state is InstanceState.RUNNING
    is_ready = node is not None and node.ready and may_run
    pods = cluster.etcd_pods
    etcd_pod: PodState = "unknown"
    if not isinstance(pods, Unknown):
        ready = [pod.ready for pod in pods if node and pod.node_name == node.name]
        etcd_pod = "missing" if not ready else "ready" if is_ready and all(ready) else "not-ready"
    return {
        "machine": machine,
        "zone": (instance and instance.zone) or (node.zone if node else None),
        "group": instance.group if instance else None,
        "node": node.name if node else None,
        "ready": is_ready,
        "etcd_pod": etcd_pod,
    }


def _etcd_pods_ready(rows: Iterable[OwnControlPlane]) -> list[bool]:
    return [row["etcd_pod"] == "ready" for row in rows if row["etcd_pod"] in ("ready", "not-ready")]
