"""An existing cluster, with what Regrow's functions need to know about it."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Self

import click
from kubernetes.dynamic import DynamicClient

from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.printable import printable, quoted
from functions.domain.objects.resources import CLUSTER_TAG, Group, Instance, InstanceId, Node, Role
from regrow.basics.advice import follow_up
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.previous import PreviousDeployment
from regrow.errors import UserMustActError
from regrow.existing.eks import EksCluster
from regrow.installation import Account

_LONGEST_NAME = 28


@dataclass(frozen=True)
class ApiServer:
    """The API server, as functions in the VPC see it.

    `ca_data` is the certificate of its authority, in base64. `eks` is None unless EKS runs the
    cluster. With `is_gateway`, only the user's own way to the API is known, and `url` is that way.
    `published_url` is the address that machines join by, which `--api` does not replace.
    """

    url: str
    ca_data: str
    eks: EksCluster | None = None
    is_gateway: bool = False
    published_url: str = ""


@dataclass(frozen=True)
class ExistingCluster:
    """An existing cluster.

    - `kubernetes` is the version of the API server, such as v1.31.2.
    - `groups` are the Auto Scaling groups that Regrow can manage.
    - `instances` are the members of these groups.
    - `network` is where the functions must run, or None to keep their present network.
    - `left_out` names the other groups, each with the reason.
    - `nodes` are all its Nodes.
    - `control_plane_groups` are the groups of its control planes.
    - `control_plane_instances` are their members, and the control planes outside any group.
    - `place` has the rows that tell the user in a plan which cluster this is.
    """

    name: str
    kubernetes: str
    api: ApiServer
    groups: tuple[Group, ...]
    instances: tuple[Instance, ...]
    network: Network | None
    left_out: tuple[str, ...] = ()
    nodes: tuple[Node, ...] = ()
    place: Mapping[str, str] = field(default_factory=dict)
    control_plane_groups: tuple[Group, ...] = ()
    control_plane_instances: tuple[Instance, ...] = ()

    @property
    def control_planes(self) -> Self:
        """The cluster with the groups and instances of control planes in place of the workers'."""
        return replace(
            self, groups=self.control_plane_groups, instances=self.control_plane_instances
        )

    @property
    def admits_machines(self) -> bool:
        """Whether Regrow decides who joins some group, after `regrow secure-joins`."""
        return any(CLUSTER_TAG in one.tags and not one.joins_by_itself for one in self.groups)

    @property
    def ready(self) -> dict[InstanceId, Role]:
        """The machines that have a Ready Node, each with the role that its Node has."""
        instances = {one.id: one for one in (*self.instances, *self.control_plane_instances)}
        return {
            machine: Role.CONTROL_PLANE if node.control_plane else Role.WORKER
            for machine, node in match_nodes(self.nodes, instances.values(), (), {}).items()
            if node.ready
        }

    def installed_group(self, name: str) -> Group:
        """Return this group, or raise an error if Regrow does not know it."""
        return require_installed(group_named(self.name, self.groups, name))


@dataclass(frozen=True, kw_only=True)
class ConnectedCluster(ExistingCluster):
    """The cluster with the user's connections to it, and with what is installed for it."""

    kubernetes_api: Any
    account: Account
    previous: PreviousDeployment

    @cached_property
    def objects(self) -> Any:
        """A client for objects of any kind."""
        return DynamicClient(self.kubernetes_api)


def cluster_name(text: str) -> str:
    """Turn a cluster's name in a kubeconfig into a valid name for AWS resources.

    For example, `Prod_EU` becomes `prod-eu`, and `1st` becomes `k-1st`. A long name is cut off.
    """
    # `aws eks update-kubeconfig` names a cluster after its ARN.
    text = re.sub(r"^arn:.*:cluster/", "", text.lower())
    name = re.sub(r"[^a-z0-9]+", "-", text).strip("-")
    begins_with_letter = name[:1].isalpha()
    if not begins_with_letter:
        name = f"k-{name}"
    return name[:_LONGEST_NAME].rstrip("-")


def require_installed(group: Group) -> Group:
    """Return the group, or raise an error if Regrow's functions do not know it."""
    if CLUSTER_TAG not in group.tags:
        install = follow_up("regrow", "install")
        raise UserMustActError(f"Regrow does not know {group.name} yet. Run first: {install}")
    return group


def group_named(cluster: str, groups: Sequence[Group], name: str) -> Group:
    """Return this group, or raise an error that lists the existing groups."""
    for group in groups:
        if group.name == name:
            return group
    names = ", ".join(group.name for group in groups)
    raise click.UsageError(f"{cluster} has no group {quoted(name)}. It has: {printable(names)}.")
