"""Plan the repair of an unhealthy machine: one repair step after another, with waits between them.

The table keeps the attempts until the machine has been healthy for FORGET_ATTEMPTS_AFTER. So a
machine that fails again continues with the next step.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.alert_texts import KEEP_CONTROL_PLANE
from functions.domain.assess import Verdict, claimed_roles
from functions.domain.facts import Facts, Unknown
from functions.domain.repair_policy import (
    FORGET_ATTEMPTS_AFTER,
    HealthProblem,
    RepairAction,
    RepairPolicy,
    RepairRecord,
    next_repair,
    repair_policy_of,
)
from functions.domain.resources import STANDALONE, Role
from functions.reconcile.plan import (
    LATER,
    AlertUnrepairable,
    DeleteRepairRecord,
    RebootInstance,
    RecordUnhealthy,
    ReplaceInstance,
    Requeue,
    RestartService,
    Step,
)

# If the next repair step is due within this time, the pass orders another pass for it. Until then,
# the sweep checks the machine.
_REQUEUED_WITHIN = timedelta(minutes=1)
KUBELET = "kubelet"
RUNTIME = "runtime"


def plan_repair(
    verdict: Verdict,
    facts: Facts,
    default: RepairPolicy,
    *,
    silenced_by: str | None = None,
) -> tuple[Step, ...]:
    """Return the repair step that is due, or order a pass for the time when it is due.

    `default` is the repair policy that the tags of the machine's group may replace. If no repair
    step is left, the operator gets an alert.

    `silenced_by` names another cause for the silence of the kubelet. Then the only repair is to
    restart the kubelet.
    """
    problem = verdict.problem
    group = verdict.group
    if problem is None or (group is None and not facts.is_user_provisioned):
        return ()
    group_name = group.name if group else STANDALONE
    stored = facts.repair_record
    record = stored or RepairRecord(facts.instance_id, group_name, problem.since)
    if record.healthy_since:
        record = RepairRecord(facts.instance_id, group_name, problem.since, record.attempts)
    steps: list[Step] = []
    if record != stored:
        steps.append(RecordUnhealthy(record, f"it is unhealthy: {problem}"))
    # If the machine was detached from its group, the group would not replace it.
    replacing_group = group if verdict.member else None
    repair = repair_policy_of(replacing_group, default)
    due = next_repair(problem, record, repair)
    if silenced_by and due.action is not RepairAction.RESTART:
        return _wait_for_other_cause(record, problem, repair, facts, silenced_by)
    if facts.observed_at < due.at:
        due_in = due.at - facts.observed_at
        if due.action and due_in <= _REQUEUED_WITHIN:
            reason = f"{due.action.value} is due at {due.at:%H:%M:%SZ}: {problem}"
            steps.append(Requeue(LATER, reason))
    elif due.action:
        steps.append(_repair_step(due.action, record, problem))
        steps.append(Requeue(LATER, f"Regrow waits for the result of {due.action.value}"))
    else:
        exhausted = _exhausted_reason(problem, record, repair)
        advice = _advice(verdict, facts)
        reason = f"{exhausted}\n{advice}"
        steps.append(AlertUnrepairable(facts.instance_id, reason))
    return tuple(steps)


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
        f"{problem}. Its kubelet cannot report, because {silenced_by}. Regrow leaves this machine "
        f"alone.\n{KEEP_CONTROL_PLANE}"
    )
    return (restarted, AlertUnrepairable(facts.instance_id, text))


def plan_recovery(facts: Facts) -> tuple[Step, ...]:
    """Return what happens to the repair record of a machine that is healthy.

    The record first gets the time of the recovery. It is deleted after FORGET_ATTEMPTS_AFTER.
    """
    record = facts.repair_record
    # If the lease cannot be read, Regrow does not know whether the machine is healthy.
    if record is None or isinstance(facts.lease_renewed_at, Unknown):
        return ()
    if record.healthy_since is None:
        recovered = replace(record, healthy_since=facts.observed_at)
        return (RecordUnhealthy(recovered, "it is healthy again"),)
    if facts.observed_at - record.healthy_since < FORGET_ATTEMPTS_AFTER:
        return ()
    reason = f"it has been healthy since {record.healthy_since:%H:%M:%SZ}"
    return (DeleteRepairRecord(facts.instance_id, reason),)


def _repair_step(action: RepairAction, record: RepairRecord, problem: HealthProblem) -> Step:
    """Return the step for this repair action.

    A restart is of the container runtime if that has failed, and otherwise of the kubelet.
    """
    match action:
        case RepairAction.RESTART:
            service = RUNTIME if problem.runtime_failed else KUBELET
            return RestartService(record, service, str(problem))
        case RepairAction.REBOOT:
            return RebootInstance(record, str(problem))
        case RepairAction.REPLACE:
            return ReplaceInstance(record, str(problem))


def _exhausted_reason(problem: HealthProblem, record: RepairRecord, repair: RepairPolicy) -> str:
    """Describe the problem, what Regrow has tried, and why it tries nothing more."""
    actions = [attempt.action.value for attempt in record.attempts]
    tried = ", ".join(actions) or "none"
    why = "; ".join(repair.errors) or "no repair step is left, or none is configured"
    return f"{problem}. Repairs tried: {tried}. Regrow stops here, because {why}."


def _advice(verdict: Verdict, facts: Facts) -> str:
    """Return what the operator can do about a machine that Regrow cannot repair."""
    if Role.CONTROL_PLANE in claimed_roles(facts, verdict.group):
        return KEEP_CONTROL_PLANE
    if verdict.member is None:
        return "Repair it yourself."
    return f"To replace it, run: regrow replace {facts.instance_id}"
