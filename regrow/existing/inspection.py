"""Read a cluster where Regrow is not installed, with the user's own rights. Nothing is changed.

An installed Regrow finds its machines by tags. This module starts from the Nodes instead. A Node's
provider ID names an instance, and the instance names its Auto Scaling group. From there on, the
code of the installed functions does the work.
"""

from __future__ import annotations

import os
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from functions.admin.answers.machine import ExplainedMachine, MachineSummary
from functions.admin.answers.overview import OverviewReport
from functions.admin.explain import explain_cluster, explain_machine
from functions.admin.machine_names import find_machine
from functions.admin.report import explained_report, overview_report, planned_steps
from functions.clients.autoscaling import AutoScalingClient
from functions.clients.ec2 import Ec2Client
from functions.clients.kubernetes import KubernetesClient
from functions.clients.launch_templates import LaunchTemplatesClient
from functions.clients.load_balancing import LoadBalancingClient
from functions.domain.alerts.messages import Finding
from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.confirmed_conditions import ConditionRecord
from functions.domain.machine.facts import Absent, StoredState
from functions.domain.machine.node_matching import match_nodes, writes
from functions.domain.objects.printable import quoted
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    MANAGED_NODE_GROUP_TAG,
    ROLE_TAG,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Role,
)
from functions.domain.policy.instance_profiles import AllowedProfiles
from functions.domain.policy.policy import Mode, Policy
from functions.errors import RetryableError
from functions.reconcile.decision import Decision, apply_guards, decide
from functions.reconcile.ports import Ports
from functions.settings import Settings
from regrow.errors import NotReadError, UserMustActError
from regrow.existing.group_tags import missing_tags
from regrow.installation import Account

_MANAGED_BY_OTHERS = (
    MANAGED_NODE_GROUP_TAG,
    "eks.amazonaws.com/nodegroup",
    "eks.amazonaws.com/compute-type",
    "karpenter.sh/nodepool",
    "karpenter.sh/provisioner-name",
)
"""Tags and labels of machines that EKS or Karpenter manage. A label outlasts its instance."""
_VPC_VARIABLE = "REGROW_VPC"
_IPV4 = re.compile(r"\d+(\.\d+){3}")


@dataclass(frozen=True)
class Cluster:
    """The machines behind the workers' Nodes, as if they had Regrow's tags.

    - `nodes` are only the workers' Nodes.
    - `control_planes` also has the servers that only run etcd.
    - `instances` also has the members of the `groups` that have no Node.
    - `other_nodes` are those that `_as_installed` has left out.
    """

    name: str
    nodes: tuple[Node, ...]
    control_planes: tuple[Node, ...]
    groups: tuple[Group, ...]
    instances: tuple[Instance, ...]
    other_nodes: tuple[Node, ...] = ()


def inspect(
    name: str, kubernetes: KubernetesClient, account: Account, *, now: datetime
) -> OverviewReport:
    """Return the same answer as the installed function gives to `explain`.

    `name` is the cluster's name. Machines that need something are read in full, so their entries
    also have `steps`. Control planes and machines that `regrow install` leaves out get no verdict.
    The answer only says whether their Nodes and etcd pods are Ready.
    """
    cluster, ports = _open(name, kubernetes, account)
    settings = _settings(name)
    overview = explain_cluster(ports, settings, now=now)
    decisions = tuple(map(_as_if_it_healed, overview.decisions))
    snapshot = replace(overview.cluster, control_plane_nodes=cluster.control_planes)
    alerts = _without_actions(overview.alerts)
    overview = replace(overview, cluster=snapshot, decisions=decisions, alerts=alerts)
    report = overview_report(overview, ports.ec2, cluster=name, at=now)
    for summary, decision in zip(report["machines"], overview.decisions, strict=True):
        if decision.plan.has_side_effects:
            request = ReconcileRequest(decision.facts.instance_id, "you asked")
            _add_details(summary, _as_if_it_healed(decide(request, ports, settings, now=now)))
    report["other_nodes"] = [{"node": one.name, "ready": one.ready} for one in cluster.other_nodes]
    return report


