"""Plan the repair of an unhealthy machine: one repair step after another, with waits between them.

The table keeps the attempts for a while after the machine is healthy again. So a machine that fails
again continues with the next step.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.alerts.alert_texts import KEEP_CONTROL_PLANE
from functions.domain.disruption.standalone import standalone_advice, standalone_repair
from functions.domain.machine.assess import Verdict, claimed_roles
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.fast_replace import (
    expects_failed_checks,
    is_dead_host,
    without_default_wait,
)
from functions.domain.machine.health import with_future_renewal
from functions.domain.machine.planned_reboots import longer_wait
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import (
    JOINS_TAG,
    METAL_BOOTS_WITHIN,
    NEEDS_CONFIRMATION,
    STANDALONE,
    Instance,
    Role,
)
from functions.domain.policy.condition_rules import has_rule_tag
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import (
    FORGET_ATTEMPTS_AFTER,
    FORGET_RULE_ATTEMPTS_AFTER,
    HealthProblem,
    RepairAction,
    RepairPolicy,
    RepairRecord,
    Symptom,
    next_repair,
    repair_policy_of,
)
from functions.reconcile.plan import (
    LATER,
    SOON,
    AlertUnrepairable,
    DeleteRepairRecord,
    Plan,
    RebootInstance,
    RecordUnhealthy,
    ReplaceInstance,
    Requeue,
    RestartService,
    Step,
)
from functions.reconcile.plans.dead import keep_node
from functions.reconcile.plans.flapping import (
    count_failure,
    mark_as_due,
    plan_flapping_repair,
    repair_for_flapping,
)
from functions.reconcile.plans.reboot import REBOOTING, plan_reboot, plan_replacement

# If the next repair step is due within this time, the pass orders another pass for it. Until then,
# the sweep checks the machine.
_REQUEUED_WITHIN = timedelta(minutes=1)
# Requests are rounded up to ticks of 2 s. So EC2's status checks are read every 3 to 5 s.
_READ_CHECKS_AFTER = timedelta(seconds=3)
KUBELET = "kubelet"
RUNTIME = "runtime"


def plan_repair(
    verdict: Verdict,
    facts: Facts,
    policy: Policy,
    *,
    silenced_by: str | None = None,
) -> tuple[Step, ...]:
    """Return the repair step that is due, or order a pass for the time when it is due.

    If no repair step is left, the operator gets an alert.

    `silenced_by` names another cause for the silence of the kubelet. Then the only repair is to
    restart the kubelet.
    """
    problem = verdict.problem
    group = verdict.group
    if problem is None or (group is None and not facts.is_user_provisioned):
        return ()
    if problem.works_now:
        if recovery := plan_recovery(facts):
            return (*recovery, Requeue(SOON, verdict.reason))
        return plan_flapping_repair(verdict, facts, policy)
    record = _record_of(problem, facts, group.name if group else STANDALONE)
    record = replace(record, reason=problem.reason or record.reason)
    record = with_future_renewal(count_failure(record, problem, facts), problem, facts)
    if record.reboot and facts.observed_at < record.reboot.until:
        return (Requeue(LATER, verdict.reason),)
    steps: list[Step] = []
    if record != facts.repair_record:
        steps.append(RecordUnhealthy(record, f"it is unhealthy: {problem}"))

    # If the machine was detached from its group, the group would not replace it.
    if group and verdict.member:
        repair = repair_policy_of(group, policy.repair).with_rule(problem.rule)
    else:
        repair = standalone_repair(facts, policy)
    is_dead = is_dead_host(problem, facts, repair)
    if is_dead:
        repair = without_default_wait(repair)
    for_flapping = repair_for_flapping(problem, record, repair, verdict, facts)
    if for_flapping:
        if steps:
            # A guard may refuse the repair, and with it the whole plan. The count must stay.
            return (*steps, Requeue(SOON, str(record.flapping)))
        problem = replace(problem, evidence=(*problem.evidence, str(record.flapping)))
    due = next_repair(problem, record, repair)
    if for_flapping and for_flapping.action is RepairAction.RESTART:
        due = for_flapping
    elif for_flapping and for_flapping.at <= facts.observed_at < due.at:
        is_reboot = for_flapping.action is RepairAction.REBOOT
        timeout = _reboot_timeout(repair, problem, facts) if is_reboot else None
        if plan := mark_as_due(record, timeout, facts, policy) or plan_flapping_repair(
            verdict, facts, policy
        ):
            return plan
    if silenced_by and due.action is not RepairAction.RESTART:
        return _wait_for_other_cause(record, problem, repair, facts, silenced_by)
    patience = longer_wait(problem, record, due.action, facts)
    if patience and facts.observed_at < patience.until:
        return (*steps, Requeue(_REQUEUED_WITHIN, patience.reason))
    watch = _watch_checks(problem, facts, repair)
    if facts.observed_at < due.at:
        if watch:
            return (*steps, *watch)
        due_in = due.at - facts.observed_at
        if due.action and due_in <= _REQUEUED_WITHIN:
            reason = f"{due.action.value} is due at {due.at:%T} UTC: {problem}"
            steps.append(Requeue(LATER, reason))
        return tuple(steps)

    match due.action:
        case RepairAction.RESTART:
            service = RUNTIME if problem.runtime_failed else KUBELET
            steps.append(RestartService(record, service, str(problem)))
        case RepairAction.REBOOT:
            timeout = _reboot_timeout(repair, problem, facts)
            reboot = plan_reboot(problem, record, verdict, facts, policy.drain, timeout=timeout)
            return (*steps, *reboot)
        case RepairAction.REPLACE:
            if is_dead:
                # The instance may be terminated before the next pass.
                steps += keep_node(facts)
            replacement = ReplaceInstance(record, str(problem), skips_shutdown=is_dead)
            return (*steps, *plan_replacement(replacement, verdict, facts, policy.drain))
        case None:
            advice = _advice(verdict, facts, repair, policy)
            reason = f"{_exhausted_reason(problem, record, repair)}\n{advice}"
            return (*steps, AlertUnrepairable(facts.instance_id, reason), *watch)
    return (*steps, Requeue(LATER, f"the repair step {due.action.value} has no result yet"))


def reboot_instead(plan: Plan, verdict: Verdict, why: str = "") -> tuple[Step, ...]:
    """Return the plan with a reboot in place of the replacement of a silent machine.

    Each failure gets one reboot, so the result is empty if this one has had it.
    """
    step = next((one for one in plan.steps if isinstance(one, ReplaceInstance)), None)
    problem = verdict.problem
    if step is None or problem is None or problem.kubelet_answers:
        return ()
    record = step.record
    if any(one.action is RepairAction.REBOOT and one.at >= record.since for one in record.attempts):
        return ()
    reason = f"{problem}. Regrow does not replace it, because {why}"
    return (RebootInstance(record, reason), REBOOTING)


def _watch_checks(problem: HealthProblem, facts: Facts, repair: RepairPolicy) -> tuple[Step, ...]:
    """Order a pass soon, because EC2 sends no event when a status check fails."""
    if problem.symptom is Symptom.IMPAIRED or not expects_failed_checks(facts, repair):
        return ()
    reason = "its host does not answer, so Regrow replaces it if EC2's status checks fail too"
    return (Requeue(_READ_CHECKS_AFTER, reason),)


def _record_of(problem: HealthProblem, facts: Facts, group: str) -> RepairRecord:
    """Return the machine's repair record, brought up to date with this problem."""
    record = facts.repair_record
    new = RepairRecord(facts.instance_id, group, problem.since, condition=problem.condition)
    if record is None:
        return new
    is_same_condition = problem.condition == record.condition
    if record.healthy_since:
        goes_on = record.is_recent(facts.observed_at) or not record.condition or is_same_condition
        return replace(new, attempts=record.attempts) if goes_on else new
    if problem.condition and not is_same_condition:
        return replace(record, since=problem.since, condition=problem.condition)
    if isinstance(facts.instance, Instance) and facts.instance.launched_at > record.since:
        return replace(record, since=problem.since)
    return record


