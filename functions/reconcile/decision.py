"""Decide about one machine: observe, assess, plan and guard.

A dry run uses only this module, so it neither acts nor records.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, partial

from functions.domain.disruption.gate import Denial, Permit, Purpose, Question
from functions.domain.disruption.outdated import Outdated, why_outdated
from functions.domain.disruption.standalone import rebootable
from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import Facts, Unknown, read_or_unknown
from functions.domain.machine.interruptions import effective_notice
from functions.domain.machine.pod_marks import MARKS_ANNOTATION
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Instance, Node, Role
from functions.domain.policy.circuit_breaker import ClusterHealth
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import RepairAction
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import (
    ClusterSnapshot,
    cluster_health_of,
    read_cluster,
    strict_breakers,
    with_condition,
)
from functions.reconcile.disruptions import disruption_of
from functions.reconcile.guards import Refusal, guard
from functions.reconcile.observe import read_facts
from functions.reconcile.observe_ending import is_notice_unconfirmed, with_local_claims
from functions.reconcile.observe_places import with_places
from functions.reconcile.observe_successor import with_spot_successor
from functions.reconcile.observe_workloads import read_gate
from functions.reconcile.plan import Plan
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.burst import BURST_FROM, after_other_cordons
from functions.reconcile.plans.extra_worker import is_overdue, plan_keeping
from functions.reconcile.plans.marks import is_silent_by_probes, markable_pods
from functions.reconcile.plans.reboot import begin_drain
from functions.reconcile.plans.stopping import plan_undoing
from functions.reconcile.plans.unhealthy import reboot_instead
from functions.reconcile.ports import Ports
from functions.settings import Settings

_PODS_NEED_THE_NODE = (Question.DATA, Question.REPLICAS, Question.PLACEMENT)


@dataclass(frozen=True)
class Proposal:
    """A plan that no guard has checked yet."""

    facts: Facts
    verdict: Verdict
    plan: Plan


@dataclass(frozen=True)
class Decision:
    """The decision of a pass about a machine, with the facts behind it.

    `plan` is what the verdict requires. It is carried out only if `refusal` is None. A reboot or
    a replacement also needs the `permit` of the gate.
    """

    facts: Facts
    verdict: Verdict
    plan: Plan
    refusal: Refusal | None
    permit: Permit | None = None

    @property
    def may_act(self) -> bool:
        """Return whether the machine has a verdict, and no guard refuses its plan."""
        return self.refusal is None and self.verdict.kind is not VerdictKind.UNDECIDED


def decide(
    request: ReconcileRequest, ports: Ports, settings: Settings, *, now: datetime
) -> Decision:
    """Decide what to do about a machine, without doing it.

    The whole cluster is read only for a repair or a disruption, because that is expensive.
    """
    cluster = cache(partial(read_cluster, ports, settings.cluster, now=now))
    return check(propose(request, cluster, ports, settings, now=now), cluster, ports, settings)


def propose(
    request: ReconcileRequest,
    cluster: Callable[[], ClusterSnapshot],
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> Proposal:
    """Read the machine, and plan what its verdict requires."""
    read = read_facts(request.instance, settings.cluster, ports, now=now, notice=request.notice)
    facts = replace(read, notice=effective_notice(read, settings.policy))
    facts = _add_marks(facts, ports, settings.policy)
    verdict = assess(facts, mode=settings.policy.mode, profiles=settings.policy.profiles)
    facts = with_spot_successor(facts, verdict, ports)
    plan_for = partial(make_plan, verdict, policy=settings.policy)
    facts, plan = with_places(facts, verdict, plan_for, cluster, ports, settings.policy)
    if (found := with_local_claims(facts, verdict, ports, settings.policy)) is not facts:
        facts, plan = found, plan_for(found)
    if is_notice_unconfirmed(plan, verdict, facts, ports):
        facts = replace(facts, is_notice_unconfirmed=True)
        plan = make_plan(verdict, facts, settings.policy)
    if is_outdated_failure(plan, verdict, facts, ports):
        facts = replace(facts, is_outdated=True)
        plan = make_plan(verdict, facts, settings.policy)
    if facts.interruptions >= BURST_FROM:
        plan = after_other_cordons(plan, facts)
    return Proposal(facts, verdict, plan)


def check(
    proposal: Proposal, cluster: Callable[[], ClusterSnapshot], ports: Ports, settings: Settings
) -> Decision:
    """Ask the guards and the gate. They call `cluster` only if they need the other machines."""
    verdict, plan = proposal.verdict, proposal.plan
    facts = with_cluster_health(proposal, cluster, ports, settings.policy)
    decision = pass_gate(apply_guards(facts, verdict, plan, settings), cluster, ports, settings)
    if not (decision.refusal and plan.repair_action and verdict.kind is VerdictKind.LEAVING):
        return decision
    # Its drain goes on, although it may not be replaced before its retirement.
    ports.log.info("not_replaced", machine=facts.instance_id, reason=decision.refusal.reason)
    facts = replace(facts, places=facts.places.with_successor(fits=False))
    return apply_guards(facts, verdict, make_plan(verdict, facts, settings.policy), settings)


def with_cluster_health(
    proposal: Proposal, cluster: Callable[[], ClusterSnapshot], ports: Ports, policy: Policy
) -> Facts:
    """Return the facts, with what the other machines mean for the repair if the plan has one."""
    facts, verdict, action = proposal.facts, proposal.verdict, proposal.plan.repair_action
    if action is None:
        return facts
    now, problem = facts.observed_at, verdict.problem
    is_uncounted = (problem and problem.is_confirmed_condition) or rebootable(facts, policy)

    def read() -> ClusterHealth:
        health = cluster_health_of(cluster(), ports, verdict.group, policy.limits, now=now)
        if problem and problem.rule and not problem.is_confirmed_condition:
            alike = with_condition(problem.condition, cluster(), facts.cluster, now)
            health = replace(health, alike=alike)
        if action is RepairAction.RESTART or not is_uncounted:
            return health
        opened = strict_breakers(facts.instance_id, cluster(), facts.cluster, policy.limits, now)
        return replace(health, open_breakers=(*health.open_breakers, *opened))

    return replace(facts, cluster_health=read_or_unknown(read))


def pass_gate(
    decision: Decision, cluster: Callable[[], ClusterSnapshot], ports: Ports, settings: Settings
) -> Decision:
    """Ask the gate about the plan's reboot or termination, unless a guard has refused the plan.

    A PDB may open only when its Node is cordoned, and only the scheduler may know a pod's place. So
    such a worker is drained before its replacement. A drained one that must stay gets its pods
    back. A silent machine that must never be replaced is rebooted instead, whatever else delays
    that.
    """
    facts, verdict, policy = decision.facts, decision.verdict, settings.policy
    asked = disruption_of(decision.plan, verdict, facts, policy)
    if asked is None:
        return decision
    reboot = Plan(reboot_instead(decision.plan, verdict))
    may_reboot = reboot.steps and not apply_guards(facts, verdict, reboot, settings).refusal
    if decision.refusal and not may_reboot:
        return decision
    restrictions = Restrictions.of_machine(facts, policy)
    gate = read_or_unknown(lambda: read_gate([asked], restrictions, cluster(), ports))
    if isinstance(gate, Unknown):
        reason = f"the state of the other machines is unknown ({gate.reason})"
        refusal = Refusal(reason, None, "all of them can be read", is_transient=True)
        return replace(decision, refusal=decision.refusal or refusal)
    lasting = gate.why_irreplaceable(asked)
    if lasting and may_reboot:
        permit = gate.ask(replace(asked, terminates=False))
        if isinstance(permit, Permit):
            reboot = Plan(reboot_instead(decision.plan, verdict, lasting.reason))
            return Decision(facts, verdict, reboot, None, permit)
    if decision.refusal:
        return decision
    answer = lasting or gate.ask(asked)
    if not isinstance(answer, Denial):
        return replace(decision, permit=answer)
    if asked.purpose is Purpose.WITHDRAWAL and is_overdue(facts):
        # Without room in its group, the worker is drained after all, and its disks are saved.
        keeping = plan_keeping(verdict, facts, answer.reason)
        return replace(decision, plan=Plan(keeping)) if keeping else decision
    needs_drain = answer.question in (Question.BUDGETS, Question.SCHEDULER)
    if needs_drain and asked.purpose is Purpose.FLAPPING:
        return decision
    is_worker = asked.group.role is Role.WORKER
    if needs_drain and asked.purpose is Purpose.NODE_CONDITION and is_worker and asked.node:
        drain = Plan(begin_drain(asked.node, verdict.reason, replaces=True))
        return apply_guards(facts, verdict, drain, settings)
    if answer.question in _PODS_NEED_THE_NODE and asked.is_drained and asked.node:
        return replace(decision, plan=Plan(plan_undoing(verdict, asked.node, facts, answer.reason)))
    return replace(decision, refusal=Refusal.of_gate(answer, asked, facts))


def _add_marks(facts: Facts, ports: Ports, policy: Policy) -> Facts:
    """Read what the marks on the pods of a running worker depend on. A failure leaves them out."""
    node, now = facts.node, facts.observed_at
    if not isinstance(node, Node) or not isinstance(facts.lease_renewed_at, datetime):
        return facts
    try:
        if policy.marks_pods:
            facts = replace(facts, silent_hosts=ports.store.silent_hosts(now=now))
        needs_pods = is_silent_by_probes(facts) or MARKS_ANNOTATION in node.annotations
        if needs_pods and not facts.pods:
            facts = replace(facts, pods=ports.kubernetes.pods_on(node.name))
        if facts.silent_hosts and (pods := markable_pods(facts, policy)):
            silent = {node.name, *facts.silent_hosts.nodes}
            found = ports.kubernetes.ready_elsewhere(set(pods.values()), silent)
            facts = replace(facts, ready_elsewhere=found)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("mark_failed", machine=facts.instance_id, reason=str(error))
        return replace(facts, marks_unread=True)
    return facts


def is_outdated_failure(plan: Plan, verdict: Verdict, facts: Facts, ports: Ports) -> bool:
    """Return whether the plan counts a failed launch that its group would not repeat.

    If the group's launch template cannot be read, the failure counts.
    """
    group, member, instance = verdict.group, verdict.member, facts.instance
    if not (plan.counts_failed_launch and group and member and isinstance(instance, Instance)):
        return False
    launches = read_or_unknown(lambda: ports.launch_templates.launches(group))
    return isinstance(why_outdated(member, instance, launches, None, facts.observed_at), Outdated)


def apply_guards(facts: Facts, verdict: Verdict, plan: Plan, settings: Settings) -> Decision:
    """Let the guards check the plan, and return the decision."""
    refusal = guard(
        plan, verdict, facts, max_in_flight=settings.max_in_flight, policy=settings.policy
    )
    return Decision(facts, verdict, plan, refusal)
