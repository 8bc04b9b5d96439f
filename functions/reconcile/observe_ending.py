"""Read the facts that only the last steps before a termination depend on. Nothing is decided here.

A drain has a pass every second or two. So these are read only when its plan has come that far.
"""

from __future__ import annotations

from dataclasses import replace

from functions.domain.disruption.other_workers import Workers
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Facts, Unknown, read_or_unknown
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Instance, Node
from functions.domain.policy.policy import Policy
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.plan import DeleteRemainingPods, Plan, SaveLocalVolumes
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.snapshots import without_drain
from functions.reconcile.ports import Ports

_MAY_BE_TERMINATED = (
    VerdictKind.LEAVING,
    VerdictKind.DEAD,
    VerdictKind.JOINING,
    VerdictKind.UNDECIDED,
)


def with_local_claims(facts: Facts, verdict: Verdict, ports: Ports, policy: Policy) -> Facts:
    """Add the claims of the machine's local volumes, if its plan would save such volumes now."""
    if verdict.kind not in _MAY_BE_TERMINATED:
        return facts
    assumed = replace(facts, local_claims=Unknown("they were not read"))
    steps = (*make_plan(verdict, assumed, policy).steps, *without_drain(verdict, assumed))
    if not any(isinstance(step, SaveLocalVolumes) for step in steps):
        return facts
    return replace(facts, local_claims=read_or_unknown(lambda: _local_claims(facts, ports)))


def _local_claims(facts: Facts, ports: Ports) -> tuple[str, ...]:
    """Read the other Nodes only if a volume is tied to this one."""
    machine, node = facts.instance_id, facts.node
    tied = tuple(volume for volume in ports.kubernetes.volumes() if volume.is_tied_to_nodes)
    if not isinstance(node, Node):
        names = {machine, facts.record.node_name if facts.record else machine}
        return tuple(one.claim for one in tied if not names.isdisjoint(one.affinity.values))
    own = tuple(volume for volume in tied if volume.admits(node))
    if not own:
        return ()
    cluster = read_cluster(ports, facts.cluster, now=facts.observed_at)
    cluster.require_facts()
    # A Node that is drained too is no place for a second copy.
    others = (one for one in cluster.workers.staying if not one.draining_since(facts.observed_at))
    staying = (node, *(one for one in others if one.name != node.name))
    pods = facts.known_pods or ports.kubernetes.pods_on(node.name)
    if any(pod.is_daemonset and pod.claims for pod in pods):
        # An evicted pod may have shared the DaemonSet's claim. Its successor waits for it then.
        pods += ports.kubernetes.pending_pods()
    workloads = Workloads(Workers({}, {}, staying), {machine: pods}, own)
    claims = sorted(volume.claim for volume in workloads.local_volumes(machine, node))
    # The claim of an ephemeral volume outlives its evicted pod for a moment. If the claims cannot
    # be read, all count.
    lasting = read_or_unknown(lambda: ports.kubernetes.lasting_claims(claims))
    return tuple(claim for claim in claims if isinstance(lasting, Unknown) or claim in lasting)


def is_notice_unconfirmed(plan: Plan, verdict: Verdict, facts: Facts, ports: Ports) -> bool:
    """Return whether the plan deletes pods for a Spot notice that EC2 does not know.

    The notice may be a drill's, or root on the machine may have written it on the Node. An instance
    in an interruptible Capacity Reservation has no Spot request that EC2 could be asked about.
    """
    notice, instance = verdict.notice, facts.instance
    if notice is None or notice.cause is not Cause.SPOT or not isinstance(instance, Instance):
        return False
    deletes = any(isinstance(step, DeleteRemainingPods) for step in plan.steps)
    is_terminated = verdict.member is not None and verdict.member.terminating
    if not deletes or is_terminated or instance.in_capacity_reservation:
        return False
    interruptions = read_or_unknown(lambda: ports.ec2.spot_interruptions(now=facts.observed_at))
    return not isinstance(interruptions, Unknown) and facts.instance_id not in interruptions