def _reboot_timeout(repair: RepairPolicy, problem: HealthProblem, facts: Facts) -> timedelta:
    steps = repair.steps(problem.symptom)
    timeout = next(step.timeout for step in steps if step.action is RepairAction.REBOOT)
    is_metal = isinstance(facts.instance, Instance) and facts.instance.is_metal
    return max(timeout, METAL_BOOTS_WITHIN) if is_metal else timeout


def _wait_for_other_cause(
    record: RepairRecord,
    problem: HealthProblem,
    repair: RepairPolicy,
    facts: Facts,
    silenced_by: str,
) -> tuple[Step, ...]:
    """Restart the waiting time, so that the kubelet can report once the other cause is gone.

    If the kubelet stays silent for too long, also send an alert.
    """
    restarted = RecordUnhealthy(replace(record, since=facts.observed_at), silenced_by)
    alert_at = problem.since + repair.delay(problem.symptom)
    if facts.observed_at < alert_at:
        return (restarted,)
    text = (
        f"{problem}. Its kubelet cannot report, because {silenced_by}. So Regrow does not reboot "
        f"it.\n{KEEP_CONTROL_PLANE}"
    )
    return (restarted, AlertUnrepairable(facts.instance_id, text))


def plan_recovery(facts: Facts) -> tuple[Step, ...]:
    """Return what happens to the repair record of a machine that is healthy.

    The record first gets the time of the recovery, and is deleted later.
    """
    record = facts.repair_record
    # If the lease cannot be read, Regrow does not know whether the machine is healthy.
    if record is None or isinstance(facts.lease_renewed_at, Unknown):
        return ()
    if record.healthy_since is None:
        recovered = replace(record, healthy_since=facts.observed_at, reboot=None)
        return (RecordUnhealthy(recovered, "it is healthy again"),)
    has_rule = facts.membership and has_rule_tag(record.condition, facts.membership[0].tags)
    returns_late = has_rule or record.condition in NEEDS_CONFIRMATION
    is_kept = returns_late and record.attempts
    kept_for = FORGET_RULE_ATTEMPTS_AFTER if is_kept else FORGET_ATTEMPTS_AFTER
    if facts.observed_at - record.healthy_since < kept_for:
        return ()
    reason = f"it has been healthy since {record.healthy_since:%T} UTC"
    return (DeleteRepairRecord(facts.instance_id, reason),)


