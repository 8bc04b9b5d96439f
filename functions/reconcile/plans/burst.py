"""Postpone the evictions of a Spot machine for a moment if many are interrupted together.

More interruptions may still wait in the queue. Evictions would keep the functions from their
cordons, and would move pods to Nodes that are about to end too.
"""

from __future__ import annotations

from datetime import timedelta

from functions.domain.machine.facts import Facts
from functions.domain.objects.notice import Cause
from functions.reconcile.plan import IMMEDIATELY, Evict, LaunchSuccessor, Plan, Requeue

# So many machines in a batch, or in EC2's list of interruptions, count as a burst.
BURST_FROM = 3
CORDONS_TAKE = timedelta(seconds=4)
# If less of the two minutes is left, the pods need all of it.
_TIME_TO_SPARE = timedelta(seconds=90)


def after_other_cordons(plan: Plan, facts: Facts) -> Plan:
    notice, now = facts.notice, facts.observed_at
    if notice is None or notice.cause is not Cause.SPOT or facts.is_stopping:
        return plan
    left = (facts.draining_since or now) + CORDONS_TAKE - now
    if left <= timedelta(0) or notice.until - now < _TIME_TO_SPARE:
        return plan
    for index, step in enumerate(plan.steps):
        if isinstance(step, Evict | LaunchSuccessor) or (
            isinstance(step, Requeue) and step.after == IMMEDIATELY
        ):
            wait = Requeue(left, "several machines are interrupted, so all are cordoned first")
            return Plan((*plan.steps[:index], wait))
    return plan
