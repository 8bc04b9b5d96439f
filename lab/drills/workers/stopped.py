"""A drill that stops a worker and starts it again.

Regrow must treat the stopped machine as dead, and restore everything when it runs again.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import first_in_service, suspended
from lab.drills.helpers.target_groups import target_group
from regrow.checks.findings import (
    WORKLOAD_APP,
    Before,
    Finding,
    before_kill,
    judge_complete,
    judge_none,
    judge_pods,
)
from regrow.checks.observer import in_order
from regrow.checks.witness import SeenNode

REPLACING = ("HealthCheck", "ReplaceUnhealthy")
"""The processes with which Auto Scaling would replace a stopped machine."""

STOPPED_WITHIN_S = 120.0
"""The time that the drill allows for the stop itself, in addition to the time for healing."""

BACK_WITHIN_S = 180.0
"""The limit of both waits after the start: for the restored Node, and then for its pods."""


@dataclass(frozen=True)
class Stopped:
    """The state of a stopped machine.

    - `stopped_at` is the time of EC2's event, and `tainted_at` is when the witness saw the taint.
    - `node` is None if the machine has no Node.
    - `node_uid` is the uid of its Node before the stop. The Node must keep this uid.
    - `serves` says that the machine is in its target group.
    """

    stopped_at: datetime | None
    tainted_at: datetime | None
    node: SeenNode | None
    node_uid: str
    serves: bool


@dataclass(frozen=True)
class Restarted:
    """The state of the machine after it was started again.

    - `node_uid` is the uid of its Node before the stop.
    - `pods` is the number of the workload's pods that are Ready on it.
    - `serves` says that it is in its target group.
    - `launched` has the machines that were launched since the stop.
    """

    node: SeenNode | None
    node_uid: str
    pods: int
    serves: bool
    launched: Sequence[str]


def judge_stopped(stopped: Stopped) -> tuple[Finding, ...]:
    """Return findings that Regrow handled the stopped machine correctly."""
    node = stopped.node
    same = node is not None and node.uid == stopped.node_uid
    out_of_service = node is not None and node.out_of_service and node.unschedulable
    return (
        in_order(
            "it was tainted out of service only when EC2 said stopped",
            stopped.stopped_at,
            stopped.tainted_at,
        ),
        Finding(
            "its Node is there, out of service",
            same and out_of_service,
            _marks_of(node, stopped.node_uid),
        ),
        Finding(
            "it gets no requests",
            not stopped.serves,
            "in its target group" if stopped.serves else "none",
        ),
    )


def judge_restarted(restarted: Restarted) -> tuple[Finding, ...]:
    """Return findings that the machine works again as before."""
    return (
        judge_same_node(restarted.node, restarted.node_uid),
        judge_takes_pods(restarted.pods),
        Finding(
            "it gets requests again",
            restarted.serves,
            "in its target group" if restarted.serves else "not in its target group",
        ),
        judge_none("it was not replaced", restarted.launched, "nobody"),
    )


def judge_same_node(node: SeenNode | None, uid: str) -> Finding:
    """Return a finding that the Node still has this uid, and works as before."""
    same = node is not None and node.uid == uid
    return Finding(
        "it is the same Node, Ready, with no taint, cordon, mark or label left",
        same and _is_clean(node),
        _marks_of(node, uid),
    )


def judge_takes_pods(count: int) -> Finding:
    """`count` is the number of the workload's pods that are Ready on the machine."""
    return Finding("it takes pods again", count > 0, f"{count} of the workload's are Ready on it")


def _is_clean(node: SeenNode | None) -> bool:
    """Return whether the Node exists, is Ready, and has no change of Regrow left."""
    return node is not None and node.ready and node.untouched