def inspect_machine(
    machine: str, name: str, kubernetes: KubernetesClient, account: Account, *, now: datetime
) -> ExplainedMachine:
    """Return the same answer as the installed function gives to `explain` with this machine.

    `name` is the cluster's name. `machine` is an instance id, a Node's name or an address. Raises
    PermanentError or RefusedError if it names no machine, or several.
    """
    _, ports = _open(name, kubernetes, account)
    instance = find_machine(machine, ports, name, now=now, only_reads=True)
    explained = explain_machine(instance, ports, _settings(name), now=now)
    decision = _as_if_it_healed(explained.decision)
    alerts = _without_actions(explained.alerts)
    return explained_report(replace(explained, decision=decision, alerts=alerts))


def _without_actions(alerts: Iterable[Finding]) -> tuple[Finding, ...]:
    """Leave out that Regrow has stopped repairs. Each machine's refusal says that it would."""
    return tuple(alert for alert in alerts if alert.message.alert != "repair-paused")


def _as_if_it_healed(decision: Decision) -> Decision:
    """Replace a refusal that only says that Regrow does not act here.

    The guards run again in the mode `heal`. So the user sees whether anything else would block the
    plan.
    """
    if decision.refusal is None or not decision.refusal.observed:
        return decision
    healing = _settings(decision.facts.cluster, Mode.HEAL)
    return apply_guards(decision.facts, decision.verdict, decision.plan, healing)


def _open(name: str, kubernetes: KubernetesClient, account: Account) -> tuple[Cluster, Ports]:
    """Find the cluster's machines, and let the functions' code read them."""
    ec2_client = account.client("ec2")
    ec2, templates = Ec2Client(ec2_client), LaunchTemplatesClient(ec2_client)
    autoscaling = AutoScalingClient(account.client("autoscaling"))
    elbv2 = account.client("elbv2")
    elb = account.client("elb")
    balancing = LoadBalancingClient(elbv2, elb)
    cluster = find_machines(name, kubernetes.nodes(), ec2, autoscaling)
    refuse_wrong_region(cluster, account)
    cluster = _as_installed(cluster)
    ports = _ports(cluster, kubernetes, ec2, autoscaling, balancing, templates)
    return cluster, ports


def _as_installed(cluster: Cluster) -> Cluster:
    """Keep only what `regrow install` tags: the user's own Auto Scaling groups.

    A terminated instance may have lost the tag of its group. So it stays, unless a tag or a label
    shows that it was another program's.
    """
    groups = tuple(group for group in cluster.groups if not _is_of_others(group.tags))
    group_names = {group.name for group in groups}
    labelled = {node.instance for node in cluster.nodes if _is_of_others(node.labels)}

    def is_own(instance: Instance) -> bool:
        if instance.group or instance.state is not InstanceState.TERMINATED:
            return instance.group in group_names
        return not _is_of_others(instance.tags) and instance.id not in labelled

    own = {instance.id: instance for instance in cluster.instances if is_own(instance)}
    others = {instance.id: instance for instance in cluster.instances if instance.id not in own}
    other_addresses = {address for other in others.values() for address in other.node_addresses}
    matched = match_nodes(cluster.nodes, cluster.instances, (), {})
    of_others = {node.name for machine, node in matched.items() if machine in others}

    def is_other_node(node: Node) -> bool:
        if node.instance in own:
            return False
        has_other_address = not node.instance and not other_addresses.isdisjoint(node.addresses)
        is_matched = node.instance in others or node.name in of_others
        return is_matched or has_other_address or _is_of_others(node.labels)

    return replace(
        cluster,
        groups=groups,
        instances=tuple(own.values()),
        nodes=tuple(node for node in cluster.nodes if not is_other_node(node)),
        other_nodes=tuple(filter(is_other_node, cluster.nodes)),
    )


