"""Run one pass over all control planes. One of them gets its next step, while the others wait.

Each control plane is assessed like any machine, and etcd decides what may be done. The most urgent
one comes first. If nothing can be done for it, the pass goes on with the next.

A pass goes through these stages:

1. Read the groups, and extend the lifecycle hooks of all control planes.
2. If a restore holds machines, only continue it.
3. Ask a control plane about etcd, and keep Auto Scaling from ending voters that it needs. If the
   quorum is lost, only recover it; see `restore_pass.py`.
4. Correct the targets of the API's load balancer.
5. Read the whole cluster, and carry out the plans in the order of their urgency. A large cluster's
   workers are left out while all control planes are healthy.
6. If no plan has changed anything, renew certificates and free space; see `upkeep/`.
7. Rehearse the restore, if nothing else needs the control planes; see `rehearsal/`.
8. Order the next pass.

If Regrow only saves the control planes, the pass extends no hook and plans only the snapshot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial

from functions.control_planes.api_targets import correct_api_targets, register_voters
from functions.control_planes.broken_control_plane import announce, plan_replacement, read_broken
from functions.control_planes.control_plane_alerts import (
    alert_not_serving,
    alert_unknown,
    unknown_result,
)
from functions.control_planes.control_plane_findings import (
    not_serving,
)
from functions.control_planes.instance_refresh import pace_refreshes
from functions.control_planes.leaving_voters import watch_leaving_voters
from functions.control_planes.membership import record_membership
from functions.control_planes.observe_etcd import (
    ControlPlaneProbe,
    control_plane_state,
    probe_without_kubernetes,
)
from functions.control_planes.outsiders import read_outsiders
from functions.control_planes.plans.control_plane import (
    downtime_blocker,
    is_left_alone,
    needs_pass,
    plan_control_plane,
    plan_orphan,
    plan_snapshot,
    release_admission,
    urgency,
    without_loss,
)
from functions.control_planes.plans.protected_join import is_joining, plan_protected_join
from functions.control_planes.protected_upkeep import keep_up, record_machines
from functions.control_planes.rehearsal.rehearsal_pass import Rehearser
from functions.control_planes.restore.restore_pass import continue_restore, recover_if_lost
from functions.control_planes.restore.restore_steps import Restorer
from functions.control_planes.upkeep.upkeep_pass import read_dates, run_upkeep
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.ending import Voters
from functions.domain.etcd.members import Etcd
from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import (
    Absent,
    Facts,
    ManagedGroups,
    StoredState,
    Unknown,
    read_or_unknown,
)
from functions.domain.machine.interruptions import effective_notice
from functions.domain.objects.requests import ALL_CONTROL_PLANES, QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import (
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    Role,
    Transition,
)
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import (
    ClusterSnapshot,
    control_planes,
    facts_of,
    read_cluster,
    read_without_workers,
)
from functions.reconcile.decision import (
    Decision,
    Proposal,
    apply_guards,
    is_outdated_failure,
    pass_gate,
    with_cluster_health,
)
from functions.reconcile.execute import PassResult, execute
from functions.reconcile.hosts import LARGE
from functions.reconcile.instance_pass import carry_out, retry
from functions.reconcile.observe import read_facts
from functions.reconcile.observe_ending import is_notice_unconfirmed
from functions.reconcile.observe_places import with_places
from functions.reconcile.pass_record import record_death, record_pass
from functions.reconcile.plan import (
    IMMEDIATELY,
    SOON,
    AwaitDetach,
    AwaitReplacement,
    CloseCase,
    DeleteNode,
    DeletePods,
    LeaveLoadBalancers,
    Plan,
    RecordFailedLaunch,
    ShiftLaunches,
    Step,
    SuspendLaunches,
    TakeSnapshot,
)
from functions.reconcile.planner import make_plan, plan_waiting
from functions.reconcile.plans.joining import has_open_join
from functions.reconcile.ports import Ports
from functions.reconcile.steps.etcd import snapshot_interval
from functions.settings import Settings

_OTHERS_WAIT = PassResult((), SOON, "other control planes wait for their turn")
_CHANGE_NOTHING_FOR_OTHERS = (
    AwaitDetach, AwaitReplacement, RecordFailedLaunch, DeleteNode, DeletePods, SuspendLaunches,
    ShiftLaunches, TakeSnapshot,
)  # fmt: skip


def run_control_plane_pass(
    request: ReconcileRequest, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    """Do the next step for the control planes, and order the next pass if one is needed.

    Events request passes faster than they can run. So a request is skipped if an earlier pass has
    answered it.

    Raises RetryableError if not even the next pass can be ordered. The message then stays in the
    queue.
    """
    now, policy = clock(), settings.policy
    rehearser = Rehearser(ports, settings, clock)
    if request.due_s and _already_covered(request.due_s, ports):
        ports.log.info("seen_since", reason=request.reason)
        return
    try:
        groups = ports.autoscaling.groups(settings.cluster)
        heals = policy.heals_control_planes(groups)
        is_observed = not heals and not policy.is_protected
        # Extend the lifecycle hooks first, because the calls after this may fail.
        if heals:
            _send_heartbeats(_control_plane_members(groups), ports, settings, clock)
        own_groups = [group for group in groups if group.role is Role.CONTROL_PLANE]
        restorer = Restorer(ports.store.restore(), own_groups, ports, settings, clock, now)
        restorer.stop_if_asked(is_observed=is_observed and bool(own_groups))
        restore = restorer.stored
        if restore and (restore.holds_machines or (is_observed and not restore.is_reported)):
            _requeue(request, [continue_restore(restorer)], ports, now=clock())
            return
        if is_observed:
            ports.log.info("control_planes_observed", reason=request.reason)
            rehearser.give_way("Regrow only observes the control planes")
            if policy.asks_control_planes(groups):
                read_dates(_in_service(groups, ports, settings), ports, now=now)
            return
        probe = probe_without_kubernetes(groups, ports, settings)
        if policy.is_protected:
            keep_up(probe, ports, now=clock())
        refreshes = pace_refreshes(probe, ports, settings, now=now)
        hook_ends = watch_leaving_voters(probe, ports, settings, now=now)
        if outcome := recover_if_lost(probe, restorer):
            _requeue(request, [outcome], ports, now=clock())
            rehearser.give_way("etcd has lost its quorum")
            return
        if heals:
            correct_api_targets(probe, ports, settings, now=now)
        healthy = _read_if_healthy(groups, probe, ports, settings, now)
        cluster, state = healthy or (read_cluster(ports, settings.cluster, now=now), None)
    except (RetryableError, ConfigurationError) as error:
        _requeue(request, [unknown_result(Unknown.of(error))], ports, now=clock())
        return
    if heals:
        _send_heartbeats(_misplaced_control_planes(cluster), ports, settings, clock)
    if policy.is_protected and (cluster.kubernetes_unreadable or not probe.voters.staying):
        register_voters(probe, ports, settings, now=now)
    if cluster.read_error:
        outcomes = [unknown_result(cluster.unread)]
        rehearser.give_way(f"the cluster cannot be read: {cluster.read_error}")
    else:
        state = state or control_plane_state(cluster, probe, ports, policy, now=now)
        refresh_error = refreshes.reason if refreshes.failed else None
        state = replace(state, hook_ends=hook_ends, refresh_error=refresh_error)
        record_membership(state, probe.fleet, ports)
        if policy.is_protected:
            record_machines(state, cluster, ports)
        outcomes = _heal(cluster, state, request, ports, settings, clock, now=now)
        if _OTHERS_WAIT not in outcomes and policy.asks_control_planes(groups):
            outcomes.append(run_upkeep(cluster, state, ports, settings, clock))
        outcomes.append(rehearser.run(cluster, state, repairs=_OTHERS_WAIT in outcomes))
    outcomes.append(refreshes)
    _requeue(request, outcomes, ports, now=clock())
    has_work_left = any(
        outcome.failed or outcome.refused or outcome is _OTHERS_WAIT for outcome in outcomes
    )
    if cluster.is_complete and not has_work_left:
        # If this cannot be stored, a later request causes one pass too many. That does no harm.
        read_or_unknown(lambda: ports.store.set_last_control_plane_pass(now))


def _read_if_healthy(
    groups: Sequence[Group],
    probe: ControlPlaneProbe,
    ports: Ports,
    settings: Settings,
    now: datetime,
) -> tuple[ClusterSnapshot, ControlPlaneState | None] | None:
    """Read a large cluster without its workers. Return None if the pass needs them after all.

    It does unless all known control planes, their Nodes and etcd's members match and are healthy.
    A worker may have the address of a former control plane, and every repair counts the workers.
    """
    etcd = probe.etcd
    if sum(len(group.members) for group in groups) <= LARGE or not isinstance(etcd, Etcd):
        return None
    if not all(one.responds for one in etcd.members) or len(probe.fleet) != len(etcd.members):
        return None
    names = [group.name for group in probe.groups]
    cluster = read_without_workers(names, ports, settings.cluster, now=now)
    if cluster.read_error:
        # The pass decides nothing then, and a second timeout could outlast the function.
        return replace(cluster, groups=tuple(groups)), None
    state = control_plane_state(cluster, probe, ports, settings.policy, now=now)
    if state.unknown_reason or isinstance(state.static_pods, Unknown):
        return None
    machines = set(control_planes(cluster))
    managed = ManagedGroups(cluster.groups, ec2_knows_others=bool(cluster.instances))
    assessed = (_quick_assessment(one, cluster, managed, settings, now) for one in machines)
    is_healthy = (
        machines == state.joined == state.member_by_instance.keys()
        and len(machines) == len(etcd.members) == len(cluster.all_nodes)
        and {pod.node_name for pod in state.static_pods} <= {one.name for one in cluster.all_nodes}
        and all(
            verdict.kind is VerdictKind.HEALTHY
            and not needs_pass(facts, verdict, settings.policy, state)
            for facts, verdict in assessed
        )
        and read_broken(cluster, state, ports, settings.policy) is None
    )
    return (cluster, state) if is_healthy else None


def _heal(
    cluster: ClusterSnapshot,
    state: ControlPlaneState,
    request: ReconcileRequest,
    ports: Ports,
    settings: Settings,
    clock: Callable[[], datetime],
    *,
    now: datetime,
) -> list[PassResult]:
    """Do the next steps for the control planes, and send alerts about what no step can repair.

    Return the result of each plan and of each check. `_requeue` takes the time of the next pass
    from them.
    """
    outcomes: list[PassResult] = []
    if state.unknown_reason:
        outcomes.append(alert_unknown(state, request, ports, settings, now=now))
    most_urgent_first = decisions(cluster, state, ports, settings, now=now)
    in_turn = _rotate(most_urgent_first, request.attempts)
    outcomes += _run_in_order(in_turn, request, ports, settings, clock)
    if finding := not_serving(cluster, state, settings.cluster):
        outcomes.append(alert_not_serving(finding, ports, now=now))
    broken = read_broken(cluster, state, ports, settings.policy)
    outcomes.append(announce(broken, state, ports, settings.policy))
    return outcomes


def _run_in_order(
    in_turn: Iterable[Decision],
    request: ReconcileRequest,
    ports: Ports,
    settings: Settings,
    clock: Callable[[], datetime],
) -> Iterator[PassResult]:
    """Carry out one plan after another.

    Stop after a failure, or after a step that may affect the other control planes.

    Yield the result of each plan. After such a step, also yield _OTHERS_WAIT, which orders the next
    pass soon.
    """
    for decision in in_turn:
        outcome = carry_out(decision, ports, settings, clock)
        record_pass(
            replace(request, instance=decision.facts.instance_id),
            decision,
            outcome,
            ports,
            now=clock(),
        )
        record_death(decision, outcome, ports, settings, now=clock())
        was_refused = outcome.refused or decision.refusal is not None
        yield replace(outcome, refused=was_refused)
        if outcome.failed:
            return
        if any(_affects_others(done.step) for done in outcome.completed):
            # The next pass decides about the others, because the state has changed.
            yield _OTHERS_WAIT
            return


def _already_covered(due_s: int, ports: Ports) -> bool:
    """Return whether a complete pass has begun since the request was due.

    `due_s` is in seconds since the epoch. If the table does not answer, the result is False, so
    that the pass runs.
    """
    last_pass_at = read_or_unknown(ports.store.last_control_plane_pass)
    return isinstance(last_pass_at, datetime) and last_pass_at.timestamp() >= due_s


def _affects_others(step: Step) -> bool:
    """Return whether the step may change what is right for another control plane.

    A snapshot changes nothing. Some steps for a dead machine may repeat in each pass, for example
    because a finalizer holds its Node. They must not delay the others.
    """
    if isinstance(step, LeaveLoadBalancers):
        return step.may_still_serve
    return not isinstance(step, _CHANGE_NOTHING_FOR_OTHERS)


def _rotate(ordered: Iterator[Decision], attempts: int) -> Iterable[Decision]:
    """After a failed pass, begin with another machine, so that none can delay all others.

    `attempts` counts the failed passes in a row. With 1, the order A, B, C becomes B, C, A. With 0,
    each decision is made only when its turn comes.
    """
    if not attempts:
        return ordered
    every = tuple(ordered)
    first = attempts % (len(every) or 1)
    return (*every[first:], *every[:first])


def decisions(
    cluster: ClusterSnapshot,
    state: ControlPlaneState,
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> Iterator[Decision]:
    """Yield a decision for each control plane that needs something, the most urgent first.

    Each machine is read completely before its decision. etcd members without a machine come first,
    and a regular snapshot comes last.
    """
    managed = ManagedGroups(cluster.groups, ec2_knows_others=bool(cluster.instances))
    if state.removes_members:
        yield from _healing_decisions(cluster, state, managed, ports, settings, now)
    else:
        yield from _closing_decisions(cluster, managed, settings, now)
    plan = plan_snapshot(state, snapshot_interval(state.snapshot, ports, settings, at=now))
    if plan.steps:
        verdict = Verdict(VerdictKind.HEALTHY, "there is nothing else to do")
        snapshot = _cluster_decision(plan, verdict, managed, ports, settings, now)
        # A refused snapshot needs no alert, because it stays due.
        if snapshot.refusal is None:
            yield snapshot


def _healing_decisions(
    cluster: ClusterSnapshot,
    state: ControlPlaneState,
    managed: ManagedGroups,
    ports: Ports,
    settings: Settings,
    now: datetime,
) -> Iterator[Decision]:
    orphans = () if state.unknown_reason else state.orphan_members
    for orphan in orphans:
        plan = plan_orphan(orphan, state, settings.snapshot_every)
        verdict = Verdict(VerdictKind.DEAD, f"etcd lists {orphan}, which belongs to no machine")
        yield _cluster_decision(plan, verdict, managed, ports, settings, now)
    assessed = {
        machine: _quick_assessment(machine, cluster, managed, settings, now)
        for machine in control_planes(cluster)
    }

    def rank(machine: InstanceId) -> tuple[int, InstanceId]:
        """Return the key for sorting. The instance id decides between equally urgent machines."""
        facts, verdict = assessed[machine]
        return urgency(verdict, facts), machine

    broken = read_broken(cluster, state, ports, settings.policy)
    for machine in sorted(assessed, key=rank):
        facts, verdict = assessed[machine]
        is_due = broken and broken.instance == machine and broken.is_due(now)
        if not is_due and not needs_pass(facts, verdict, settings.policy, state):
            continue
        read = read_facts(
            machine,
            settings.cluster,
            ports,
            now=now,
            notice=facts.announced,
            queue=Role.CONTROL_PLANE,
        )
        yield decide_control_plane(read, state, cluster, ports, settings)


def _closing_decisions(
    cluster: ClusterSnapshot, managed: ManagedGroups, settings: Settings, now: datetime
) -> Iterator[Decision]:
    """Close the cases from a time when Regrow healed the control planes."""
    for machine in sorted(cluster.cases.keys() & control_planes(cluster)):
        facts, verdict = _quick_assessment(machine, cluster, managed, settings, now)
        closing = CloseCase(machine, "Regrow only takes snapshots of the control planes")
        yield Decision(facts, verdict, Plan((closing,)), None)


def decide_control_plane(
    read: Facts,
    state: ControlPlaneState,
    cluster: ClusterSnapshot,
    ports: Ports,
    settings: Settings,
) -> Decision:
    """Decide what to do about one control plane, given the state of all of them.

    `read` has the facts of `read_facts`. This changes nothing, so `regrow explain` uses it too.
    """
    facts = replace(read, notice=effective_notice(read, settings.policy))
    verdict = assess(facts, Role.CONTROL_PLANE, profiles=settings.policy.profiles)
    broken = read_broken(cluster, state, ports, settings.policy)
    match verdict.kind:
        case _ if is_left_alone(verdict, facts, settings.policy):
            plan = Plan(release_admission(facts, state))
        case VerdictKind.UNDECIDED if verdict.has_refused_profile:
            # It may have got its turn while its profile was allowed.
            steps = make_plan(verdict, facts, settings.policy).steps
            plan = Plan((*release_admission(facts, state), *steps))
        case _ if state.is_protected and verdict.group and is_joining(verdict, facts, state):
            plan = plan_protected_join(
                verdict.group, verdict, facts, state, settings.policy, settings.snapshot_every
            )
        case VerdictKind.HEALTHY | VerdictKind.UNHEALTHY if (
            broken and broken.instance == facts.instance_id and broken.is_due(state.at)
        ):
            plan = plan_replacement(broken, state, downtime_blocker(facts, state), settings.policy)
        case VerdictKind.UNDECIDED:
            plan = make_plan(verdict, facts, settings.policy)
        case VerdictKind.HEALTHY | VerdictKind.STANDBY | VerdictKind.UNMANAGED:
            steps = make_plan(verdict, facts, settings.policy).steps
            # `mint` first decides whether an open join has ended. Auto Scaling may only have left
            # the machine out of one answer.
            released = () if has_open_join(facts) else release_admission(facts, state)
            plan = Plan((*released, *steps))
        case _:

            def plan_for(known: Facts) -> Plan:
                every = settings.snapshot_every
                return plan_control_plane(verdict, known, state, settings.policy, every)

            whole = partial(read_cluster, ports, facts.cluster, now=facts.observed_at)
            facts, plan = with_places(facts, verdict, plan_for, whole, ports, settings.policy)
            is_outdated = is_outdated_failure(plan, verdict, facts, ports)
            is_unconfirmed = is_notice_unconfirmed(plan, verdict, facts, ports)
            if is_outdated or is_unconfirmed:
                facts = replace(
                    facts, is_outdated=is_outdated, is_notice_unconfirmed=is_unconfirmed
                )
                plan = plan_for(facts)
    if isinstance(facts.instance, Instance):
        instances = {**cluster.instances, facts.instance_id: facts.instance}
        voters = Voters(state.etcd, cluster.groups, instances.values())
        plan = without_loss(plan, facts.instance_id, voters)
    proposal = Proposal(facts, verdict, plan)
    facts = with_cluster_health(proposal, lambda: cluster, ports, settings.policy)
    decision = apply_guards(facts, verdict, plan, settings)
    return pass_gate(decision, lambda: cluster, ports, settings)


def _quick_assessment(
    machine: InstanceId,
    cluster: ClusterSnapshot,
    managed: ManagedGroups,
    settings: Settings,
    now: datetime,
) -> tuple[Facts, Verdict]:
    """Return the facts and the verdict about a control plane from the snapshot alone.

    They decide only whether the machine needs a pass, and in which order.
    """
    facts = facts_of(machine, cluster, settings.cluster, now, managed)
    facts = replace(facts, notice=effective_notice(facts, settings.policy))
    return facts, assess(facts, Role.CONTROL_PLANE, profiles=settings.policy.profiles)


def _cluster_decision(
    plan: Plan,
    verdict: Verdict,
    fleet: ManagedGroups,
    ports: Ports,
    settings: Settings,
    now: datetime,
) -> Decision:
    """Return a decision that is about no particular machine, such as a snapshot.

    Its facts have the id ALL_CONTROL_PLANES, the groups and the stored pauses. The guards need only
    these to check the mode and the pauses.
    """
    stored = read_or_unknown(lambda: StoredState(None, None, ports.store.pauses(), frozenset()))
    facts = Facts(settings.cluster, ALL_CONTROL_PLANES, now, Absent(), fleet, stored)
    return apply_guards(facts, verdict, plan, settings)


def _control_plane_members(groups: Iterable[Group]) -> Iterator[tuple[Group, GroupInstance]]:
    """Return each instance in the groups of control planes, together with its group."""
    control_plane_groups = (group for group in groups if group.role is Role.CONTROL_PLANE)
    return ((group, member) for group in control_plane_groups for member in group.members)


def _in_service(groups: Iterable[Group], ports: Ports, settings: Settings) -> set[InstanceId]:
    """Return the control planes that their groups have in service."""
    machines = {one.id for _, one in _control_plane_members(groups) if one.in_service}
    profiles = settings.policy.profiles
    if Role.CONTROL_PLANE not in profiles.enforced:
        return machines
    return machines - read_outsiders(ports.ec2.listed(sorted(machines)), profiles, ports).keys()


def _misplaced_control_planes(cluster: ClusterSnapshot) -> Iterator[tuple[Group, GroupInstance]]:
    """Return control planes in groups that do not have that role.

    Only their Node, a tag or Regrow's record shows that they are control planes.
    """
    fleet = ManagedGroups(cluster.groups, ec2_knows_others=True)
    for machine in control_planes(cluster):
        membership = fleet.find_member(machine)
        if membership and membership[0].role is not Role.CONTROL_PLANE:
            yield membership


def _send_heartbeats(
    memberships: Iterable[tuple[Group, GroupInstance]],
    ports: Ports,
    settings: Settings,
    clock: Callable[[], datetime],
) -> None:
    """Extend the lifecycle hooks of all these machines, not only of the next one in turn.

    The plan of a machine completes its hook when the machine need not wait any longer.
    """
    unread = Unknown("it is not asked for yet")
    for group, member in memberships:
        if member.waits_in_any_hook:
            verdict = Verdict(VerdictKind.UNDECIDED, "it waits for its turn", group, member)
            facts = Facts(settings.cluster, member.id, clock(), unread, unread, unread)
            if member.waits_in_hook(Transition.LAUNCHING):
                facts = _with_instance(facts, group, ports)
            execute(plan_waiting(verdict, facts), facts, ports, settings, clock)


def _with_instance(facts: Facts, group: Group, ports: Ports) -> Facts:
    """Add the answer of EC2, because the launch hook of a terminated instance must time out."""
    known = read_or_unknown(lambda: ports.ec2.listed([member.id for member in group.members]))
    if isinstance(known, Unknown):
        return facts
    instance = next((one for one in known if one.id == facts.instance_id), None)
    fleet = ManagedGroups((group,), ec2_knows_others=bool(known))
    return replace(facts, instance=instance or Absent(), fleet=fleet)


def _requeue(
    request: ReconcileRequest, outcomes: list[PassResult], ports: Ports, *, now: datetime
) -> None:
    """Order the next pass for the earliest time that any of the results asks for.

    If no result asks for a pass, none is ordered. After a failure, `retry` sets the time instead.
    """
    waits = [
        (outcome.requeue_after, outcome.reason)
        for outcome in outcomes
        if outcome.requeue_after is not None
    ]
    if not waits:
        return
    soonest, reason = min(waits)
    again = ReconcileRequest(ALL_CONTROL_PLANES, reason)
    if any(outcome.failed for outcome in outcomes):
        retry(request, again, ports, now=now)
    elif soonest == IMMEDIATELY:
        deduplication_id = f"then-{ALL_CONTROL_PLANES}-{now.isoformat()}"
        ports.queues.enqueue_now(QueuedRequest(again, deduplication_id))
    else:
        ports.queues.enqueue_later(again, now=now, after=soonest)
