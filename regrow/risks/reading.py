"""Read a cluster for `regrow risks`, with the user's own permissions. Nothing is changed.

It lists Nodes, PersistentVolumes, PDBs and pods once. It asks EC2 only for zones that Nodes lack.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import replace
from typing import Any

from functions.clients import workloads
from functions.clients.evictions import list_budgets, needs_all_pods
from functions.clients.kubernetes import pod_of
from functions.clients.kubernetes_api import ApiError, KubernetesApi, node_of
from functions.clients.pod_needs import requirements_of
from functions.domain.disruption.volumes import Volume
from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.node_selectors import Requirement
from functions.domain.objects.pod_needs import AntiAffinity
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Node, Pod
from functions.domain.objects.workload import Workload, workload_of
from functions.errors import ConfigurationError, RegrowError
from regrow.basics.progress import Say
from regrow.errors import NotReadError, aws_errors
from regrow.installation import Account
from regrow.risks.answer import Topic
from regrow.risks.facts import Facts, Refusal, Spread
from regrow.risks.label_index import LabelIndex

_Raw = dict[str, Any]
_RUNNING = "status.phase!=Succeeded,status.phase!=Failed"
# Larger pages are parsed more slowly, because they do not fit into the CPU's cache.
NODES_A_PAGE, PODS_A_PAGE = 100, 200
# Nodes in all zones can mount these.
_FILE_SYSTEMS = ("efs.csi.aws.com", "nfs.csi.k8s.io", "s3.csi.aws.com")
_NO_POD = (Requirement("", "In"),)


def read(api: KubernetesApi, account: Account | None, name: str, say: Say) -> Facts:
    """Return the facts of the cluster `name`. Raises RetryableError if Kubernetes fails.

    Without the permission for PersistentVolumes, PDBs or EC2, the facts only say so. Without an
    `account`, EC2 is not asked.
    """
    unread: dict[Topic, str] = {}
    listed = api.list("list Nodes", "CoreV1Api", "list_node", most_a_page=NODES_A_PAGE)
    nodes = tuple(map(node_of, _counted(listed, "Nodes", say)))
    if not nodes:
        raise NotReadError(f"{name} has no Nodes.")
    zones = {node.name: zone for node in nodes if (zone := _zone_of(node))}
    if account and len(zones) < len(nodes):
        try:
            zones = _zones_in_ec2(name, nodes, account) | zones
        except NotReadError as error:
            unread["zones"] = error.message
    volumes, unplaced, budgets = None, set[str](), _Budgets(())
    try:
        volumes, unplaced = _volumes(api)
    except ConfigurationError as error:
        unread["volumes"] = str(error)
    try:
        budgets = _Budgets(list_budgets(api))
    except ApiError as error:
        if error.code != 403:
            raise
        unread["pdbs"] = str(error)
    listed = api.list(
        "list Pods",
        "CoreV1Api",
        "list_pod_for_all_namespaces",
        most_a_page=PODS_A_PAGE,
        field_selector=_RUNNING,
    )
    facts = Facts(nodes, (), zones, volumes, unread=unread)
    return _with_pods(facts, _counted(listed, "pods", say), budgets, unplaced)


def _counted(objects: Iterable[_Raw], kind: str, say: Say) -> Iterator[_Raw]:
    for number, raw in enumerate(objects):
        if number % NODES_A_PAGE == 0:
            say(f"reading {kind}: {number:,} so far")
        yield raw


def _volumes(api: KubernetesApi) -> tuple[tuple[Volume, ...], set[str]]:
    """Return the volumes with a node affinity, and the claims of those that may lack one.

    A PersistentVolume that was written by hand need not name the zone of its EBS volume.
    """
    volumes, unplaced = [], set()
    for raw in workloads.list_volumes(api):
        spec = raw["spec"]
        is_shared = "nfs" in spec or spec.get("csi", {}).get("driver") in _FILE_SYSTEMS
        if volume := workloads.volume_of(raw):
            volumes.append(volume)
        elif (claim := spec.get("claimRef")) and not is_shared:
            unplaced.add(f"{claim.get('namespace')}/{claim.get('name')}")
    return tuple(volumes), unplaced


def _zone_of(node: Node) -> str:
    """Return the zone in its label, or else in a providerID of the form aws:///ZONE/INSTANCE_ID."""
    zone, _, instance = node.provider_id.removeprefix("aws:///").partition("/")
    return node.zone or (zone if node.provider_id.startswith("aws:///") and instance else "")


def _zones_in_ec2(name: str, nodes: Collection[Node], account: Account) -> dict[str, str]:
    """Find the instances as `regrow status` does. Raises NotReadError."""
    from functions.clients.ec2 import Ec2Client
    from regrow.existing.inspection import machines_at_addresses

    try:
        with aws_errors():
            ec2 = Ec2Client(account.client("ec2"))
            named = ec2.listed(sorted({node.instance for node in nodes if node.instance}))
            # The search by address leaves out Nodes with the label of a control plane.
            unlabelled = [replace(node, labels={}) for node in nodes]
            instances = (*named, *machines_at_addresses(name, unlabelled, named, ec2))
    except RegrowError as error:
        raise NotReadError(str(error)) from error
    if not instances:
        region = account.region_name
        raise NotReadError(f"EC2 knows no such machine in {region}. Name another --region.")
    zones = {instance.id: instance.zone for instance in instances}
    return {node.name: zones[one] for one, node in match_nodes(nodes, instances, (), {}).items()}


