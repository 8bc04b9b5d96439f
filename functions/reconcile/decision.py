"""Decide about one machine: observe, assess, plan and guard.

A dry run uses only this module, so it neither acts nor records.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime

from functions.domain.assess import Verdict, VerdictKind, assess
from functions.domain.facts import Facts, read_or_unknown
from functions.domain.interruptions import effective_notice
from functions.domain.outdated import Outdated, why_outdated
from functions.domain.pod_marks import MARKS_ANNOTATION
from functions.domain.policy import Policy
from functions.domain.requests import ReconcileRequest
from functions.domain.resources import Instance, Node
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import read_cluster_health
from functions.reconcile.guards import Refusal, guard
from functions.reconcile.observe import read_facts
from functions.reconcile.plan import Plan
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.marks import is_silent_by_probes, markable_pods
from functions.reconcile.ports import Ports
from functions.settings import Settings


@dataclass(frozen=True)
class Decision:
    """The decision of a pass about a machine, with the facts behind it.

    `plan` is what the verdict requires. It is carried out only if `refusal` is None.
    """

    facts: Facts
    verdict: Verdict
    plan: Plan
    refusal: Refusal | None

    @property
    def may_act(self) -> bool:
        """Return whether the machine has a verdict, and no guard refuses its plan."""
        return self.refusal is None and self.verdict.kind is not VerdictKind.UNDECIDED


def decide(
    request: ReconcileRequest, ports: Ports, settings: Settings, *, now: datetime
) -> Decision:
    """Decide what to do about a machine, without doing it.

    The state of the whole cluster is read only if the plan has a repair, because that is expensive.
    """
    read = read_facts(request.instance, settings.cluster, ports, now=now, notice=request.notice)
    facts = replace(read, notice=effective_notice(read, settings.policy))
    facts = _add_marks(facts, ports, settings.policy)
    verdict = assess(facts, mode=settings.policy.mode)
    plan = make_plan(verdict, facts, settings.policy)
    if is_outdated_failure(plan, verdict, facts, ports):
        facts = replace(facts, is_outdated=True)
        plan = make_plan(verdict, facts, settings.policy)
    if plan.repair_action:
        limits = settings.policy.limits
        health = read_or_unknown(
            lambda: read_cluster_health(ports, settings.cluster, verdict.group, limits, now=now)
        )
        facts = replace(facts, cluster_health=health)
    return apply_guards(facts, verdict, plan, settings)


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
            facts = replace(facts, ready_elsewhere=ports.kubernetes.ready_elsewhere(pods, silent))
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
