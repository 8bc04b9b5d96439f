"""Decide when a worker is replaced at once, and without a shutdown of its system. Pure.

That needs the operator's consent, and three witnesses who call its host dead:

1. Its kubelet no longer renews its Lease.
2. Its host answered no TCP connection, while other hosts did; see `silent_hosts.py`.
3. EC2's status checks fail.

They do not prove that the machine cannot write. So its volumes still wait for `terminated`.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.machine.facts import Facts
from functions.domain.policy.repair_policy import HealthProblem, RepairAction, RepairPolicy, Symptom


def is_dead_host(problem: HealthProblem, facts: Facts, repair: RepairPolicy) -> bool:
    """Return whether all three witnesses agree, and the operator lets Regrow rely on them."""
    is_impaired = problem.symptom is Symptom.IMPAIRED
    return repair.fast_replace and is_impaired and isinstance(facts.unreachable_at, datetime)


def without_default_wait(repair: RepairPolicy) -> RepairPolicy:
    """Return the policy for a dead host. A wait or a gentler step of the operator stays."""
    if repair.is_impaired_after_set or not _replaces_first(repair):
        return repair
    return replace(repair, impaired_after=timedelta(0))


def expects_failed_checks(facts: Facts, repair: RepairPolicy) -> bool:
    """Return whether EC2's checks may fail at any moment, and a replacement would follow.

    This lasts only minutes, because the probes of a silent host end; see `leases.py`.
    """
    is_unreachable = isinstance(facts.unreachable_at, datetime)
    return is_unreachable and repair.fast_replace and _replaces_first(repair)


def _replaces_first(repair: RepairPolicy) -> bool:
    return bool(repair.impaired) and repair.impaired[0].action is RepairAction.REPLACE
