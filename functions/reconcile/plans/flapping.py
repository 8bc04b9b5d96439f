"""Count the failures of a machine that recovers each time before its repair is due, and repair it.

The count lives in the repair record. It begins again after a repair step, and when the machine has
been healthy for FORGET_ATTEMPTS_AFTER. The sweep sends the alert; see `sweep/findings.py`.

Such a machine still serves. So a failure only marks its reboot or replacement as due. Regrow drains
it and takes that step while its kubelet answers.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from hashlib import sha256

from functions.domain.machine.assess import Verdict, claimed_roles
from functions.domain.machine.facts import Facts
from functions.domain.machine.health import LEASE_TIMEOUT, last_lease_renewal
from functions.domain.machine.planned_reboots import is_planned
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import command_line, listed
from functions.domain.objects.resources import NEEDS_CONFIRMATION, Node, Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import (
    REPAIR_AT_FAILURES,
    Flapping,
    HealthProblem,
    NextRepair,
    RepairPolicy,
    RepairRecord,
    Symptom,
    next_repair,
)
from functions.reconcile.plan import (
    SOON,
    AlertUnrepairable,
    RecordUnhealthy,
    ReplaceInstance,
    Requeue,
    Step,
)
from functions.reconcile.plans.reboot import begin_drain, plan_reboot, plan_replacement

# A cordon must not cost more than the flapping. So a drain that takes longer is given up.
_DRAINED_WITHIN = timedelta(minutes=20)
_NEXT_DRAIN_AFTER = timedelta(hours=6)
# The record of a replacement also has a timeout, because that is how it says that a step is due.
_REPLACED_WITHIN = timedelta(minutes=5)


def count_failure(record: RepairRecord, problem: HealthProblem, facts: Facts) -> RepairRecord:
    """Return the new record with this failure counted, if it follows the one in the stored record.

    The sweep may miss a short recovery. A renewal of the Lease between two silences also shows one.
    """
    last = facts.repair_record
    if last is None or not last.is_recent(facts.observed_at):
        return record
    # A confirmation comes and goes with the other machines, so that is no flapping.
    if is_planned(problem, record, facts) or problem.condition in NEEDS_CONFIRMATION:
        return replace(record, flapping=None)
    if not last.healthy_since:
        renewed_at = last_lease_renewal(facts)
        if problem.condition or last.condition or not isinstance(renewed_at, datetime):
            return record
        if not last.since + LEASE_TIMEOUT < renewed_at <= facts.observed_at:
            return record
        record = replace(record, since=max(problem.since, renewed_at))
    if last.attempts and last.attempts[-1].at >= last.since:
        return record
    before = last.flapping or Flapping(last.since, failures=1)
    return replace(record, flapping=replace(before, failures=before.failures + 1))


def repair_for_flapping(
    problem: HealthProblem,
    record: RepairRecord,
    repair: RepairPolicy,
    verdict: Verdict,
    facts: Facts,
) -> NextRepair | None:
    """Return the next repair step, with its wait counted from the first of the failures.

    Return None if the usual wait applies. It always does for a control plane, because its kubelet
    also fails whenever its own API server or etcd member does.
    """
    flapping = record.flapping
    if not repair.repairs_flapping or not flapping or flapping.failures < REPAIR_AT_FAILURES:
        return None
    is_control_plane = Role.CONTROL_PLANE in claimed_roles(facts, verdict.group)
    if is_control_plane or problem.symptom is Symptom.IMPAIRED:
        return None
    since = flapping.since
    due = next_repair(replace(problem, since=since), replace(record, since=since), repair)
    return due if due.action else None


def mark_as_due(
    record: RepairRecord, reboot_timeout: timedelta | None, facts: Facts, policy: Policy
) -> tuple[Step, ...]:
    """Record that a reboot is due, or without its timeout a replacement. Empty if that is done."""
    flapping, now = record.flapping, facts.observed_at
    if flapping is None or flapping.reboot_timeout or now < (flapping.postponed_until or now):
        return ()
    due = replace(
        flapping,
        reboot_timeout=reboot_timeout or _REPLACED_WITHIN,
        replaces=not reboot_timeout,
        settings=_settings(facts, policy),
    )
    reason = f"a repair is due once its kubelet answers, because {flapping}"
    return (RecordUnhealthy(replace(record, flapping=due), reason), Requeue(SOON, reason))


def plan_flapping_repair(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Step, ...]:
    """Return the next steps of the repair that is due. There are none while the Node is down."""
    record, node, problem, now = facts.repair_record, facts.node, verdict.problem, facts.observed_at
    flapping = record.flapping if record and record.is_recent(now) else None
    if not (record and flapping and flapping.reboot_timeout and isinstance(node, Node)):
        return ()
    if not node.ready or (problem and not problem.kubelet_answers):
        return ()
    since = facts.draining_for_reboot_since
    if flapping.settings != _settings(facts, policy):
        reason = "the settings have changed, so its next failure decides again"
        return _give_up(record, replace(flapping, reboot_timeout=None), reason)
    if node.unschedulable and since is None:
        # A person may be working on it. Regrow removes a cordon of its own first.
        return ()
    if since is None or problem is None or not node.unschedulable:
        return begin_drain(node, str(flapping), replaces=flapping.replaces, for_flapping=True)
    if now - since >= _DRAINED_WITHIN:
        left = [str(pod) for pod in facts.known_pods if pod.blocks_drain]
        pods = f" These pods have not left: {listed(left)}." if left else ""
        reason = (
            f"{flapping}. Regrow could not drain and repair it within "
            f"{duration_text(_DRAINED_WITHIN)}, so it uncordons the Node, and tries again after "
            f"{duration_text(_NEXT_DRAIN_AFTER)}.{pods}\n"
            f"To see what held it: {command_line('regrow', 'history', facts.instance_id)}"
        )
        postponed = Flapping(
            flapping.since, flapping.failures, postponed_until=now + _NEXT_DRAIN_AFTER
        )
        return (
            AlertUnrepairable(facts.instance_id, reason),
            *_give_up(record, postponed, "its drain is given up"),
        )
    if flapping.replaces:
        return plan_replacement(ReplaceInstance(record, str(problem)), verdict, facts, policy.drain)
    timeout = flapping.reboot_timeout
    return plan_reboot(problem, record, verdict, facts, policy.drain, timeout=timeout)


def _settings(facts: Facts, policy: Policy) -> str:
    """Return a hash of all that chooses the repair step, because that is taken minutes later."""
    tags = facts.membership[0].tags if facts.membership else {}
    own = sorted(tag for tag in tags.items() if tag[0].startswith("regrow:"))
    return sha256(repr((own, policy.repair)).encode()).hexdigest()[:12]


def _give_up(record: RepairRecord, flapping: Flapping, reason: str) -> tuple[Step, ...]:
    """Remove the mark from the record. The next pass uncordons a Node that works."""
    return (RecordUnhealthy(replace(record, flapping=flapping), reason), Requeue(SOON, reason))