def _is_of_others(marks: Mapping[str, str]) -> bool:
    return any(key in marks for key in _MANAGED_BY_OTHERS)


def refuse_wrong_region(cluster: Cluster, account: Account) -> None:
    """Raise an error if EC2 knows neither the machines of the Nodes nor their groups."""
    if cluster.nodes and not cluster.instances and not cluster.groups:
        if all(node.provider_id and not node.instance for node in cluster.nodes):
            raise NotReadError(
                f"Regrow cannot read the providerID of any Node of {cluster.name}, such as "
                f"{quoted(cluster.nodes[0].provider_id)}. It expects aws:///ZONE/INSTANCE_ID."
            )
        raise NotReadError(
            f"EC2 knows no machine of {cluster.name} in {account.region_name}. "
            "Name another --region or --profile."
        )


def _settings(name: str, mode: Mode = Mode.OBSERVE) -> Settings:
    """Return Regrow's defaults, without names of queues, table and topic, which do not exist."""
    # Without an installation, no instance profile is recorded yet.
    policy = Policy(mode=mode, profiles=AllowedProfiles(enforced=frozenset()))
    return Settings(name, "", "", "", "", "", policy=policy)


def find_machines(
    name: str, nodes: Sequence[Node], ec2: Ec2Client, autoscaling: AutoScalingClient
) -> Cluster:
    """Find the instances and the groups of the workers' Nodes.

    1. Find each Node's instance by its id, or by its address if the Node names no instance.
    2. Find the groups of these instances.
    3. Add the members of these groups that have no Node.

    A group may have no machine now. It is found by the tags that `regrow install` has given it.
    """
    workers = tuple(node for node in nodes if not node.is_server)
    ids = {node.instance for node in workers if node.instance}
    named = ec2.listed(sorted(ids))
    by_address = machines_at_addresses(name, nodes, named, ec2)
    of_nodes = [*named, *by_address]
    instances = {instance.id: instance for instance in of_nodes}
    group_names = {instance.group for instance in of_nodes if instance.group}
    tagged = autoscaling.groups(name)
    group_names |= {group.name for group in tagged if group.role is Role.WORKER}
    groups = autoscaling.named(sorted(group_names), name)
    members = {member.id for group in groups for member in group.members}
    ids_without_node = members - instances.keys()
    without_node = ec2.listed(sorted(ids_without_node))
    instances |= {instance.id: instance for instance in without_node}
    tags = {CLUSTER_TAG: name, ROLE_TAG: Role.WORKER.value}
    servers = tuple(node for node in nodes if node.is_server)
    worker_groups = tuple(replace(group, role=Role.WORKER) for group in groups)
    tagged_instances = []
    for instance in instances.values():
        all_tags = instance.tags | tags
        tagged_instances.append(replace(instance, tags=all_tags))
    return Cluster(
        name=name,
        nodes=workers,
        control_planes=servers,
        groups=worker_groups,
        instances=tuple(tagged_instances),
    )


def machines_at_addresses(
    name: str, nodes: Iterable[Node], named: Iterable[Instance], ec2: Ec2Client
) -> list[Instance]:
    """Return the machines of the workers whose Nodes name no instance.

    Other VPCs may use the same addresses. So only machines in the cluster's own VPC count. `named`
    are the machines whose VPC is certain. In this VPC, another machine may have the address of a
    dead one by now, but it does not write the Node.
    """
    nodes_at: defaultdict[str, list[Node]] = defaultdict(list)
    for node in nodes:
        if not node.instance:
            for address in node.addresses:
                nodes_at[address].append(node)
    found = ec2.at_addresses(nodes_at)
    matches: list[tuple[Instance, Node]] = []
    for instance in found:
        shared_addresses = instance.node_addresses & nodes_at.keys()
        for address in shared_addresses:
            for node in nodes_at[address]:
                reported_at = node.reported_at or Absent()
                if writes(instance, node, reported_at):
                    matches.append((instance, node))
    at_secondary = _at_secondary_addresses(nodes_at, found, ec2)
    matches += at_secondary
    found += tuple(instance for instance, _ in at_secondary)
    vpcs = {instance.vpc for instance in named if instance.vpc}
    if not vpcs:
        of_ready_nodes = [instance for instance, node in matches if node.ready]
        vpcs = _vpc_in_use(name, found, of_ready_nodes)
    of_workers = [instance for instance, node in matches if not node.is_server]
    return [instance for instance in of_workers if instance.vpc in vpcs]


