"""Plan the launch of a successor for a worker that AWS will take, and the wait for it.

A group launches a successor only for an instance that it terminates. So Regrow lets the group
terminate the worker, and the terminate hook holds it while its pods still serve.
"""

from __future__ import annotations

from datetime import timedelta

from functions.domain.machine.assess import Verdict, claimed_roles
from functions.domain.machine.facts import Facts, StoredState
from functions.domain.machine.restrictions import NEEDED_TO_REPLACE
from functions.domain.machine.unplaced_pods import Fate
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import RepairRecord, Symptom, repair_policy_of
from functions.reconcile.plan import LaunchSuccessor, ReplaceInstance

# Shortly before the instance is stopped, no successor would be in time.
_LEAST_LEAD = timedelta(minutes=5)
# Until then, the scheduler may still refuse an evicted pod, which must then be able to return.
_SCHEDULED_WITHIN = timedelta(minutes=2)
# The drain goes on while Auto Scaling refuses the termination.
_REPEATED_AFTER = timedelta(minutes=5)


def _is_replaceable(verdict: Verdict, facts: Facts) -> bool:
    """Return whether it is a drained worker in service, whose group would replace it.

    If the table cannot be read, it may hide a pause.
    """
    group, member = verdict.group, verdict.member
    if not (group and member and member.in_service and facts.draining_since):
        return False
    return (
        claimed_roles(facts, group) == {Role.WORKER}
        and group.suspended_processes.isdisjoint(NEEDED_TO_REPLACE)
        and isinstance(facts.stored, StoredState)
    )


def needs_successor(verdict: Verdict, facts: Facts) -> bool:
    """Return whether it has a Spot notice, and its group has not begun to replace it."""
    notice = verdict.notice
    is_spot = notice is not None and notice.cause is Cause.SPOT and facts.observed_at < notice.until
    return is_spot and _is_replaceable(verdict, facts)


def launch_successor(verdict: Verdict, facts: Facts) -> tuple[LaunchSuccessor, ...]:
    if not (verdict.group and facts.may_launch_successor):
        return ()
    return (LaunchSuccessor(facts.instance_id, verdict.group.name, verdict.reason),)


def _may_retire(verdict: Verdict, facts: Facts, policy: Policy) -> bool:
    """Return whether Regrow may replace the worker before AWS stops it."""
    notice = verdict.notice
    if notice is None or notice.cause is not Cause.MAINTENANCE or notice.runs_on:
        return False
    repair = repair_policy_of(verdict.group, policy.repair)
    is_in_time = notice.until - facts.observed_at > _LEAST_LEAD
    return is_in_time and any(map(repair.replaces, Symptom)) and _is_replaceable(verdict, facts)


def retire(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[ReplaceInstance, ...]:
    """Replace the worker if pods stay that its successor is sure to fit.

    AWS may still cancel. So the gate and the limits decide, as for a repair.
    """
    lacks = facts.places.staying(Fate.LOST)
    are_awaiting = bool(lacks) and all(lack.fits_successor for lack in lacks)
    evicted_at = facts.drain_record.evicted_at if facts.drain_record else None
    is_watching = evicted_at is not None and facts.observed_at - evicted_at < _SCHEDULED_WITHIN
    is_sure = are_awaiting and facts.places.is_sure and not is_watching
    if not (verdict.group and is_sure and _may_retire(verdict, facts, policy)):
        return ()
    record = facts.repair_record or RepairRecord(
        facts.instance_id, verdict.group.name, facts.observed_at
    )
    if any(facts.observed_at - one.at < _REPEATED_AFTER for one in record.attempts):
        return ()
    return (ReplaceInstance(record, f"{verdict.reason}, and {lacks[0]}"),)
