"""Plan the steps for a control plane: those of any machine, and the changes to its etcd member.

The order is that of Cluster API and kubeadm:

- The member is removed before the Node. No replacement can join while a dead member is left.
- The member of a machine that still runs is removed last, because its API server ends with it.
- One machine joins at a time.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from functions.control_planes.plans.etcd_changes import (
    cut_after_block,
    due_lasting_snapshot,
    due_snapshot,
    remove_member,
    snapshot_candidates,
    unfinished_snapshot,
)
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.ending import Voters
from functions.domain.etcd.members import EtcdMember
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Absent, Facts, ManagedGroups, Phase, Unknown
from functions.domain.machine.health import kubelet_silent_for, problem_conditions
from functions.domain.objects.join_records import Admission
from functions.domain.objects.notice import Cause
from functions.domain.objects.printable import names
from functions.domain.objects.resources import (
    STATIC_POD_UNHEALTHY,
    Instance,
    InstanceId,
    Node,
    Role,
    Transition,
)
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import Symptom
from functions.reconcile.plan import (
    LATER,
    SOON,
    AdmitToEtcd,
    AlertLaunchFailed,
    ApproveCertificates,
    AwaitDetach,
    AwaitReplacement,
    BlockedByEtcd,
    CompleteHook,
    Cordon,
    DeleteJoinCertificates,
    DeleteNode,
    EndAdmission,
    IssueJoinToken,
    JoinLoadBalancers,
    LeaveLoadBalancers,
    OpenCase,
    Plan,
    RebootInstance,
    RemoveEtcdMember,
    ReplaceInstance,
    Requeue,
    RevokeJoinToken,
    Step,
    UploadJoinCertificates,
)
from functions.reconcile.plans.dead import plan_cleanup, with_report
from functions.reconcile.plans.drain import deregister
from functions.reconcile.plans.hooks import heartbeats
from functions.reconcile.plans.joining import (
    extend_deadline,
    has_open_join,
    plan_failed_launch,
    plan_join,
)
from functions.reconcile.plans.leaving import plan_departure
from functions.reconcile.plans.unhealthy import plan_recovery, plan_repair

_NEVER = datetime.max.replace(tzinfo=UTC)
# If a machine waits longer than this for its turn, the operator gets an alert.
_ALERT_AFTER = timedelta(minutes=15)
# This leaves time for a join that blocks the removal, and for calls that fail.
_REMOVED_BEFORE_HOOK_ENDS = timedelta(hours=1)


def plan_control_plane(
    verdict: Verdict,
    facts: Facts,
    state: ControlPlaneState,
    policy: Policy,
    snapshot_every: timedelta,
) -> Plan:
    """Return the steps for one control plane, none if it is healthy.

    If the state of etcd is unknown, a dead, leaving or joining machine only gets heartbeats.
    """
    changes_members = verdict.kind in (
        VerdictKind.DEAD,
        VerdictKind.LEAVING,
        VerdictKind.JOINING,
    )
    if state.unknown_reason and changes_members:
        again = Requeue(LATER, f"unknown: {state.unknown_reason}", state.unread)
        return Plan((*heartbeats(verdict, facts), again))
    match verdict.kind:
        case VerdictKind.DEAD:
            # Its replacement can join only after its etcd member is gone.
            cleanup = _plan_dead(verdict, facts, state, snapshot_every)
            return Plan(with_report(cleanup, (AwaitReplacement,), verdict, facts, policy))
        case VerdictKind.LEAVING:
            return Plan(_plan_leaving(verdict, facts, state, policy, snapshot_every))
        case VerdictKind.JOINING:
            return Plan(_plan_joining(verdict, facts, state, snapshot_every))
        case VerdictKind.UNHEALTHY:
            return Plan(_plan_unhealthy(verdict, facts, state, policy))
        case _:
            return Plan()


def without_loss(plan: Plan, machine: InstanceId, voters: Voters) -> Plan:
    """Cut the plan off before a step that would end a machine which etcd cannot spare.

    The removal of its member has the same check, and no step follows a removal that has failed.
    """
    for index, step in enumerate(plan.steps):
        match step:
            case RemoveEtcdMember():
                break
            case (
                ReplaceInstance()
                | CompleteHook(transition=Transition.TERMINATING)
                | CompleteHook(abandon=True)
            ) if needed := voters.ending_blocker(machine):
                return Plan((*plan.steps[:index], BlockedByEtcd(machine, needed.reason)))
    return plan


def plan_orphan(orphan: EtcdMember, state: ControlPlaneState, snapshot_every: timedelta) -> Plan:
    """Remove a member that belongs to no machine, unless a joining machine could own it."""
    if state.joining:
        joining = ", ".join(sorted(state.joining))
        wait = Requeue(LATER, f"{orphan} may belong to {joining}, which is joining")
        return Plan((wait,))
    because = "it belongs to no machine"
    removal = remove_member(orphan, state, because, snapshot_every, subject=str(orphan), dead=True)
    return Plan(removal)


def urgency(verdict: Verdict, facts: Facts) -> int:
    """Return the rank of a control plane for the pass. The lowest rank comes first.

    First come machines that cannot vote, then those that leave, return and join. Among equals,
    started work comes first.
    """
    order = (
        VerdictKind.DEAD,
        VerdictKind.LEAVING,
        VerdictKind.HEALTHY,
        VerdictKind.STANDBY,
        VerdictKind.UNHEALTHY,
        VerdictKind.JOINING,
        VerdictKind.UNDECIDED,
        VerdictKind.UNMANAGED,
    )
    is_started = facts.case is not None or has_open_join(facts)
    # Each kind has two ranks: the first for started work, and the second for new work.
    rank_of_kind = 2 * order.index(verdict.kind)
    return rank_of_kind if is_started else rank_of_kind + 1


def is_left_alone(verdict: Verdict, facts: Facts, policy: Policy) -> bool:
    """Return whether this is a protected control plane outside any group that may still run.

    Nothing would replace it. So Regrow only cleans up after its termination.
    """
    changes = (VerdictKind.DEAD, VerdictKind.LEAVING, VerdictKind.JOINING, VerdictKind.UNHEALTHY)
    is_ungrouped = policy.is_protected and facts.is_user_provisioned
    return is_ungrouped and verdict.kind in changes and not verdict.terminated


def needs_pass(
    facts: Facts, verdict: Verdict, policy: Policy, state: ControlPlaneState | None = None
) -> bool:
    """Return whether a control plane may need something.

    `state` is None if etcd was not read. A dead machine then always counts, because it may still
    have an etcd member.

    An open case, an open join, conflicting data or an admission to end always count. So do leaving
    and joining machines. Any other machine counts only if there is something left to do for it.
    """
    if facts.case or has_open_join(facts) or verdict.has_conflicting_data:
        return True
    if state and (release_admission(facts, state) or facts.instance_id in state.joining):
        return True
    if is_left_alone(verdict, facts, policy):
        return False
    has_node = isinstance(facts.node, Node)
    match verdict.kind:
        case VerdictKind.DEAD:
            waits_in_hook = verdict.member is not None and verdict.member.waits_in_any_hook
            has_member = state is None or facts.instance_id in state.member_by_instance
            return has_node or waits_in_hook or has_member
        case VerdictKind.HEALTHY if plan_recovery(facts):
            return True
        case VerdictKind.HEALTHY | VerdictKind.STANDBY:
            return isinstance(facts.node, Node) and facts.node.has_regrow_marks
        case VerdictKind.UNHEALTHY:
            return bool(plan_repair(verdict, facts, policy))
        case VerdictKind.UNDECIDED:
            # If it has lost its tags, only its own reading finds the instance.
            return verdict.member is not None and verdict.member.waits_in_any_hook
    return verdict.kind in (VerdictKind.LEAVING, VerdictKind.JOINING)


def admission_of(facts: Facts, state: ControlPlaneState) -> Admission | None:
    """Return this machine's current admission, or None.

    An admission begins when it is the machine's turn. So the wait before does not count.
    """
    admission = state.admission
    if not isinstance(admission, Admission):
        return None
    launched_at = _launched_at(facts)
    return admission if admission.matches(facts.instance_id, launched_at) else None


def _launched_at(facts: Facts) -> datetime:
    """Return when EC2 launched the instance. Without an answer of EC2, that is now."""
    if isinstance(facts.instance, Instance):
        return facts.instance.launched_at
    return facts.observed_at


def release_admission(facts: Facts, state: ControlPlaneState) -> tuple[Step, ...]:
    """Return the step that ends the admission of a machine that no longer joins.

    The next control plane can then join earlier. The join record does not matter here, because
    `mint` may have ended it already.
    """
    machine = facts.instance_id
    if not isinstance(state.admission, Admission) or state.admission.instance != machine:
        return ()
    reason = "it does not join any more"
    if state.is_protected:
        return (EndAdmission(machine, reason),)
    return (DeleteJoinCertificates(machine, state.queried_instance, reason),)


def _plan_dead(
    verdict: Verdict, facts: Facts, state: ControlPlaneState, snapshot_every: timedelta
) -> tuple[Step, ...]:
    """Clean up a dead control plane, and remove its etcd member before its Node.

    The plan is that of a dead worker, with these changes:

    - The case gets the role of a control plane, so that it takes their shared slot.
    - The machine leaves its load balancers first, and its admission ends.
    - Its etcd member is removed if its data is lost. A stopped machine normally keeps its member.
    - If etcd blocks the removal, all later steps wait.

    A replacement with the same address may join by itself and take over the Node, as soon as the
    member is gone. So such a Node is deleted before the member. If that join has already begun, the
    Node is left to the replacement.
    """
    machine = facts.instance_id
    member = state.member_by_instance.get(machine)
    replacement = state.replacement_at_address.get(machine)
    if replacement in state.member_by_instance and not member:
        facts = replace(facts, node=Absent())
    steps = plan_cleanup(verdict, facts).steps
    # A stopped machine that waits in a lifecycle hook ends with the hook. Its data is lost then, so
    # its member goes too.
    waits_in_hook = verdict.member is not None and verdict.member.waits_in_any_hook
    loses_data = verdict.terminated or (facts.stopped and waits_in_hook)
    if member and loses_data:
        if not facts.case and not _contains(steps, OpenCase):
            group = verdict.group.name if verdict.group else None
            opening = OpenCase(machine, group, member.name or None, verdict.reason)
            steps = (opening, *steps)
        since = facts.case.opened_at if facts.case else facts.observed_at
        removal = remove_member(
            member,
            state,
            verdict.reason,
            snapshot_every,
            subject=machine,
            dead=True,
            since=since,
        )
        if member.is_learner and not facts.case and _contains(removal, RemoveEtcdMember):
            # Remove a dead learner without a case, because it never had a vote. The control plane
            # that has the slot may wait for this.
            return (*removal, Requeue(SOON, "a dead learner is removed first"))
        of_node = () if replacement else (AwaitDetach, DeleteNode)
        after_removal = (*of_node, CompleteHook, AwaitReplacement, Requeue)
        steps = _insert_before(steps, after_removal, removal)
    elif facts.case and facts.case.phase is Phase.CLEANING and verdict.terminated:
        because = "etcd has no member of it, so the next control plane can join"
        steps = (AwaitReplacement(machine, because), *steps)
    openings = [step for step in steps if isinstance(step, OpenCase)]
    cases = [replace(step, role=Role.CONTROL_PLANE) for step in openings]
    # Deregister the machine first, so that no API request reaches it.
    deregistration = [step for step in steps if isinstance(step, LeaveLoadBalancers)]
    others = [step for step in steps if not isinstance(step, OpenCase | LeaveLoadBalancers)]
    release = release_admission(facts, state)
    return cut_after_block((*cases, *deregistration, *release, *others))


def _plan_leaving(
    verdict: Verdict,
    facts: Facts,
    state: ControlPlaneState,
    policy: Policy,
    snapshot_every: timedelta,
) -> tuple[Step, ...]:
    """Drain the machine like any other, but remove its etcd member last.

    Its API server ends with the member. While no other API server is healthy, the machine stays
    behind the load balancer. Regrow's own requests go through it. Before a reboot, the machine
    stays there too.

    The machine does not end before another API server is healthy, and before an earlier machine is
    replaced. If AWS interrupts it, or its hook ends soon, Regrow cannot wait.

    The member is removed right before the terminate hook is completed. A hook may be missing,
    because AWS interrupts the machine or its group retains it. The member is then removed when the
    drain is through. While EC2 stops the machine, its member stays for the plan of the dead
    machine.
    """
    machine = facts.instance_id
    is_balanced = verdict.group is not None and bool(verdict.group.load_balancers)
    api_blocker = only_api_server(facts, state) if is_balanced else None
    keeps_targets = verdict.comes_back or api_blocker or _all_voters_end(facts, state)
    drained_facts = replace(facts, targets=()) if keeps_targets else facts
    steps = plan_departure(verdict, drained_facts, policy)
    member = state.member_by_instance.get(machine)
    if member is None:
        return steps
    if facts.is_stopping:
        kept = (step for step in steps if not isinstance(step, CompleteHook))
        return (*kept, Requeue(SOON, "it ends by itself, and may still write until then"))
    notice = verdict.notice
    is_interrupted = (
        notice is not None and notice.cause is Cause.SPOT and notice.action == "terminate"
    )
    removal = remove_member(
        member, state, verdict.reason, snapshot_every, subject=machine, dead=False
    )
    time_left = state.hook_ends.get(machine, _NEVER) - facts.observed_at
    if time_left <= _REMOVED_BEFORE_HOOK_ENDS and _contains(removal, RemoveEtcdMember):
        return (*deregister(verdict, facts), *removal, Requeue(SOON, "its hook ends soon"))
    blocker = api_blocker or replacement_blocker(verdict, facts, state, member)
    if _contains(steps, CompleteHook):
        # If etcd blocks the removal for another reason, BlockedByEtcd reports that reason.
        its_turn_comes = api_blocker or state.joining - {machine}
        is_blocked_by_etcd = _contains(removal, BlockedByEtcd) and not its_turn_comes
        if blocker and not is_interrupted and not is_blocked_by_etcd:
            since = facts.draining_since or facts.observed_at
            wait = _wait_for_turn(facts, blocker, "has been leaving since", since)
            # Others can join only if this machine no longer counts as joining.
            revocation = (step for step in steps if isinstance(step, RevokeJoinToken))
            return (*heartbeats(verdict, facts), *revocation, wait)
        targets = deregister(verdict, facts) if _contains(removal, RemoveEtcdMember) else ()
        others = [step for step in steps if not isinstance(step, LeaveLoadBalancers)]
        with_removal = _insert_before(others, (CompleteHook,), (*targets, *removal))
        return cut_after_block(with_removal)
    is_retained = verdict.member is not None and verdict.member.retained
    if facts.draining_since is None and not (is_retained and isinstance(facts.node, Absent)):
        return steps
    pods_are_ending = any(isinstance(step, Requeue) and step.after == SOON for step in steps)
    is_drained_for_interruption = is_interrupted and not pods_are_ending
    is_retained_and_may_leave = is_retained and _is_empty(facts) and not blocker
    if is_drained_for_interruption or is_retained_and_may_leave:
        with_removal = _insert_before(steps, (Requeue,), removal)
        return cut_after_block(with_removal)
    return steps


def _all_voters_end(facts: Facts, state: ControlPlaneState) -> bool:
    """`api_targets.py` then keeps them in the load balancer, so that a successor can join."""
    members = state.member_by_instance
    voting = {machine for machine, member in members.items() if member.voter and member.responds}
    return facts.instance_id in voting and voting <= state.hook_ends.keys()


def _is_empty(facts: Facts) -> bool:
    """Return whether no pod is left that a drain waits for. Unread pods count as still there."""
    if isinstance(facts.pods, Unknown):
        return False
    return not any(pod.blocks_drain for pod in facts.pods)


def _plan_joining(
    verdict: Verdict, facts: Facts, state: ControlPlaneState, snapshot_every: timedelta
) -> tuple[Step, ...]:
    """Let the machine join when it is its turn, and give up its launch at its deadline.

    It goes into service when its Node is Ready, its etcd member votes and its API server is
    healthy. The deadline begins with its admission. So a machine that waits for its turn has no
    deadline.
    """
    member = state.member_by_instance.get(facts.instance_id)
    stored = admission_of(facts, state)
    admission = stored.extended(facts.observed_at) if stored else None
    deadline = admission.deadline if admission else _NEVER
    extensions = extend_deadline(admission, stored, Role.CONTROL_PLANE) if admission else ()
    steps = plan_join(verdict, facts, deadline, *extensions)
    if _contains(steps, IssueJoinToken):
        executor = state.queried_instance
        blocker = join_blocker(verdict, facts, state)
        if blocker or executor is None:
            wait = wait_to_join(facts, state, blocker or "no control plane answers for etcd")
            return (*heartbeats(verdict, facts), *extensions, wait)
        admit = _admit(executor, facts, state, already_admitted=stored is not None)
        steps = _insert_before(steps, (IssueJoinToken,), admit)
    missing = None
    if _ends_join(steps) and not _contains(steps, AlertLaunchFailed):
        missing = missing_to_serve(verdict, facts, state, member)
    # A Ready Node is not enough. The machine must give up its turn at the deadline, because no
    # other one can join until then.
    if missing and facts.observed_at >= deadline:
        giving_up = plan_failed_launch(verdict, facts, missing)
        steps = (*heartbeats(verdict, facts), *giving_up)
    if _contains(steps, AlertLaunchFailed):
        return _give_up_launch(steps, member, verdict, facts, state, snapshot_every)
    if _ends_join(steps) and missing:
        return (
            *heartbeats(verdict, facts),
            *extensions,
            ApproveCertificates(facts.instance_id, "it may have asked for its certificates"),
            *_register(verdict, facts, state),
            Requeue(SOON, missing),
        )
    if _ends_join(steps):
        return _delete_certificates(steps, facts, state)
    if _contains(steps, IssueJoinToken, ApproveCertificates):
        registration = _register(verdict, facts, state)
        steps = _insert_before(steps, (Requeue,), registration)
    return steps


def wait_to_join(facts: Facts, state: ControlPlaneState, blocker: str) -> Step:
    """Return the step with which a machine waits to join. A long wait may cause an alert."""
    others = _joining_before(facts, state)
    admission = state.admission
    if others and isinstance(admission, Admission) and facts.observed_at < admission.deadline:
        # Another machine has its turn, which ends at a deadline. So this wait needs no alert.
        return Requeue(LATER, blocker)
    return _wait_for_turn(facts, blocker, "wants to join since", _launched_at(facts))


def _joining_before(facts: Facts, state: ControlPlaneState) -> frozenset[InstanceId]:
    """Return the machines whose join must end before this one may begin.

    The admitted machine is one of them until its launch is abandoned. Its token may have been
    deleted before that.
    """
    joining = set(state.joining)
    if isinstance(state.admission, Admission) and isinstance(facts.fleet, ManagedGroups):
        membership = facts.fleet.find_member(state.admission.instance)
        if membership and membership[1].pending:
            joining.add(state.admission.instance)
    return frozenset(joining - {facts.instance_id})


def _admit(
    executor: InstanceId, facts: Facts, state: ControlPlaneState, *, already_admitted: bool
) -> tuple[Step, ...]:
    """Return the steps that must come before the machine gets its token.

    A machine that is already a member only needs the rest of its join. So the state of etcd does
    not matter then. Its own member may be the only one that does not answer yet.
    """
    upload = UploadJoinCertificates(facts.instance_id, executor, "it joins with them")
    if already_admitted and facts.instance_id in state.member_by_instance:
        return (upload,)
    peers = state.join_peers(_desired_count(facts))
    admit = AdmitToEtcd(
        facts.instance_id,
        executor,
        len(peers) + 1,
        "etcd is healthy, and it is its turn",
        already_admitted=already_admitted,
    )
    return (admit, upload)


def _give_up_launch(
    steps: tuple[Step, ...],
    member: EtcdMember | None,
    verdict: Verdict,
    facts: Facts,
    state: ControlPlaneState,
    snapshot_every: timedelta,
) -> tuple[Step, ...]:
    """Add the removal of the machine from the load balancer and from etcd.

    `steps` is the plan that gives up the launch. The machine is deregistered first, and its member
    is removed before its launch is abandoned. If etcd blocks that removal, all later steps wait.
    """
    machine = facts.instance_id
    group = verdict.group
    if isinstance(facts.node, Node) and not _contains(steps, CompleteHook):
        # The machine is in service, so Regrow does not end it. The operator gets an alert, and the
        # machine keeps its etcd member and its targets.
        return steps
    targets = state.registered_targets
    may_be_registered = isinstance(targets, Unknown) or machine in targets
    if group and group.load_balancers and may_be_registered:
        deregistration = LeaveLoadBalancers(machine, group.load_balancers, "it is given up")
        steps = (deregistration, *steps)
    if member:
        because = "its launch is given up"
        removal = remove_member(member, state, because, snapshot_every, subject=machine, dead=False)
        steps = _insert_before(steps, (CompleteHook, Requeue), removal)
    return cut_after_block(_delete_certificates(steps, facts, state))


def _plan_unhealthy(
    verdict: Verdict, facts: Facts, state: ControlPlaneState, policy: Policy
) -> tuple[Step, ...]:
    """Repair an unhealthy machine. Reboot or replace it only if etcd and the API do not need it.

    If they need it, the steps end before the reboot or the replacement, and the operator gets an
    alert. A restart of the kubelet or of the runtime does not wait.
    """
    machine = facts.instance_id
    silenced_by = _silenced_by(verdict, facts, state)
    # It stays behind the load balancer, as for any reboot.
    steps = plan_repair(verdict, replace(facts, targets=()), policy, silenced_by=silenced_by)
    first_downtime = _index_of(steps, (Cordon, RebootInstance, ReplaceInstance))
    causes_downtime = first_downtime < len(steps)
    reason = downtime_blocker(facts, state) if causes_downtime else None
    if reason is None:
        return steps
    text = f"{machine} is unhealthy, but cannot be rebooted or replaced now: {reason}"
    return (*steps[:first_downtime], BlockedByEtcd(machine, text))


def _silenced_by(verdict: Verdict, facts: Facts, state: ControlPlaneState) -> str | None:
    """Return which part of its own control plane silences the kubelet, None if none is known to.

    Since kubeadm 1.33 the kubelet of a control plane talks only to its own API server (KEP-4471).
    That API server needs its own etcd member. If EC2's status checks fail too, the machine itself
    is at fault.
    """
    is_impaired = verdict.problem is not None and verdict.problem.symptom is Symptom.IMPAIRED
    if is_impaired or not kubelet_silent_for(facts):
        return None
    member = state.member_by_instance.get(facts.instance_id)
    if member and not member.healthy:
        return f"its own etcd member {_member_problem(member)}"
    if not state.is_protected and _is_unhealthy_target(facts, state):
        return "its own API server is not healthy for the load balancer"
    return None


def _is_unhealthy_target(facts: Facts, state: ControlPlaneState) -> bool:
    """Return whether the API's load balancer sends the machine no requests.

    If the load balancer could not be read, the result is False.
    """
    targets = state.healthy_targets
    return not isinstance(targets, Unknown) and facts.instance_id not in targets


def _member_problem(member: EtcdMember) -> str:
    """Describe what is wrong with an unhealthy member: its alarms, or that it does not answer."""
    if not member.alarms:
        return "does not answer"
    alarms = ", ".join(member.alarms)
    return f"has raised {alarms}"


def downtime_blocker(facts: Facts, state: ControlPlaneState) -> str | None:
    """Return why a control plane must not stop now, None if the others can do without it.

    It may stop only if all of these hold:

    - The state of etcd is known, and so is the machine's own member.
    - No control plane is joining.
    - etcd can do without the member; see `quorum.downtime_blocker`.
    - Another API server is a healthy target of the load balancer.
    """
    if isinstance(state.etcd, Unknown) or state.unknown_reason:
        return f"unknown: {state.unknown_reason}"
    if state.joining:
        joining = ", ".join(sorted(state.joining))
        return f"{joining} is joining"
    member = state.member_by_instance.get(facts.instance_id)
    if member is None:
        return "Regrow does not know which etcd member is its own"
    if reason := quorum.downtime_blocker(state.etcd, member):
        return reason
    return only_api_server(facts, state)


def replacement_blocker(
    verdict: Verdict, facts: Facts, state: ControlPlaneState, member: EtcdMember
) -> str | None:
    """Return why etcd cannot spare this member yet, None if it can.

    The reason is an earlier machine that has no replacement yet. A learner never waits, because it
    has no vote, and no other machine can join beside it. An unhealthy member does not wait either.
    """
    if isinstance(state.etcd, Unknown) or verdict.group is None:
        return None
    if member.is_learner or not member.healthy:
        return None
    if others := state.joining - {facts.instance_id}:
        joining = ", ".join(sorted(others))
        return f"{joining} is joining"
    answering = sum(voter.responds for voter in state.etcd.voters)
    desired = _desired_count(facts) + len(state.outside_groups)
    if answering < desired:
        return (
            f"only {answering} of {desired} voters answer, so it stays until a new one has joined"
        )
    return None


def _desired_count(facts: Facts) -> int:
    """Return how many control planes the cluster should have.

    There may be several groups of them, for example one in each zone.
    """
    groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else ()
    return sum(group.desired_machines for group in groups if group.role is Role.CONTROL_PLANE)


def only_api_server(facts: Facts, state: ControlPlaneState) -> str | None:
    """Return why the API depends on this machine, None if another machine serves it too."""
    if isinstance(state.healthy_targets, Unknown):
        return f"unknown: {state.healthy_targets.reason}"
    if state.healthy_targets - {facts.instance_id}:
        return None
    if state.is_protected:
        return "no other control plane has a Ready API server"
    return "the API's load balancer has no other healthy target"


def _wait_for_turn(facts: Facts, blocker: str, activity: str, since: datetime) -> Step:
    """Wait for the machine's turn, which normally comes within minutes.

    After _ALERT_AFTER, also send an alert, because the operator may have to help. `activity` stands
    in the alert between the machine and the time, such as "wants to join since".
    """
    if facts.observed_at - since < _ALERT_AFTER:
        return Requeue(LATER, blocker)
    machine = facts.instance_id
    text = f"{machine} {activity} {since:%T} UTC and has to wait: {blocker}"
    return BlockedByEtcd(machine, text)


def join_blocker(verdict: Verdict, facts: Facts, state: ControlPlaneState) -> str | None:
    """Return why the machine must not join now, None if it may.

    Beside a dead member, kubeadm would fail and leave a new member behind.

    A machine may join if no other one is joining, and the cluster lacks a control plane. Unless it
    is an etcd member already, etcd must be healthy too. One of its peers must then be a healthy
    target of the API's load balancer.
    """
    if isinstance(state.etcd, Unknown):
        return f"unknown: {state.etcd.reason}"
    if isinstance(state.admission, Unknown):
        return f"unknown: {state.admission.reason}"
    if others := _joining_before(facts, state):
        joining = ", ".join(sorted(others))
        return f"it waits for its turn: {joining} is joining"
    if verdict.group is None:
        return "no group lists it"
    desired = _desired_count(facts)
    if len(state.joined) >= desired:
        return f"the cluster wants {desired} control planes, and as many have joined already"
    # If the machine is already a member of etcd, it needs a new token for the rest of its join.
    if facts.instance_id in state.member_by_instance:
        return None
    peers = state.join_peers(desired)
    voters_after_join = len(peers) + 1
    if reason := quorum.admission_blocker(state.etcd, wanted=voters_after_join):
        if outsiders := state.instances_without_member(peers):
            return f"etcd has no member of {names(outsiders)}, which you must replace first"
        return f"it waits until etcd is healthy: {reason}"
    if isinstance(state.healthy_targets, Unknown):
        return f"unknown: {state.healthy_targets.reason}"
    if state.healthy_targets.isdisjoint(peers):
        return "the API's load balancer has no healthy target to join through"
    return None


def missing_to_serve(
    verdict: Verdict, facts: Facts, state: ControlPlaneState, member: EtcdMember | None
) -> str | None:
    """Return why a machine with a Ready Node is not a full control plane yet, None if it is.

    A full control plane has a healthy voting member, and all its static pods are Ready. If its
    group has load balancers, it is also a healthy target.
    """
    if member is None:
        return "its Node is Ready, but etcd has no member of it"
    if member.is_learner:
        return "its etcd member is still a learner"
    if not member.healthy:
        return f"its etcd member {_member_problem(member)}"
    is_balanced = verdict.group is not None and bool(verdict.group.load_balancers)
    if is_balanced and _is_unhealthy_target(facts, state):
        return "its API server is not healthy for the load balancer yet"
    if isinstance(facts.node, Node) and (unready := state.unready_components(facts.node.name)):
        return unready
    for condition in problem_conditions(facts.node):
        if condition.type == STATIC_POD_UNHEALTHY:
            return f"its Node reports {condition.type}: {condition.message}"
    return None


def plan_snapshot(state: ControlPlaneState, snapshot_every: timedelta) -> Plan:
    """Plan the regular or the lasting snapshot of etcd, if it is due.

    Unlike the snapshot before a removal, this step orders further passes until its result is known.
    """
    due = due_snapshot(state, snapshot_every)
    if due is None and (unfinished := unfinished_snapshot(state)):
        return Plan((replace(unfinished, wait_for_result=True),))
    due = due or due_lasting_snapshot(state, snapshot_every)
    if due is None:
        return Plan()
    candidates = snapshot_candidates(due.executor, state)
    return Plan((replace(due, wait_for_result=True, candidates=candidates),))


def _register(
    verdict: Verdict, facts: Facts, state: ControlPlaneState
) -> tuple[JoinLoadBalancers, ...]:
    """Register the machine with the API's load balancer, unless it is registered.

    This comes early, because `kubeadm join` sends some requests through the load balancer. Each
    pass repeats it until it has worked.
    """
    load_balancers = verdict.group.load_balancers if verdict.group else ()
    targets = state.registered_targets
    is_registered = not isinstance(targets, Unknown) and facts.instance_id in targets
    if not load_balancers or is_registered:
        return ()
    reason = "requests come as soon as its API server is healthy"
    return (JoinLoadBalancers(facts.instance_id, load_balancers, reason),)


def _delete_certificates(
    steps: tuple[Step, ...], facts: Facts, state: ControlPlaneState
) -> tuple[Step, ...]:
    """Delete the machine's certificates before the last step, which may order the next pass."""
    deletion = DeleteJoinCertificates(
        facts.instance_id, state.queried_instance, "its token and bundle are deleted"
    )
    return (*steps[:-1], deletion, *steps[-1:])


def _ends_join(steps: Sequence[Step]) -> bool:
    """Return whether the plan brings a machine into service, or ends its join.

    A plan that abandons the launch counts too, because it completes the launch hook.
    """
    enters_service = any(
        isinstance(step, CompleteHook) and step.transition is Transition.LAUNCHING for step in steps
    )
    return enters_service or _contains(steps, RevokeJoinToken)


def _contains(steps: Sequence[Step], *kinds: type[Step]) -> bool:
    """Return whether there is a step of any of these kinds."""
    return any(isinstance(step, kinds) for step in steps)


def _index_of(steps: Sequence[Step], kinds: tuple[type[Step], ...]) -> int:
    """Return the index of the first step of these kinds, or the number of steps."""
    for index, step in enumerate(steps):
        if isinstance(step, kinds):
            return index
    return len(steps)


def _insert_before(
    steps: Sequence[Step], kinds: tuple[type[Step], ...], inserted: Sequence[Step]
) -> tuple[Step, ...]:
    """Insert steps before the first step of these kinds, or at the end."""
    index = _index_of(steps, kinds)
    before = steps[:index]
    after = steps[index:]
    return (*before, *inserted, *after)