def _at_secondary_addresses(
    nodes_at: Mapping[str, Sequence[Node]], found: Iterable[Instance], ec2: Ec2Client
) -> list[tuple[Instance, Node]]:
    """Return the machines of Ready workers that list no primary address of an instance in `found`.

    Each VPC is matched on its own, because the caller chooses among them.
    """
    primary = {address for instance in found for address in instance.node_addresses}
    left = {
        node.name: node
        for nodes in nodes_at.values()
        for node in nodes
        if node.ready and not (node.provider_id or node.is_server)
        if primary.isdisjoint(node.addresses)
    }
    addresses = {one for node in left.values() for one in node.addresses if _IPV4.fullmatch(one)}
    holders = {one.id: one for one in ec2.at_secondary_addresses(sorted(addresses))}
    reports = {name: node.reported_at for name, node in left.items() if node.reported_at}
    matches = []
    for vpc in {one.vpc for one in holders.values()}:
        in_vpc = [one for one in holders.values() if one.vpc == vpc]
        matched = match_nodes(left.values(), in_vpc, (), reports)
        matches += [(holders[machine], node) for machine, node in matched.items()]
    return matches


def _vpc_in_use(name: str, found: Iterable[Instance], of_ready: Iterable[Instance]) -> set[str]:
    """Return the VPC that has a machine for most of the Ready Nodes.

    A Node that is not Ready says nothing, because its machine may be gone. The set is empty if no
    machine was `found`.

    Raises UserMustActError if several VPCs have equally many. The user then names the VPC in an
    environment variable, which always wins.
    """
    if chosen := os.environ.get(_VPC_VARIABLE):
        return {chosen}
    matches = Counter({instance.vpc: 0 for instance in found})
    matches.update(instance.vpc for instance in of_ready)
    most_matches = max(matches.values(), default=0)
    vpcs = sorted(vpc for vpc, count in matches.items() if count == most_matches)
    if len(vpcs) > 1:
        listed = ", ".join(vpcs)
        raise UserMustActError(
            f"The Nodes of {name} have addresses that several VPCs use: {listed}. "
            f"Name the VPC of this cluster: export {_VPC_VARIABLE}={vpcs[0]}"
        )
    return set(vpcs)


def _add_details(summary: MachineSummary, in_full: Decision) -> None:
    """Give a machine's summary the plan, reason and refusal of its full reading."""
    steps = summary["steps"] = planned_steps(in_full)
    summary["planned"] = [step["step"] for step in steps if step["step"] != "Requeue"]
    summary["reason"] = in_full.verdict.reason
    summary["refused"] = in_full.refusal.reason if in_full.refusal else None
    summary["step_reasons"] = {step["step"]: step["reason"] for step in steps}


