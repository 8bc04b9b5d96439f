"""Make the plan for one machine from its verdict. Pure. Every step has a reason."""

from __future__ import annotations

from datetime import timedelta

from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Absent, Facts, Phase, Unknown
from functions.domain.machine.health import find_problem
from functions.domain.machine.interruptions import is_last_schedulable
from functions.domain.objects.join_records import Admission, Invitation, JoinState
from functions.domain.objects.resources import (
    FENCED_ANNOTATION,
    METAL_BOOTS_WITHIN,
    Instance,
    InstanceState,
    Node,
    Role,
    Transition,
)
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    LATER,
    SOON,
    ApproveCertificates,
    CloseCase,
    CompleteHook,
    IssueJoinToken,
    Plan,
    RemoveMarks,
    Requeue,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.plans.dead import plan_worker_cleanup
from functions.reconcile.plans.drain_first import plan_drain_first
from functions.reconcile.plans.extra_worker import in_renewal
from functions.reconcile.plans.flapping import plan_flapping_repair
from functions.reconcile.plans.hooks import heartbeats
from functions.reconcile.plans.joining import (
    SERVING_CERTIFICATE_WITHIN,
    extend_deadline,
    has_open_join,
    plan_join,
)
from functions.reconcile.plans.leaving import plan_departure
from functions.reconcile.plans.marks import with_marks
from functions.reconcile.plans.snapshots import before_release, without_drain
from functions.reconcile.plans.stopping import register_again, watched
from functions.reconcile.plans.unhealthy import plan_recovery, plan_repair
from functions.reconcile.plans.unreachable import plan_move

# EC2 is eventually consistent, so an answer may be older than the one before.
_READS_LAG = timedelta(seconds=30)
_STALE = Requeue(SOON, "Regrow has just marked its Node, so EC2's answer may be out of date")


def make_plan(verdict: Verdict, facts: Facts, policy: Policy) -> Plan:
    """Return the steps that the verdict requires, given what is left of the machine.

    The plan may be empty. The guards have not checked it yet. Steps that concern etcd are added in
    plans/control_plane.py.
    """
    match verdict.kind:
        case VerdictKind.DEAD:
            steps = plan_worker_cleanup(verdict, facts, policy).steps
            return Plan(before_release(steps, verdict, facts))
        case VerdictKind.LEAVING:
            return Plan(watched(plan_departure(verdict, facts, policy), verdict, facts))
        case VerdictKind.JOINING:
            steps = in_renewal(_plan_worker_join(verdict, facts, policy), verdict, facts, policy)
            return Plan(before_release(watched(steps, verdict, facts), verdict, facts))
        case VerdictKind.UNDECIDED:
            return Plan((*plan_waiting(verdict, facts).steps, *_plan_undecided(verdict, facts)))
        case VerdictKind.STANDBY:
            steps = (*_plan_standby(verdict, facts), *plan_move(verdict, facts, policy))
        case VerdictKind.UNHEALTHY:
            steps = plan_move(verdict, facts, policy) or plan_repair(verdict, facts, policy)
        case VerdictKind.HEALTHY:
            steps = (*plan_recovery(facts), *_plan_healthy(verdict, facts, policy))
        case VerdictKind.UNMANAGED:
            steps = (CloseCase(facts.instance_id, verdict.reason),) if facts.case else ()
    steps = watched(steps, verdict, facts)
    return Plan((*_revoke_token(verdict, facts), *with_marks(steps, verdict, facts, policy)))


def _plan_worker_join(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Step, ...]:
    """Plan the join of a worker. Its deadline is the first of these that applies:

    1. The end of the operator's invitation, if the machine has one.
    2. The deadline of its stored admission, extended by time in which no pass could work.
    3. `policy.join_deadline` from now. So its time begins with the first pass that could admit it.

    In a group that Regrow only observes, the third counts from the launch instead.
    """
    if isinstance(facts.invitation, Invitation):
        return plan_join(verdict, facts, facts.invitation.until)
    now = facts.observed_at
    allowed = policy.join_deadline
    if isinstance(facts.instance, Instance) and facts.instance.is_metal:
        allowed = max(allowed, METAL_BOOTS_WITHIN)
    deadline = now + allowed
    if isinstance(facts.invitation, Unknown) or isinstance(facts.stored, Unknown):
        # The machine may have an invitation or an admission that could not be read. A new admission
        # must not replace it.
        return plan_join(verdict, facts, deadline)
    stored = None
    if isinstance(facts.instance, Instance):
        stored = facts.admission_of(facts.instance.launched_at)
        if not policy.mode.acts_on(verdict.group):
            # No pass stores the deadline in a group that Regrow only observes.
            deadline = facts.instance.launched_at + allowed
    admission = stored.extended(now) if stored else Admission(facts.instance_id, deadline, now)
    extensions = extend_deadline(admission, stored, Role.WORKER)
    return plan_join(verdict, facts, admission.deadline, *extensions)


def plan_waiting(verdict: Verdict, facts: Facts) -> Plan:
    """Return what cannot wait, even if Regrow is undecided or does not act.

    A lifecycle hook could time out, and EC2 takes a Spot instance with its disks in any case.
    """
    return Plan((*heartbeats(verdict, facts), *without_drain(verdict, facts)))


