"""Read an existing cluster, and make sure that it is the one which the user means."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import click
from kubernetes import client

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.clients.kubernetes_api import node_of
from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.printable import command_line, excerpt
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    MANAGED_NODE_GROUP_TAG,
    ROLE_TAG,
    Group,
    Instance,
    InstanceState,
    Node,
    Role,
)
from regrow.basics.advice import follow_up
from regrow.deploy.previous import PreviousDeployment, read_previous
from regrow.deploy.settings import API_CA, API_SERVER
from regrow.errors import UserMustActError
from regrow.existing.api_server import find_api_server, is_loopback
from regrow.existing.cluster import ConnectedCluster, cluster_name
from regrow.existing.inspection import (
    Cluster,
    find_machines,
    machines_at_addresses,
    refuse_wrong_region,
)
from regrow.installation import Target
from regrow.kubeconfig.kubeconfig import api_client, find_context

_CHOOSE_AGAIN = "Choose another --context, or give this cluster a name of its own with --cluster."
_ENDED = (InstanceState.SHUTTING_DOWN, InstanceState.TERMINATED)


def connect_cluster(
    target: Target, previous: PreviousDeployment | None = None, *, address: str | None = None
) -> ConnectedCluster:
    """Read the cluster of the user's kubeconfig. Managed node groups of EKS are left out.

    The cluster's name comes from `previous`, or else from `--cluster`, or else from the kubeconfig.
    `address` is the HOST:PORT at which the functions reach the API server, except on EKS. Without
    it, installed functions keep their address.

    Raises UserMustActError if a group or the installed functions belong to another cluster.
    """
    account = target.account
    context = find_context(target.context)
    api = api_client(context)
    name = previous.cluster if previous else target.cluster or cluster_name(context.cluster)
    core = client.CoreV1Api(api)
    nodes = _nodes(core)
    autoscaling = AutoScalingClient(account.client("autoscaling"))
    ec2 = Ec2Client(account.client("ec2"))
    found = find_machines(name, nodes, ec2, autoscaling)
    refuse_wrong_region(found, account)
    # The Node of a control plane looks like a worker's until its join has ended.
    of_workers = [one for one in found.groups if one.tags.get(ROLE_TAG) != Role.CONTROL_PLANE.value]
    groups = tuple(group for group in of_workers if MANAGED_NODE_GROUP_TAG not in group.tags)
    control_plane_groups, control_plane_instances = _control_planes(found, ec2, autoscaling)
    members = {member.id for group in groups for member in group.members}
    version = excerpt(client.VersionApi(api).get_code().git_version)
    api_server = find_api_server(context, core, version, found.instances, account)
    if address and not api_server.eks:
        api_server = replace(api_server, url=f"https://{address}", is_gateway=False)
    cluster = ConnectedCluster(
        name=name,
        kubernetes=version,
        api=api_server,
        groups=groups,
        instances=tuple(instance for instance in found.instances if instance.id in members),
        network=None,
        left_out=tuple(
            f"{group.name}: AWS manages this group" for group in of_workers if group not in groups
        ),
        nodes=tuple(nodes),
        place={"cluster": name, "context": context.name, "API": context.server},
        control_plane_groups=control_plane_groups,
        control_plane_instances=control_plane_instances,
        kubernetes_api=api,
        account=account,
        previous=previous or read_previous(name, account.session),
    )
    _refuse_groups_of_others(cluster)
    _refuse_another_cluster(cluster)
    _refuse_machines_of_another_cluster(cluster)
    return cluster if address else _with_deployed_address(cluster)


def _control_planes(
    found: Cluster, ec2: Ec2Client, autoscaling: AutoScalingClient
) -> tuple[tuple[Group, ...], tuple[Instance, ...]]:
    """Find their groups and living instances by their Nodes, and by the tags of `protect`."""
    nodes = found.control_planes
    named = ec2.listed(sorted({node.instance for node in nodes if node.instance}))
    # The search by address leaves out Nodes with the label of a control plane.
    unlabelled = [replace(node, labels={}) for node in nodes]
    by_address = machines_at_addresses(found.name, unlabelled, (*named, *found.instances), ec2)
    tagged = [one for one in ec2.instances(found.name) if one.role is Role.CONTROL_PLANE]
    known = {one.id: one for one in (*named, *by_address, *tagged) if one.state not in _ENDED}
    names = {one.name for one in autoscaling.groups(found.name) if one.role is Role.CONTROL_PLANE}
    names |= {one.group for one in known.values() if one.group}
    groups = autoscaling.named(sorted(names), found.name)
    members = {member.id for group in groups for member in group.members}
    others = [one for one in ec2.listed(sorted(members - known.keys())) if one.state not in _ENDED]
    return tuple(groups), tuple(sorted((*known.values(), *others), key=lambda one: one.id))


def _nodes(core: Any) -> list[Node]:
    """Return all Nodes of the cluster, in the form that the functions' code uses."""
    answer = core.api_client.sanitize_for_serialization(core.list_node())
    return [node_of(item) for item in answer["items"]]


