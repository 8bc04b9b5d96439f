"""Count the failures of a machine that recovers each time before its repair is due.

The count lives in the repair record. It begins again after a repair step, and when the machine has
been healthy for FORGET_ATTEMPTS_AFTER. The sweep sends the alert; see `sweep/findings.py`.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from functions.domain.assess import Verdict, claimed_roles
from functions.domain.facts import Facts
from functions.domain.health import LEASE_TIMEOUT
from functions.domain.planned_reboots import is_planned
from functions.domain.repair_policy import (
    REPAIR_AT_FAILURES,
    Flapping,
    HealthProblem,
    NextRepair,
    RepairPolicy,
    RepairRecord,
    Symptom,
    next_repair,
)
from functions.domain.resources import Role


def count_failure(record: RepairRecord, problem: HealthProblem, facts: Facts) -> RepairRecord:
    """Return the new record with this failure counted, if it follows the one in the stored record.

    The sweep may miss a short recovery. A renewal of the Lease between two silences also shows one.
    """
    last = facts.repair_record
    if last is None or not last.is_recent(facts.observed_at):
        return record
    if is_planned(problem, record, facts):
        return replace(record, flapping=None)
    if not last.healthy_since:
        renewed_at = facts.lease_renewed_at
        if problem.condition or last.condition or not isinstance(renewed_at, datetime):
            return record
        if not last.since + LEASE_TIMEOUT < renewed_at <= facts.observed_at:
            return record
        record = replace(record, since=max(problem.since, renewed_at))
    if last.attempts and last.attempts[-1].at >= last.since:
        return record
    before = last.flapping or Flapping(last.since, failures=1)
    return replace(record, flapping=Flapping(before.since, before.failures + 1))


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