def _marks_of(node: SeenNode | None, uid: str) -> str:
    """Return everything that is unusual about a Node. `uid` is its expected uid.

    Example: `not Ready, out of service, cordoned`. The names of Regrow's annotations follow. The
    text `another one` means that the Node has the same name but a different uid.
    """
    if node is None:
        return "no Node"
    unusual = {
        "another one": node.uid != uid,
        "not Ready": not node.ready,
        "out of service": node.out_of_service,
        "cordoned": node.unschedulable,
        "kept from load balancers": node.excluded,
    }
    marks = [name for name, applies in unusual.items() if applies]
    marks.extend(node.marks)
    return ", ".join(marks) or "Ready and clean"


def stop_and_start(drill: DrillContext) -> DrillResult:
    """Stop and start a worker with calls to EC2. Its group must not replace it in between.

    At the end, the drill restarts the workload, to see that the machine gets pods again.
    """
    cluster = drill.cluster
    ec2 = cluster.client("ec2")
    members, _ = cluster.members()
    machine = first_in_service(members)
    before = before_kill(drill.witness, machine)
    drill.news.about(before)
    with target_group(cluster) as targets, not_replaced(cluster):
        wait_for("the machine in its target group", lambda: machine in targets.machines())
        pod_count = len(before.pods)
        drill.show(f"stopping {machine}, which runs {pod_count} of the pods")
        drill.timeline.begin()
        ec2.stop_instances(InstanceIds=[machine])

        def judge_stop() -> tuple[Finding, ...]:
            """Check that the machine is out of service and that its pods run elsewhere."""
            stopped = Stopped(
                stopped_at=drill.timeline.milestones.get("stopped"),
                tainted_at=drill.timeline.milestones.get("tainted"),
                node=drill.witness.nodes.get(machine),
                node_uid=before.node_uid,
                serves=machine in targets.machines(),
            )
            return (*judge_stopped(stopped), judge_pods(before, drill.state()))

        findings = drill.until(judge_stop, within_s=STOPPED_WITHIN_S + drill.healed_within_s)
        ec2.start_instances(InstanceIds=[machine])
        findings += drill.until(
            lambda: (_judge_node(drill, before), drill.reached("closed", "its case is closed")),
            within_s=BACK_WITHIN_S,
        )
        cluster.kubectl("rollout", "restart", "deployment/web")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=180s")

        def judge_start() -> tuple[Finding, ...]:
            """Check that the machine gets pods and requests, and that the cluster is complete."""
            restarted = Restarted(
                node=drill.witness.nodes.get(machine),
                node_uid=before.node_uid,
                pods=ready_pods_on(drill, machine),
                serves=machine in targets.machines(),
                launched=tuple(drill.news.launched),
            )
            return (*judge_restarted(restarted), *judge_complete(drill.state()))

        findings += drill.until(judge_start, within_s=BACK_WITHIN_S)
    between = drill.timeline.between
    figures = {
        "stopped_to_tainted_s": between("stopped", "tainted"),
        "stopped_to_pods_ready_s": between("stopped", "pods_ready"),
        "started_to_clean_s": between("started", "clean"),
        "started_to_closed_s": between("started", "closed"),
    }
    return DrillResult(machine, findings, figures)


def _judge_node(drill: DrillContext, before: Before) -> Finding:
    """Return a finding that the victim's Node is Ready and has no change of Regrow left."""
    node = drill.witness.nodes.get(before.victim)
    seen = _marks_of(node, before.node_uid)
    return Finding("it came back by itself", _is_clean(node), seen)


def ready_pods_on(drill: DrillContext, machine: str) -> int:
    """Return how many pods of the workload are Ready on this machine."""
    pods = drill.witness.pods.values()
    count = 0
    for pod in pods:
        is_workload = pod.app == WORKLOAD_APP
        if is_workload and pod.ready and pod.node == machine:
            count += 1
    return count


def not_replaced(cluster: Cluster) -> AbstractContextManager[None]:
    """Prevent Auto Scaling from replacing a stopped worker while the block runs."""
    return suspended(cluster, *REPLACING)