def _with_deployed_address(cluster: ConnectedCluster) -> ConnectedCluster:
    """Keep the address of the API server that the functions use.

    The user may have named this address because the functions do not reach the published address.
    """
    published = cluster.api
    url = cluster.previous.settings.get(API_SERVER, published.url)
    if url == published.url:
        return cluster
    if not is_loopback(published.url) and not published.is_gateway:
        click.echo(
            f"The functions use the API at {url}, and the cluster publishes {published.url}. "
            f"To change that: {follow_up('regrow', 'install', '--api', 'HOST:PORT')}",
            err=True,
        )
    return replace(cluster, api=replace(published, url=url, is_gateway=False))


def _refuse_groups_of_others(cluster: ConnectedCluster) -> None:
    """Raise an error if Regrow manages a group of this cluster under another name.

    The user may have left out --cluster, or mistyped it.
    """
    for group in cluster.groups:
        if group.tags.get(CLUSTER_TAG, cluster.name) != cluster.name:
            owner = group.tags[CLUSTER_TAG]
            raise UserMustActError(
                f"{group.name} belongs to Regrow's cluster {excerpt(owner)}. "
                f"Use {command_line('--cluster', owner)}, or remove the tag {CLUSTER_TAG} first."
            )


def _refuse_another_cluster(cluster: ConnectedCluster) -> None:
    """Raise an error if the installed functions use the API server of another cluster.

    Several clusters may have the same name, because kubeadm calls each of them `kubernetes`. The
    address or the authority of a cluster may change, but not both at once.
    """
    settings = cluster.previous.settings
    url = settings.get(API_SERVER)
    authority = settings.get(API_CA)
    has_other_address = bool(url) and url != cluster.api.url
    has_other_authority = authority != cluster.api.ca_data
    if has_other_address and has_other_authority:
        raise UserMustActError(
            f"Regrow's functions for {cluster.name} belong to another cluster, with the API "
            f"{url}. Your kubeconfig leads to {cluster.place['API']}. {_CHOOSE_AGAIN}"
        )


def _refuse_machines_of_another_cluster(cluster: ConnectedCluster) -> None:
    """Raise an error if the groups with this cluster's name have machines, but no Node here.

    An address proves little: private addresses repeat in other VPCs, and --api replaces it. Only
    the functions' authority excuses the missing Nodes, so that the user can undo a change after
    which no machine joins. If clusters share an authority, their addresses and groups differ.
    """
    settings = cluster.previous.settings
    has_own_groups = any(CLUSTER_TAG not in group.tags for group in cluster.groups)
    looks_shared = has_own_groups and settings.get(API_SERVER) != cluster.api.url
    if settings.get(API_CA) == cluster.api.ca_data and not looks_shared:
        return
    groups = AutoScalingClient(cluster.account.client("autoscaling")).groups(cluster.name)
    members = {member.id for group in groups for member in group.members}
    joined = {node.instance for node in cluster.nodes}
    addresses = {
        address for node in cluster.nodes if not node.instance for address in node.addresses
    }
    joined |= {machine.id for machine in cluster.instances if machine.node_addresses & addresses}
    joined |= match_nodes(cluster.nodes, cluster.instances, (), {}).keys()
    if members and members.isdisjoint(joined):
        names = ", ".join(group.name for group in groups)
        raise UserMustActError(
            f"Regrow's cluster {cluster.name} has the groups {names}. None of their machines is a "
            f"Node in the context {cluster.place['context']}, so that seems to be another cluster. "
            f"{_CHOOSE_AGAIN}"
        )
