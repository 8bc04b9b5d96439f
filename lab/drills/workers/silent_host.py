"""Drills with a host that falls silent. Its stateless pods move early, and its volume does not."""

from __future__ import annotations

from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import prepare_workload, suspended
from lab.drills.helpers.host_faults import host_dies, host_is_mended, network_fails
from lab.drills.helpers.lease_checks import LeaseChecks, close_breakers
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.volume_setup import APP, Ledger, ledger, storage_driver, writer_of
from lab.drills.workers.unhealthy import REPLACE, fail_a_worker, forget_tries
from regrow.checks.findings import (
    WORKLOAD_APP,
    Before,
    Finding,
    before_kill,
    judge_complete,
    pods_missing,
)
from regrow.checks.witness import MARK

UNREACHABLE = f"{MARK}unreachable-since"
MOVED_WITHIN_S = 240.0
"""Kubernetes itself evicts the pods later than this, so only Regrow can have moved them."""


def lose_a_silent_host(drill: DrillContext) -> DrillResult:
    """Let a host die. The replacement waits at first, to show what moves without it."""

    def move_early(before: Before, volume: Ledger) -> tuple[Finding, ...]:
        with suspended(drill.cluster, "ReplaceUnhealthy"):
            findings = _judge_early_move(drill, before, volume)
        drill.cluster.sweep()
        return findings

    close_breakers(drill.cluster)
    fault = "the host of {} dies"
    return fail_a_worker(drill, host_dies, fault, {}, (REPLACE,), at_first=move_early)


def cut_off_and_return(drill: DrillContext) -> DrillResult:
    """Cut a worker off until its stateless pods run elsewhere, and then connect it again."""
    cluster = drill.cluster
    close_breakers(cluster)
    with storage_driver(cluster), ledger(cluster) as volume:
        writer, victim = writer_of(cluster)
        before = before_kill(drill.witness, victim)
        drill.news.about(before)
        drill.timeline.begin()
        with suspended(cluster, "HealthCheck", "ReplaceUnhealthy"):
            network_fails(cluster, victim)
            drill.timeline.note(f"the network of {victim} fails")
            try:
                findings = _judge_early_move(drill, before, volume)
            finally:
                host_is_mended(cluster, victim)
            drill.timeline.note(f"the network of {victim} is back", milestone="heard")
            findings += drill.until(
                lambda: _judge_return(drill, before), within_s=drill.healed_within_s
            )
        if all(finding.kept for finding in findings):
            prepare_workload(cluster, drill.witness)
        pods = drill.witness.pods.values()
        taken = sum(pod.node == victim and pod.app == WORKLOAD_APP and pod.ready for pod in pods)
        writers = {line.writer for line in volume.lines()}
        findings += (
            Finding("it runs new pods", taken > 0, f"{taken} Ready"),
            Finding("only one pod wrote into its volume", writers == {writer}, ", ".join(writers)),
        )
    forget_tries(cluster)
    figures = {
        "failed_to_pods_ready_s": drill.timeline.milestone_seconds().get("pods_ready"),
        "back_to_clean_s": drill.timeline.between("heard", "clean"),
    }
    return DrillResult(victim, findings, figures)


def _judge_early_move(drill: DrillContext, before: Before, volume: Ledger) -> tuple[Finding, ...]:
    """Wait until the stateless pods run elsewhere, and check what has stayed one check later."""
    victim = before.victim
    moved = drill.expect(
        f"its {len(before.pods)} stateless pods are Ready elsewhere",
        lambda: bool(before.pods) and not pods_missing(before, drill.witness.pods),
        within_s=MOVED_WITHIN_S,
    )
    checks = LeaseChecks(drill.cluster)
    checked = drill.expect(
        "Regrow reads the Leases again", lambda: checks.count() > 0, within_s=MOVED_WITHIN_S
    )
    pods = drill.witness.pods
    node = drill.witness.nodes[victim]
    (instance,) = instances(drill.cluster, [victim])
    state = instance["State"]["Name"]
    ending = sum(pods[uid].ending for uid in before.pods & pods.keys())
    stays = [pod.node for pod in pods.values() if pod.app == APP and not pod.ending]
    return (
        moved,
        checked,
        Finding("EC2 still reported it as running then", state == "running", state),
        Finding(
            "its Node was cordoned and marked, but not tainted out of service",
            node.unschedulable and UNREACHABLE in node.marks and not node.out_of_service,
            ", ".join(node.marks) or "no marks",
        ),
        Finding(
            "the old pods were deleted gracefully",
            ending == len(before.pods),
            f"{ending} wait for their kubelet",
        ),
        Finding(
            "the StatefulSet's pod and its volume stayed",
            stays == [victim] and volume.attached_to() == victim,
            f"attached to {volume.attached_to()}",
        ),
    )


def _judge_return(drill: DrillContext, before: Before) -> tuple[Finding, ...]:
    node = drill.witness.nodes.get(before.victim)
    left = before.pods & drill.witness.pods.keys()
    return (
        Finding(
            "it is the same Node, without a cordon or a mark",
            node is not None and node.uid == before.node_uid and node.untouched,
            "no Node" if node is None else ", ".join(node.marks) or "no marks",
        ),
        Finding("its kubelet has ended the old pods", not left, f"{len(left)} left"),
        *judge_complete(drill.state()),
    )
