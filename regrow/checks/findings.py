"""Decide whether a cluster has healed after a drill.

These functions call no API. They get the state that the witness and the AWS APIs have shown.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from regrow.checks.witness import SeenNode, SeenPod, Witness

WORKLOAD_APP = "web"
"""The value of the label `app` on the pods of the drills' workload."""


@dataclass(frozen=True)
class Before:
    """The state before a drill ends the machine `victim`.

    - `replicas` is the number of pods in the whole workload.
    - `victim` is the instance ID, which is also the name of the Node.
    - `node_uid` tells the victim's Node from a later Node with the same name.
    """

    replicas: int
    victim: str
    node_uid: str
    pods: frozenset[str]
    """The uids of the workload's pods on the victim."""


@dataclass(frozen=True)
class ClusterState:
    """The state of the cluster at one moment.

    - `nodes` has the Nodes by name, and `pods` has the pods by uid.
    - `members` has the lifecycle state of each instance in the Auto Scaling group.
    - `desired` is the desired capacity of this group.
    - `open_cases` has the machines for which Regrow has an open case.
    - `events_delivered` counts the deliveries of AWS's events about the victim.
    """

    nodes: Mapping[str, SeenNode]
    pods: Mapping[str, SeenPod]
    members: Mapping[str, str]
    desired: int
    open_cases: tuple[str, ...]
    events_delivered: int


@dataclass(frozen=True)
class Finding:
    """One promise of a drill, whether it was kept, and what was seen.

    The summary of a drill prints `promise` and `seen` in one line:

        yes  the group is at its size (2 of 2 in service)
    """

    promise: str
    kept: bool
    seen: str


def judge_none(promise: str, exceptions: Collection[str], otherwise: str = "none") -> Finding:
    """Return a finding that is kept if there are no exceptions. It names the exceptions.

    `otherwise` is the text if there are none.
    """
    listed = ", ".join(exceptions)
    return Finding(promise, not exceptions, listed or otherwise)


def judge(before: Before, state: ClusterState, *, events_allowed: bool) -> tuple[Finding, ...]:
    """Return a finding for each promise. The cluster has healed if all are kept.

    `events_allowed` is False in a drill that has disabled the event rules. An additional finding
    then checks that no event was delivered, so that only the sweep can have found the machine.
    """
    node_gone = judge_gone([before], state)
    pods_replaced = judge_pods(before, state)
    findings = (node_gone, pods_replaced, *judge_complete(state))
    if events_allowed:
        return findings
    count = state.events_delivered
    no_event = Finding("no event was delivered", count == 0, f"{count} delivered")
    return (*findings, no_event)


def judge_complete(state: ClusterState) -> tuple[Finding, ...]:
    """Return findings that the cluster is complete, without regard to a lost machine.

    The group must have its desired capacity, every Node must be Ready, and no case may be open.
    """
    return (
        _group_at_size(state),
        _nodes_ready(state),
        judge_none("no case is open", state.open_cases),
    )


def judge_gone(before: Sequence[Before], state: ClusterState) -> Finding:
    """Return a finding that the Nodes of the lost machines are gone.

    A new Node with the name of a lost machine also breaks the promise.
    """
    uids = {lost.node_uid for lost in before}
    names = {lost.victim for lost in before}
    nodes = state.nodes.values()
    remaining = []
    for node in nodes:
        is_of_lost_machine = node.uid in uids or node.name in names
        if is_of_lost_machine:
            remaining.append(node.name)
    return judge_none("the old Node is gone", remaining, "gone")


def judge_pods(before: Before, state: ClusterState) -> Finding:
    """Return a finding that other machines run the pods of the lost machine."""
    lost = len(before.pods)
    remaining = len(before.pods & set(state.pods))
    missing = pods_missing(before, state.pods)
    replaced = lost - remaining
    all_replaced = remaining == missing == 0
    seen = f"{replaced} of {lost} replaced, {missing} of {before.replicas} not Ready"
    return Finding(
        "its pods are Ready elsewhere under new uids",
        all_replaced,
        seen,
    )


def pods_missing(before: Before, pods: Mapping[str, SeenPod]) -> int:
    """Return how many pods of the workload are not yet Ready on other machines than the victim.

    `pods` has the current pods by uid. A pod on the victim does not count, even if it is still
    Ready.
    """
    ready_elsewhere = set()
    for uid, pod in pods.items():
        is_ready_workload = pod.ready and pod.app == WORKLOAD_APP
        is_of_victim = pod.node == before.victim or uid in before.pods
        if is_ready_workload and not is_of_victim:
            ready_elsewhere.add(uid)
    return max(0, before.replicas - len(ready_elsewhere))


def _group_at_size(state: ClusterState) -> Finding:
    """Return a finding that the group has its desired capacity, with all machines in service."""
    lifecycle_states = list(state.members.values())
    in_service = lifecycle_states.count("InService")
    is_at_size = in_service == state.desired == len(state.members)
    return Finding(
        "the group is at its size",
        is_at_size,
        f"{in_service} of {state.desired} in service",
    )


def _nodes_ready(state: ClusterState) -> Finding:
    """Return a finding that each member has a Node, and all Nodes are Ready and schedulable."""
    nodes = state.nodes.values()
    not_ready = [node.name for node in nodes if not node.ready or node.unschedulable]
    without_node = [machine for machine in state.members if machine not in state.nodes]
    return judge_none("every Node is Ready", not_ready + without_node, "all")


REPLICAS = 20
"""The number of pods in the workload, as its manifest has it."""
AT_LEAST_READY = 15
"""The minimum of Ready pods in the workload's disruption budget."""


def before_kill(witness: Witness, victim: str) -> Before:
    """Return the Node and the workload's pods of the machine `victim`, as they are now.

    Call this before the fault. The findings later compare the cluster with the result.
    """
    pods = witness.pods.items()
    lost = set()
    for uid, pod in pods:
        if pod.node == victim and pod.app == WORKLOAD_APP:
            lost.add(uid)
    node = witness.nodes[victim]
    return Before(REPLICAS, victim, node.uid, frozenset(lost))