def _ports(
    cluster: Cluster,
    kubernetes: KubernetesClient,
    ec2: Ec2Client,
    autoscaling: AutoScalingClient,
    balancing: LoadBalancingClient,
    templates: LaunchTemplatesClient,
) -> Ports:
    """Give the functions' code clients that can only read.

    The lists of instances, groups and Nodes come from `cluster`. The groups look as if `regrow
    install` had tagged them. Regrow's table looks empty. The clients for joins, commands, queues
    and alerts refuse every call.
    """
    read_ec2: Any = _ReadOnly(
        ec2,
        "at_addresses scheduled_events all_scheduled_events spot_interruptions "
        "failed_status_checks failed_ebs_checks listed",
        instances=lambda _: cluster.instances,
        instance=lambda machine: _tagged_instance(cluster, machine) or ec2.instance(machine),
    )
    tagged_groups = []
    for group in cluster.groups:
        tags = {**group.tags, **missing_tags(group, cluster.name)}
        tagged_groups.append(replace(group, tags=tags))
    groups = tuple(tagged_groups)
    read_groups: Any = _ReadOnly(
        autoscaling, "is_refreshing own_hooks other_hooks", groups=lambda _: groups
    )
    read_kubernetes: Any = _ReadOnly(
        kubernetes,
        "node pods_on attachments_of lease_renewed_at lease_renewals static_pods",
        nodes=lambda: cluster.nodes,
    )
    read_balancing: Any = _ReadOnly(balancing, "targets health")
    records: Any = _NoRecords()
    nothing: Any = _ReadOnly(None, "")
    return Ports(
        ec2=read_ec2,
        autoscaling=read_groups,
        load_balancing=read_balancing,
        kubernetes=read_kubernetes,
        joining=nothing,
        store=records,
        commands=nothing,
        queues=nothing,
        alerts=nothing,
        backups=nothing,
        zonal_shifts=nothing,
        launch_templates=templates,
        log=_NoLog(),
    )


def _tagged_instance(cluster: Cluster, machine: InstanceId) -> Instance | None:
    """Return the instance with the tags that Regrow would give it, or None if it was not found."""
    for instance in cluster.instances:
        if instance.id == machine:
            return instance
    return None


class _ReadOnly:
    """Allows some methods of a client and refuses all others, so that nothing can be changed.

    `reads` has the names of the allowed methods, separated by spaces. `replacements` are functions
    that answer in place of the client. Every other name raises RetryableError.
    """

    def __init__(self, client: Any, reads: str, **replacements: Any) -> None:
        self._client = client
        self._reads = frozenset(reads.split())
        self._replacements = replacements

    def __getattr__(self, name: str) -> Any:
        if name in self._replacements:
            return self._replacements[name]
        if name in self._reads:
            return getattr(self._client, name)
        raise RetryableError(f"{name} needs an installation of Regrow")


class _NoRecords:
    """Replaces Regrow's table, which does not exist yet, with an empty one."""

    def load_instance_state(self, *_: object, **__: object) -> StoredState:
        return StoredState(None, None, (), frozenset())

    def __getattr__(self, name: str) -> Any:
        """Return a method that finds nothing if `name` is a known read. Refuse all other names."""
        if name in ("admission", "invitation", "snapshot_begun"):
            return lambda *_: Absent()
        if name == "breakers_and_work":
            return lambda **_: ((), False, ZoneRecord(), ConditionRecord())
        if name == "condition_record":
            return ConditionRecord
        if name in ("history", "first_seen"):
            return lambda *_, **__: {}
        if name in (
            "flag_set_at",
            "stored_snapshot",
            "lasting_snapshot",
            "restore",
            "renewal",
            "upkeep",
        ):
            return lambda *_, **__: None
        if name in (
            "cases",
            "records",
            "joins",
            "repair_records",
            "renewals",
            "renewal_requests",
            "pauses",
            "invitations",
            "active_alerts",
        ):
            return lambda **_: ()
        raise RetryableError(f"{name} needs an installation of Regrow")


class _NoLog:
    """No log, because the answer itself says what could not be read."""

    def info(self, what: str, **fields: object) -> None: ...

    def count(self, what: str) -> None: ...

    def gauge(self, what: str, value: float) -> None: ...

    def machine_values(self, group: str, reports: object, *, at: object) -> None: ...
