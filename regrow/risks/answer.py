"""The answer of `regrow risks -o json`."""

from __future__ import annotations

from typing import Literal, TypedDict, get_args

Effect = Literal["data-lost", "api-down", "down", "gone", "pending", "interrupted", "job-restarted"]
EFFECTS: tuple[Effect, ...] = get_args(Effect)
"""The worst comes first."""

Cause = Literal[
    "local-volume",
    "quorum",
    "api-servers",
    "one-zone",
    "no-controller",
    "pinned",
    "no-node",
    "volume",
    "room",
    "host-port",
    "anti-affinity",
    "affinity",
    "spread",
    "volumes-unread",
    "one-replica",
    "together",
    "job",
]
BlockerCause = Literal["several-pdbs", "strict-pdb", "closed-pdb", "opt-out"]
Topic = Literal[
    "volumes",
    "pdbs",
    "zones",
    "etcd",
    "not-ready",
    "pod-affinity",
    "resource-claims",
    "other-scheduler",
    "host-path",
    "volume-place",
    "negative-priority",
    "preemption",
]


class Risk(TypedDict):
    """What happens to one workload if any one of `nodes` or of `zones` is lost."""

    nodes: list[str]
    zones: list[str]
    # NAMESPACE/NAME, or null for all workloads.
    workload: str | None
    # Such as Deployment. A local volume that no pod uses has PersistentVolumeClaim.
    kind: str | None
    effect: Effect
    cause: Cause
    # How many pods it has on Ready Nodes now.
    pods: int
    # It has no Ready pod on any other Node.
    loses_all_pods: bool
    # How many of its pods find no other Node. The two differ if that is up to the scheduler.
    pending_at_least: int
    pending_at_most: int
    # The claims of the local volumes that are lost, each as NAMESPACE/NAME.
    claims: list[str]
    why: str
    remedy: str


class DrainBlocker(TypedDict):
    """What would hold up the drain of each of `nodes`."""

    nodes: list[str]
    # NAMESPACE/NAME, or null if the Nodes themselves opt out.
    workload: str | None
    cause: BlockerCause
    why: str
    remedy: str


class JudgedNode(TypedDict):
    name: str
    zone: str | None
    ready: bool
    # The worst effect of its loss among the `risks`, or null if it is in none.
    worst: Effect | None


class EtcdQuorum(TypedDict):
    """etcd's members, counted by their static pods, or else by the labels of their Nodes."""

    members: int
    ready: int
    # So many must stay.
    quorum: int
    # Whether it keeps its quorum if any one Node, or any one zone, is lost. Null if not judged.
    survives_node: bool | None
    survives_zone: bool | None


class NotJudged(TypedDict):
    topic: Topic
    why: str
    # The workloads that this concerns, if it does not concern all.
    workloads: list[str]


class RisksReport(TypedDict):
    """What the loss of each Node and of each zone would do now, if nothing replaced it."""

    # The names in your kubeconfig.
    cluster: str
    context: str
    at: str
    # The values of --namespace. Empty means all.
    namespaces: list[str]
    # False if volumes, PDBs or zones could not be read, so that risks may be missing.
    complete: bool
    nodes: list[JudgedNode]
    # The zones whose loss was judged.
    zones: list[str]
    # The worst comes first.
    risks: list[Risk]
    drain_blockers: list[DrainBlocker]
    # Null if no Node runs etcd as a static pod.
    etcd: EtcdQuorum | None
    not_judged: list[NotJudged]