def _exhausted_reason(problem: HealthProblem, record: RepairRecord, repair: RepairPolicy) -> str:
    """Describe the problem, what Regrow has tried, and why it tries nothing more."""
    actions = [attempt.action.value for attempt in record.attempts]
    tried = ", ".join(actions) or "none"
    has_steps = bool(repair.steps(problem.symptom))
    why = "; ".join(repair.errors) or (
        "no repair step is left" if has_steps else "repairs are disabled for this group"
    )
    return f"{problem}. Repairs tried: {tried}. Regrow stops here, because {why}."


def _advice(verdict: Verdict, facts: Facts, repair: RepairPolicy, policy: Policy) -> str:
    """Return what the operator can do about a machine that Regrow cannot repair."""
    if Role.CONTROL_PLANE in claimed_roles(facts, verdict.group):
        return KEEP_CONTROL_PLANE
    if verdict.group is None or verdict.member is None:
        return standalone_advice(facts, policy)
    advice = f"To replace it, run: {command_line('regrow', 'replace', facts.instance_id)}"
    # Only groups of an installed cluster have the tag about joins, and `heal` is for these.
    if repair.silent or repair.impaired or repair.errors or JOINS_TAG not in verdict.group.tags:
        return advice
    heal = command_line("regrow", "heal", verdict.group.name, "--repair")
    return f"{advice}\nTo let Regrow repair such machines, run: {heal}"
