"""Match the tables of a cluster file with the Auto Scaling groups of an existing cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from difflib import get_close_matches

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.printable import excerpt, printable
from functions.domain.objects.resources import CLUSTER_TAG, MANAGED_NODE_GROUP_TAG, Group, Role
from functions.domain.policy.condition_rules import misspelt_conditions
from regrow.cluster.file.existing_spec import ExistingSpec, GroupTable
from regrow.existing.cluster import ConnectedCluster

_OWNER_PREFIX = "kubernetes.io/cluster/"
_OLDER_OWNER_TAG = "KubernetesCluster"


def owners_in(all_tags: Iterable[Mapping[str, str]]) -> set[str]:
    """Return the clusters that these tags name, as the AWS cloud provider reads them."""
    return {
        value if key == _OLDER_OWNER_TAG else key.removeprefix(_OWNER_PREFIX)
        for tags in all_tags
        for key, value in tags.items()
        if key == _OLDER_OWNER_TAG or key.startswith(_OWNER_PREFIX)
    }


def names_in_tags(cluster: ConnectedCluster) -> set[str]:
    """Return the names by which a tag may mean this cluster."""
    groups = (*cluster.groups, *cluster.control_plane_groups)
    instances = (*cluster.instances, *cluster.control_plane_instances)
    all_tags = (*(one.tags for one in groups), *(one.tags for one in instances))
    return owners_in(all_tags) or {cluster.name}


def with_named_groups(cluster: ConnectedCluster, spec: ExistingSpec) -> ConnectedCluster:
    """Add the empty groups that the file names. Raise DeploymentError for a table without a group.

    A pattern adds no group, because it could match those of other clusters in the account.
    """
    known = [group.name for group in cluster.groups]
    unknown = {one.selector for one in spec.workers if not one.is_pattern} - set(known)
    autoscaling = AutoScalingClient(cluster.account.client("autoscaling"))
    found = {group.name: group for group in autoscaling.named(sorted(unknown), cluster.name)}
    names, problems = [*known, *found], []
    for table in spec.workers:
        if group := found.get(table.selector):
            cause = _why_not(group, cluster)
        else:
            cause = "" if any(map(table.matches, names)) else _no_match(table, names)
        if cause:
            problems.append((table.line, f"workers.{excerpt(table.selector, 255)} {cause}"))
    spec.refuse([*problems, *_misspelt(cluster, spec)])
    added = (replace(group, role=Role.WORKER) for group in found.values())
    groups = sorted((*cluster.groups, *added), key=lambda group: group.name)
    return replace(cluster, groups=tuple(groups))


def _why_not(group: Group, cluster: ConnectedCluster) -> str:
    if group.name in (one.name for one in cluster.control_plane_groups):
        return "is a group of control planes; use the table control_planes"
    if MANAGED_NODE_GROUP_TAG in group.tags:
        return "is a managed node group of EKS, which Regrow leaves alone"
    if owner := group.tags.get(CLUSTER_TAG):
        return f"belongs to Regrow's cluster {excerpt(owner)}"
    if group.members:
        return (
            f"has machines, but none is a Node of {cluster.name}. If they are still joining, run "
            "the command again later"
        )
    if doubt := _sign_of_other_cluster(group, cluster):
        return (
            f"is empty and {doubt}. If it belongs to {cluster.name}, run the command again while "
            "it has a Node"
        )
    return ""


def _sign_of_other_cluster(group: Group, cluster: ConnectedCluster) -> str:
    """A copied file, or a slip in a name, must not take over the group of a neighbour."""
    if owners := owners_in([group.tags]):
        is_own = owners & names_in_tags(cluster)
        return "" if is_own else f"has the tag of the cluster {excerpt(min(owners))}"
    autoscaling, ec2 = map(cluster.account.client, ("autoscaling", "ec2"))
    described = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[group.name])
    subnets = ",".join(one.get("VPCZoneIdentifier", "") for one in described["AutoScalingGroups"])
    found = ec2.describe_subnets(Filters=[{"Name": "subnet-id", "Values": subnets.split(",")}])
    own = {one.vpc for one in (*cluster.instances, *cluster.control_plane_instances)}
    others = {subnet["VpcId"] for subnet in found["Subnets"]} - own
    return f"in {min(others)}, where the cluster has no machine" if own and others else ""


def _no_match(table: GroupTable, names: list[str]) -> str:
    if similar := get_close_matches(table.selector, names, n=1):
        advice = f"did you mean {printable(similar[0])}?"
    else:
        advice = f"the cluster has {printable(', '.join(names)) or 'none'}"
    return f"matches no group; {advice}"


def _misspelt(cluster: ConnectedCluster, spec: ExistingSpec) -> Iterator[tuple[int, str]]:
    """The file alone does not show how other tools spell their conditions, but the Nodes do."""
    reported = {condition.type for node in cluster.nodes for condition in node.conditions}
    for table in (*spec.workers, spec.control_planes):
        for key, value in table.tags.items():
            for error in misspelt_conditions({key: value} if value else {}, reported):
                yield table.tag_lines[key], error