class _Budgets:
    """The PDBs of all namespaces. One without a selector selects no pod."""

    def __init__(self, budgets: Iterable[_Raw]) -> None:
        self._by_term: defaultdict[AntiAffinity, list[_Raw]] = defaultdict(list)
        for budget in budgets:
            metadata = budget["metadata"]
            if (selector := budget["spec"].get("selector")) is not None:
                needs = tuple(requirements_of(selector))
                term = AntiAffinity("", needs, frozenset([metadata["namespace"]]))
                small = {"name": metadata["name"], "generation": metadata.get("generation")}
                self._by_term[term].append(budget | {"metadata": small})
        self._index = LabelIndex(self._by_term)

    def refusal(self, pod: Pod, raw: _Raw) -> Refusal | None:
        terms = self._index.selecting(pod.namespace, pod.labels)
        own = [budget for term in terms for budget in self._by_term[term]]
        if not workloads.keep(own, raw):
            return None
        names = tuple(sorted(printable(budget["metadata"]["name"]) for budget in own))
        if len(own) > 1:
            return Refusal("several-pdbs", names)
        return Refusal("strict-pdb" if needs_all_pods(own[0]) else "closed-pdb", names)


def _with_pods(
    facts: Facts, listed: Iterable[_Raw], budgets: _Budgets, unplaced: Set[str]
) -> Facts:
    nodes = {node.name for node in facts.nodes}
    pods, spreads, affinities, refusals = [], {}, {}, {}
    unjudged: defaultdict[Topic, set[Workload]] = defaultdict(set)
    for raw in listed:
        pod = pod_of(raw)
        if pod.node_name not in nodes or pod.finished or pod.is_terminating:
            continue
        pods.append(pod)
        if not pod.blocks_drain:
            continue
        if pod.has_other_rules and (own := tuple(_spreads_of(pod, raw["spec"]))):
            spreads[pod.uid] = own
        if pod.has_other_rules and (term := _affinity_of(pod, raw["spec"])):
            affinities[pod.uid] = term
        if refusal := budgets.refusal(pod, raw):
            refusals[pod.uid] = refusal
        for topic in _unjudged(pod, raw["spec"]):
            unjudged[topic].add(workload_of(pod))
        if not unplaced.isdisjoint(pod.claims):
            unjudged["volume-place"].add(workload_of(pod))
    return replace(
        facts,
        pods=tuple(pods),
        spreads=spreads,
        affinities=affinities,
        refusals=refusals,
        unjudged=unjudged,
    )


def _spreads_of(pod: Pod, spec: Mapping[str, Any]) -> Iterator[Spread]:
    """For the scheduler, an empty selector counts no pod (Kubernetes, podtopologyspread)."""
    for one in spec.get("topologySpreadConstraints", ()):
        if one.get("whenUnsatisfiable") == "DoNotSchedule":
            keys = (key for key in one.get("matchLabelKeys", ()) if key in pod.labels)
            selector = (
                *requirements_of(one.get("labelSelector", {})),
                *(Requirement(key, "In", (pod.labels[key],)) for key in keys),
            )
            yield Spread(
                AntiAffinity(one["topologyKey"], selector or _NO_POD, frozenset([pod.namespace])),
                one["maxSkew"],
                one.get("minDomains", 1),
                honors_selectors=one.get("nodeAffinityPolicy") != "Ignore",
                honors_taints=one.get("nodeTaintsPolicy") == "Honor",
            )


def _affinity_terms(spec: Mapping[str, Any]) -> list[_Raw]:
    affinity = spec.get("affinity", {}).get("podAffinity", {})
    return list(affinity.get("requiredDuringSchedulingIgnoredDuringExecution", ()))


def _affinity_of(pod: Pod, spec: Mapping[str, Any]) -> AntiAffinity | None:
    """Return its required affinity to pods, if that is one term without a namespaceSelector."""
    match _affinity_terms(spec):
        case [{"labelSelector": selector} as term] if "namespaceSelector" not in term:
            namespaces = frozenset(term.get("namespaces") or [pod.namespace])
            return AntiAffinity(term["topologyKey"], tuple(requirements_of(selector)), namespaces)
    return None


def _unjudged(pod: Pod, spec: Mapping[str, Any]) -> Iterator[Topic]:
    if pod.has_other_rules and _affinity_terms(spec) and not _affinity_of(pod, spec):
        yield "pod-affinity"
    if spec.get("resourceClaims"):
        yield "resource-claims"
    if spec.get("schedulerName", "default-scheduler") != "default-scheduler":
        yield "other-scheduler"
    if any("hostPath" in volume for volume in spec.get("volumes", ())):
        yield "host-path"
    if pod.priority < 0:
        yield "negative-priority"
