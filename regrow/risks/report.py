"""Make the answer of `regrow risks`: fold equal outcomes, and say why and what helps. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from datetime import datetime

from functions.domain.etcd.quorum import quorum_size
from functions.domain.objects.printable import listed
from functions.domain.objects.workload import Workload, workload_of
from regrow.basics.progress import Say
from regrow.risks.answer import (
    EFFECTS,
    BlockerCause,
    Cause,
    DrainBlocker,
    Effect,
    EtcdQuorum,
    NotJudged,
    Risk,
    RisksReport,
    Topic,
)
from regrow.risks.facts import Facts, Refusal
from regrow.risks.losses import ETCD, Losses, Outcome
from regrow.risks.rescheduling import Loss

_NO_RESCHEDULING = "no pod is rescheduled until it is back"
_WHY: Mapping[Cause, str] = {
    "api-servers": f"no other API server is Ready; {_NO_RESCHEDULING}",
    "one-zone": "all Ready workers are in this zone",
    "no-controller": "no controller would create it again",
    "volume": "no other Node that accepts it can use its volume",
    "spread": "its topology spread constraint allows no other Node with room",
    "affinity": "no Node with room is near the pods that its affinity asks for",
    "volumes-unread": "it has a volume, and Regrow cannot read where that may go",
    "job": "the work of its pod is lost, and that counts against a Job's backoffLimit",
}
_WHY_IN_ZONE: Mapping[Cause, str] = {
    "volume": "its volume is in this zone",
    "spread": "its topology spread constraint allows no Node with room in the other zones",
}
_REMEDIES: Mapping[Cause | BlockerCause, str] = {
    "local-volume": "Replicate or back up the data of local volumes, or move it to EBS.",
    "quorum": "Run three control planes in three zones, and keep all of them Ready.",
    "api-servers": "Run API servers in several zones.",
    "one-zone": "Add workers in a second zone.",
    "no-controller": "Run a bare pod in a Deployment, a StatefulSet or a Job.",
    "pinned": "Select a pool of Nodes by a label, instead of one Node by its name.",
    "no-node": "Give each pool of Nodes a second Node, in another zone.",
    "volume": "An EBS volume stays in its zone. Keep two Nodes there, and replicas in other zones.",
    "room": "Add a Node or lower the requests, so that the others have room for the lost pods.",
    "host-port": "Keep more Nodes than pods with the same host port, or use a Service.",
    "anti-affinity": "Make the anti-affinity preferred, or keep a spare Node or zone for it.",
    "affinity": "Make the affinity preferred, or spread the pods that it asks for.",
    "spread": "In the spread constraint, set nodeTaintsPolicy: Honor and no minDomains, or use "
    "ScheduleAnyway.",
    "volumes-unread": "Get the permission to list PersistentVolumes.",
    "one-replica": "Run a second replica, on another Node and in another zone.",
    "together": "Spread the replicas over Nodes and zones with topologySpreadConstraints.",
    "job": "Let long Jobs save their progress, and give them a backoffLimit above 0.",
    "several-pdbs": "Correct the selectors, so that each pod has one PDB.",
    "strict-pdb": "Give the PDB maxUnavailable: 1, or add a replica.",
    "closed-pdb": "Find out why pods of the PDB are not Ready.",
    "opt-out": "Remove the annotation, unless a drain should wait for as long as it can.",
}
_BLOCKS: Mapping[BlockerCause, str] = {
    "several-pdbs": "Kubernetes never evicts a pod with several PDBs: {}",
    "strict-pdb": "the PDB {} allows no eviction, even if all its pods are Ready",
    "closed-pdb": "the PDB {} allows no eviction now",
    "opt-out": "it has the annotation {}",
}
_NOT_JUDGED: Mapping[Topic, str] = {
    "volumes": "Lost data, and where pods with volumes may go",
    "pdbs": "Whether PDBs block a drain",
    "zones": "The loss of a zone, for Nodes without a zone label",
    "pod-affinity": "Affinity to pods with several terms or a namespaceSelector",
    "resource-claims": "Resource claims",
    "other-scheduler": "The rules of another scheduler",
    "host-path": "Data in hostPath volumes",
    "volume-place": "The zone and the data of volumes without a node affinity",
    "negative-priority": "Pods with a negative priority, which count as free room",
    "preemption": "Which pods of a lower priority are preempted for these",
}


@dataclass
class _Row:
    """The losses that have the same outcome. `why` is that of the first."""

    why: str
    nodes: list[str] = field(default_factory=list)
    zones: list[str] = field(default_factory=list)
    claims: set[str] = field(default_factory=set)


@dataclass(frozen=True)
class Question:
    """`namespaces` filter the rows, not the facts. `lose` has "nodes", "zones" or both."""

    cluster: str
    context: str
    at: datetime
    namespaces: frozenset[str] = frozenset()
    lose: frozenset[str] = frozenset({"nodes", "zones"})

    def shows(self, workload: Workload | None) -> bool:
        return not self.namespaces or workload is None or workload.namespace in self.namespaces


def report(facts: Facts, asked: Question, say: Say) -> RisksReport:
    say("indexing the pods")
    losses = Losses(facts)
    of_zones = losses.of_zones() if "zones" in asked.lose else []
    of_nodes = [Loss((node,)) for node in facts.nodes] if "nodes" in asked.lose else []
    rows = _folded(losses, [*of_nodes, *of_zones], asked, say)
    risks = sorted((_risk(outcome, row) for (outcome, _), row in rows.items()), key=_gravity)
    worst: dict[str, Effect] = {name: one["effect"] for one in risks[::-1] for name in one["nodes"]}
    etcd = _etcd(losses.static[ETCD], risks, has_nodes=bool(of_nodes), has_zones=bool(of_zones))
    preempting = {one.workload for one, _ in rows if one.may_preempt and one.workload}
    return {
        "cluster": asked.cluster,
        "context": asked.context,
        "at": asked.at.isoformat(timespec="seconds"),
        "namespaces": sorted(asked.namespaces),
        "complete": not facts.unread,
        "nodes": [
            {
                "name": node.name,
                "zone": facts.zones.get(node.name),
                "ready": node.ready,
                "worst": worst.get(node.name),
            }
            for node in (facts.nodes if of_nodes else ())
        ],
        "zones": [loss.zone for loss in of_zones if loss.zone],
        "risks": risks,
        "drain_blockers": _drain_blockers(facts, asked),
        "etcd": etcd,
        "not_judged": list(_not_judged(facts, asked, preempting, has_etcd=etcd is not None)),
    }


def _folded(
    losses: Losses, each: Collection[Loss], asked: Question, say: Say
) -> dict[tuple[Outcome, bool], _Row]:
    """Return the rows by their outcome, and by whether their reason speaks of a zone."""
    rows: dict[tuple[Outcome, bool], _Row] = {}
    for number, loss in enumerate(each):
        say(f"judging the loss of {loss.zone or f'each Node: {number:,} so far'}")
        for outcome in losses.outcomes(loss):
            if outcome.effect != "api-down" and not asked.shows(outcome.workload):
                continue
            of_zone = bool(loss.zone) and outcome.cause in _WHY_IN_ZONE
            row = rows.get((outcome, of_zone))
            if row is None:
                why = _WHY_IN_ZONE[outcome.cause] if of_zone else _why(outcome)
                # Its `lack` would keep the whole attempt in memory.
                row = rows[replace(outcome, lack=None), of_zone] = _Row(why)
            row.claims.update(outcome.claims)
            (row.zones if loss.zone else row.nodes).append(loss.zone or loss.nodes[0].name)
    return rows


def _why(outcome: Outcome) -> str:
    match outcome.cause:
        case "quorum":
            needed = quorum_size(outcome.pods)
            return f"etcd needs {needed} of its {outcome.pods} members; {_NO_RESCHEDULING}"
        case "one-replica":
            return "1 replica" if outcome.pods == 1 else f"only 1 of {outcome.pods} pods is Ready"
        case "together":
            return "all its Ready pods run there"
        case cause if cause in _WHY or not outcome.lack:
            return _WHY.get(cause, "")
    least, most = outcome.pending
    if least < most and not outcome.may_preempt:
        return f"competes with other lost pods; at worst it {outcome.lack()}"
    return outcome.lack()


def _risk(outcome: Outcome, row: _Row) -> Risk:
    why = row.why
    if outcome.effect == "data-lost":
        names = listed(claim.partition("/")[2] for claim in row.claims)
        several = "the only copy of a local volume, among"
        why = f"{several if len(row.claims) > 1 else 'the only copy of the local volume'} {names}"
    elif outcome.effect == "down" and outcome.pods == 1:
        why = f"1 replica; {why}"
    return {
        "nodes": row.nodes,
        "zones": row.zones,
        "workload": str(outcome.workload) if outcome.workload else None,
        "kind": outcome.workload.kind if outcome.workload else None,
        "effect": outcome.effect,
        "cause": outcome.cause,
        "pods": outcome.pods,
        "loses_all_pods": outcome.loses_all,
        "pending_at_least": outcome.pending[0],
        "pending_at_most": outcome.pending[1],
        "claims": sorted(row.claims),
        "why": why,
        "remedy": _REMEDIES[outcome.cause],
    }


def _gravity(risk: Risk) -> tuple[object, ...]:
    """A Node is lost more often than a zone, so among equal effects its rows come first."""
    is_doubtful = risk["pending_at_least"] < risk["pending_at_most"]
    share = risk["pending_at_most"] / max(1, risk["pods"])
    effect = EFFECTS.index(risk["effect"])
    return effect, not risk["nodes"], is_doubtful, -share, risk["workload"] or ""


def _etcd(
    members: Mapping[str, bool], risks: Collection[Risk], *, has_nodes: bool, has_zones: bool
) -> EtcdQuorum | None:
    if not members:
        return None
    ready, quorum = sum(members.values()), quorum_size(len(members))
    fatal = [risk for risk in risks if risk["cause"] == "quorum"]
    by_node, by_zone = any(one["nodes"] for one in fatal), any(one["zones"] for one in fatal)
    return {
        "members": len(members),
        "ready": ready,
        "quorum": quorum,
        "survives_node": (ready >= quorum and not by_node) if has_nodes else None,
        "survives_zone": (ready >= quorum and not by_zone) if has_zones else None,
    }


def _drain_blockers(facts: Facts, asked: Question) -> list[DrainBlocker]:
    found: defaultdict[tuple[Workload | None, Refusal], set[str]] = defaultdict(set)
    for node in facts.nodes:
        if (annotation := node.opt_out_annotation) and not asked.namespaces:
            found[None, Refusal("opt-out", (annotation,))].add(node.name)
    for pod in facts.pods:
        if refusal := facts.refusals.get(pod.uid):
            found[workload_of(pod), refusal].add(pod.node_name)
        if pod.opt_out_annotation and pod.blocks_drain:
            opt_out = Refusal("opt-out", (pod.opt_out_annotation,))
            found[workload_of(pod), opt_out].add(pod.node_name)
    blockers: list[DrainBlocker] = [
        {
            "nodes": sorted(nodes),
            "workload": str(workload) if workload else None,
            "cause": refusal.cause,
            "why": _BLOCKS[refusal.cause].format(", ".join(refusal.names)),
            "remedy": _REMEDIES[refusal.cause],
        }
        for (workload, refusal), nodes in found.items()
        if asked.shows(workload)
    ]
    order = list(_BLOCKS)
    return sorted(blockers, key=lambda one: (order.index(one["cause"]), one["workload"] or ""))


def _not_judged(
    facts: Facts, asked: Question, preempting: Set[Workload], *, has_etcd: bool
) -> Iterator[NotJudged]:
    def whole(topic: Topic, why: str) -> NotJudged:
        return {"topic": topic, "why": why, "workloads": []}

    for topic, error in facts.unread.items():
        yield whole(topic, f"{_NOT_JUDGED[topic]}. {error}")
    nowhere = [node.name for node in facts.nodes if node.name not in facts.zones]
    if nowhere and "zones" in asked.lose and "zones" not in facts.unread:
        yield whole("zones", f"The zone of {listed(nowhere)}, which EC2 does not know")
    if not has_etcd:
        yield whole("etcd", "etcd's quorum, because no Node runs etcd as a static pod")
    if down := [node.name for node in facts.nodes if not node.ready]:
        yield whole("not-ready", f"The room that the pods of NotReady Nodes need: {listed(down)}")
    rules: Mapping[Topic, Set[Workload]] = {**facts.unjudged, "preemption": preempting}
    for topic, workloads in sorted(rules.items()):
        if shown := sorted(map(str, filter(asked.shows, workloads))):
            yield {"topic": topic, "why": _NOT_JUDGED[topic], "workloads": shown}
