"""Keep the slots for clean-ups in use, after each pass for a worker.

A machine that finds no slot is noted, and the pass that frees a slot wakes one such machine. If
that fails, the sweep finds the machine again.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.machine.facts import Phase, read_or_unknown
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import Role
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.decision import Decision
from functions.reconcile.execute import PassResult
from functions.reconcile.guards import NO_FREE_SLOT
from functions.reconcile.plan import AwaitReplacement
from functions.reconcile.plans.dead import needs_slot
from functions.reconcile.ports import Ports
from functions.settings import Settings

# The clean-up of a dead machine normally goes on within this time.
_NORMAL_CLEANUP_WAIT = timedelta(seconds=10)
_SLOT_FREED = "place-freed"
_FREED_EARLY_FOR = timedelta(hours=1)


def update_slots(decision: Decision, outcome: PassResult, ports: Ports, settings: Settings) -> None:
    facts = decision.facts
    now = facts.observed_at
    try:
        if _found_no_slot(decision, outcome):
            ports.store.save_slot_waiter(facts.instance_id, at=now)
            return
        has_freed = _has_finished(decision, outcome) or _free_if_blocked(
            decision, outcome, ports, settings
        )
        if not has_freed or not needs_slot(facts, settings.policy):
            return
        if waiter := ports.store.take_slot_waiter():
            request = ReconcileRequest(waiter, f"{facts.instance_id} has freed its slot")
            ports.queues.enqueue_now(QueuedRequest(request, f"slot-{waiter}-{now.isoformat()}"))
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("place_kept", machine=facts.instance_id, reason=str(error))


def _found_no_slot(decision: Decision, outcome: PassResult) -> bool:
    """Return whether the guard saw no free slot, or another pass took the last one."""
    is_guarded = decision.refusal is not None and decision.refusal.shared_cause == NO_FREE_SLOT
    return decision.plan.needs_cleanup_slot and (is_guarded or outcome.refused)


def _has_finished(decision: Decision, outcome: PassResult) -> bool:
    case = decision.facts.case
    had_slot = case is None or case.phase is Phase.CLEANING
    return had_slot and any(isinstance(done.step, AwaitReplacement) for done in outcome.completed)


def _free_if_blocked(
    decision: Decision, outcome: PassResult, ports: Ports, settings: Settings
) -> bool:
    """Free the machine's slot if its clean-up cannot go on by itself. Return whether it did.

    This happens after the detach deadline. For the next hour, other blocked machines free their
    slots much earlier, because they mostly wait for the same thing. Control planes are left out,
    because they have a slot of their own.
    """
    case = decision.facts.case
    now = decision.facts.observed_at
    if case is None or case.role is not Role.WORKER or case.phase is not Phase.CLEANING:
        return False
    is_blocked = outcome.failed or outcome.is_waiting or not decision.may_act
    age = now - case.opened_at
    if not is_blocked or age <= _NORMAL_CLEANUP_WAIT:
        return False
    freed_at = read_or_unknown(lambda: ports.store.flag_set_at(_SLOT_FREED, now=now))
    is_overdue = age > settings.detach_deadline
    if not is_overdue and not isinstance(freed_at, datetime):
        return False
    ports.store.free_cleanup_slot(case.instance)
    if is_overdue:
        ports.store.set_flag(_SLOT_FREED, now=now, within=_FREED_EARLY_FOR)
    return True
