"""Decide when a worker is replaced at once, and without a shutdown of its system. Pure.

That needs the operator's consent, and three witnesses who call its host dead:

1. Its kubelet no longer renews its Lease.
2. Its host answered no TCP connection, while other hosts did. The Node's annotation says so.
3. EC2's status checks fail.

They do not prove that the machine cannot write. So its volumes still wait for `terminated`.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.facts import Facts
from functions.domain.repair_policy import HealthProblem, RepairAction, RepairPolicy, Symptom
from functions.domain.resources import Instance, Node, Role

# EC2 checks each instance once a minute (EC2 user guide, status checks). If the checks still pass
# after this time, the host is probably alive.
CHECKS_FAIL_WITHIN = timedelta(minutes=5)


def is_dead_host(problem: HealthProblem, facts: Facts, repair: RepairPolicy) -> bool:
    """Return whether all three witnesses agree, and the operator lets Regrow rely on them."""
    is_impaired = problem.symptom is Symptom.IMPAIRED
    return repair.fast_replace and is_impaired and _unreachable_since(facts) is not None


def without_default_wait(repair: RepairPolicy) -> RepairPolicy:
    """Return the policy for a dead host. A wait or a gentler step of the operator stays."""
    if repair.is_impaired_after_set or not _replaces_first(repair):
        return repair
    return replace(repair, impaired_after=timedelta(0))


def expects_failed_checks(facts: Facts, repair: RepairPolicy) -> bool:
    """Return whether EC2's checks may fail at any moment, and a replacement would follow."""
    since = _unreachable_since(facts)
    if since is None or not repair.fast_replace or not _replaces_first(repair):
        return False
    return facts.observed_at - since < CHECKS_FAIL_WITHIN


def _replaces_first(repair: RepairPolicy) -> bool:
    return bool(repair.impaired) and repair.impaired[0].action is RepairAction.REPLACE


def _unreachable_since(facts: Facts) -> datetime | None:
    """Return since when the host of a worker has not answered, None if it may have answered.

    An annotation from before the last renewal of the Lease is about an earlier silence.
    """
    instance = facts.instance
    node = facts.node
    renewed_at = facts.lease_renewed_at
    if not isinstance(instance, Instance) or not isinstance(node, Node):
        return None
    if instance.role is not Role.WORKER or node.control_plane:
        return None
    since = node.unreachable_since
    if since is None or not isinstance(renewed_at, datetime):
        return None
    # The annotation has the time of another function's clock.
    latest_plausible = facts.observed_at + timedelta(minutes=1)
    return since if max(renewed_at, instance.launched_at) < since <= latest_plausible else None