def _plan_undecided(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Return the steps for a machine without a verdict.

    If a retry may help, only order the next pass. Otherwise call `mint` again for a machine that is
    still joining, because `mint` decides about the token. For a control plane, only the pass over
    all control planes does this, because it sees etcd.
    """
    again = Requeue(LATER, verdict.reason, verdict.unread)
    if verdict.retry_may_help:
        return (again,)
    if has_open_join(facts) and not verdict.is_control_plane:
        return (IssueJoinToken(facts.instance_id, verdict.reason), again)
    if verdict.has_refused_profile and facts.case:
        return (CloseCase(facts.instance_id, "it runs again"),)
    return ()


def _revoke_token(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Delete the token and the bundle of a machine that is not joining."""
    if not has_open_join(facts):
        return ()
    reason = f"it is {verdict.kind.value}, so its token and bundle are deleted"
    return (RevokeJoinToken(facts.instance_id, reason),)


def _plan_standby(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Let the machine go into standby or a warm pool, or out of it.

    Its lifecycle hooks are completed at once, because there is nothing to wait for. The machine
    joins when its group needs it.
    """
    machine = facts.instance_id
    steps: list[Step] = []
    for transition in Transition:
        if verdict.group and verdict.waits_in_hook(transition):
            reason = f"there is nothing to do: {verdict.reason}"
            steps.append(CompleteHook(machine, verdict.group.name, transition, reason))
    is_running = (
        isinstance(facts.instance, Instance) and facts.instance.state is InstanceState.RUNNING
    )
    # Keep the marks of a control plane. When it returns, they show that it must be registered with
    # the API's load balancer again.
    node = facts.node if isinstance(facts.node, Node) and not facts.node.control_plane else None
    if is_running and node and FENCED_ANNOTATION in node.annotations:
        if _may_be_stale(node, facts):
            return (*steps, _STALE)
        reason = "the instance runs again, so Regrow undoes its marks"
        steps.append(RemoveMarks(node.name, node.uid, reason))
    elif is_running and node and node.unreachable_since and node.ready and not find_problem(facts):
        steps.append(RemoveMarks(node.name, node.uid, "its kubelet is back"))
    if facts.case:
        reason = f"you have taken it out of service: {verdict.reason}"
        steps.append(CloseCase(machine, reason))
    return tuple(steps)


def _may_be_stale(node: Node, facts: Facts) -> bool:
    """Return whether AWS may still show the machine as it was before its drain or its fence."""
    now = facts.observed_at
    marks = (node.draining_since(now), node.fenced_since(now))
    return any(since and now - since < _READS_LAG for since in marks)


def _plan_healthy(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Step, ...]:
    """Drain a healthy machine for a renewal or for flapping, or else put it back into service."""
    if facts.is_drained_first:
        return plan_drain_first(verdict, facts, policy.drain)
    if recovered := _plan_recovered(verdict, facts):
        return recovered
    repair = plan_flapping_repair(verdict, facts, policy)
    # The recovery is recorded first, because a refusal of the repair would stop that too.
    return (Requeue(SOON, "it is flapping"),) if repair and plan_recovery(facts) else repair


def _plan_recovered(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Put a machine back into service that was dead or leaving, and now stays.

    Register it with its load balancers, remove Regrow's marks from its Node and close its case.

    A machine that was healthy all along needs none of these steps. It may still wait for its
    serving certificate.
    """
    node = facts.node
    steps: list[Step] = []
    in_service = verdict.member is not None and verdict.member.in_service
    belongs_in_service = facts.case or facts.is_user_provisioned or in_service
    if isinstance(node, Node) and belongs_in_service:
        reason = "nothing requires it to leave any more"
        if is_last_schedulable(facts):
            reason = "AWS only recommends to leave it, and no other worker accepts pods"
        steps += register_again(verdict, node, facts, reason)
        if node.has_regrow_marks and not node.is_only_shifted:
            steps.append(RemoveMarks(node.name, node.uid, reason))
    is_pending = (
        isinstance(facts.instance, Instance) and facts.instance.state is InstanceState.PENDING
    )
    if steps and is_pending:
        return (Requeue(SOON, "it is starting, and load balancers accept only running instances"),)
    if steps and isinstance(node, Node) and _may_be_stale(node, facts):
        return (_STALE,)
    if not facts.case:
        return (*steps, *_await_serving_certificate(facts))
    if isinstance(node, Absent) and facts.case.phase is Phase.CLEANING:
        return (Requeue(LATER, "it runs again, but its Node is not back yet"),)
    return (*steps, CloseCase(facts.instance_id, "it runs again"))


def _await_serving_certificate(facts: Facts) -> tuple[Step, ...]:
    """Wait until the kubelet asks for its serving certificate.

    It may do so when its machine is already in service. The wait ends SERVING_CERTIFICATE_WITHIN
    after the approval of the client certificate.
    """
    if not isinstance(facts.instance, Instance):
        return ()
    join = facts.join_of(facts.instance.launched_at)
    approval = facts.approval_of(facts.instance.launched_at)
    if join is None or join.state is not JoinState.ENDED:
        return ()
    if approval is None or approval.client_approved_at is None:
        return ()
    is_decided = approval.serving_approved_at or approval.denial_reason
    waits_until = approval.client_approved_at + SERVING_CERTIFICATE_WITHIN
    if is_decided or facts.observed_at > waits_until:
        return ()
    reason = "it has not asked for its serving certificate"
    return (ApproveCertificates(facts.instance_id, reason), Requeue(SOON, reason))
