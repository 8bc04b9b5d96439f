"""Plan for a new worker that a renewal has launched before an old one leaves.

When its launch hook is completed, Auto Scaling terminates another worker. It also does so after
the instance refresh was cancelled. So the worker waits until the renewal releases it. If the
renewal no longer runs, the worker is drained and its launch is abandoned.

A launch hook cannot hold it for ever. So a worker that is not empty after an hour enters service in
a larger group. If the group has no room, the drain gets a deadline.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.machine.unplaced_pods import Fate
from functions.domain.objects.resources import Instance, Node, Transition
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal import Renewal, Stage
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    AlertLaunchFailed,
    ApproveCertificates,
    CompleteHook,
    Cordon,
    KeepWorker,
    Requeue,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.plans.drain import (
    RunningDrain,
    drain_schedule,
    next_drain_steps,
    wait_for_targets,
    with_stuck_pod_timeout,
)
from functions.reconcile.plans.hooks import heartbeats

_WITHDRAWN_WITHIN = timedelta(hours=1)
# The shortest launch hook that Regrow accepts times out after 200 minutes, in spite of heartbeats.
_LONGEST_LAUNCH = timedelta(minutes=160)
# If it is not in service so long after it was overdue, its group counts as full.
_KEPT_WITHIN = timedelta(minutes=20)
_LAST_DRAIN = timedelta(minutes=10)


def in_renewal(
    join: tuple[Step, ...], verdict: Verdict, facts: Facts, policy: Policy
) -> tuple[Step, ...]:
    """Return the steps of the `join`, as the group's renewal changes them."""
    renewal, machine = facts.renewal, facts.instance_id
    if renewal is None or verdict.group is None or not verdict.waits_in_hook(Transition.LAUNCHING):
        return join
    has_joined = any(isinstance(one, CompleteHook) and not one.abandon for one in join)
    if isinstance(renewal, Unknown):
        return _hold(join, verdict, facts, renewal.reason) if has_joined else join
    if renewal.stage is Stage.RUNNING and has_joined:
        is_released = renewal.attempt is not None and machine in renewal.attempt.released
        reason = f"it waits for the renewal of {renewal.group}: {renewal.reason}"
        return join if is_released else _hold(join, verdict, facts, reason)
    has_failed = any(launch.instance == machine for launch in facts.failed_launches)
    # It may have served in its launch hook, and then have failed. The claims are read only then.
    has_data = isinstance(facts.local_claims, tuple) and bool(facts.local_claims)
    if not has_data and (renewal.stage is Stage.RUNNING or (has_failed and not has_joined)):
        is_silent = renewal.stage in (Stage.RUNNING, Stage.FAILED)
        return tuple(
            replace(step, is_silent=is_silent) if isinstance(step, AlertLaunchFailed) else step
            for step in join
        )
    because = f"its group does not need it, because its renewal is {renewal.stage.value}"
    abandon = CompleteHook(machine, verdict.group.name, Transition.LAUNCHING, because, abandon=True)
    return _withdraw(abandon, replace(verdict, reason=because), facts, policy)


def _hold(join: tuple[Step, ...], verdict: Verdict, facts: Facts, reason: str) -> tuple[Step, ...]:
    """No deadline is stored meanwhile, so this time does not count against the join deadline."""
    rest = (step for step in join if isinstance(step, ApproveCertificates | RevokeJoinToken))
    return (*heartbeats(verdict, facts), *rest, Requeue(LATER, reason))


def _withdraw(
    abandon: CompleteHook, verdict: Verdict, facts: Facts, policy: Policy
) -> tuple[Step, ...]:
    node, since, now = facts.node, facts.draining_since, facts.observed_at
    ending = (abandon, Requeue(LATER, "it is not gone yet"))
    if isinstance(node, Absent):
        return ending
    extend = heartbeats(verdict, facts)
    if not isinstance(node, Node):
        return (*extend, Requeue(LATER, node.reason))
    if since is None or not node.unschedulable:
        cordon = Cordon(node.name, node.uid, verdict.reason)
        return (*extend, cordon, Requeue(IMMEDIATELY, "its Node is cordoned, so the drain begins"))
    rules = policy.drain if node.ready else with_stuck_pod_timeout(policy.drain)
    overdue_at = _overdue_at(facts)
    ends_at = None
    if overdue_at and _capacity_to_keep(verdict) is not None:
        overdue_at += _KEPT_WITHIN
    if overdue_at and now >= overdue_at:
        ends_at = max(since, overdue_at) + _LAST_DRAIN
    schedule = drain_schedule(verdict, since, policy.drain, now, ends_by=ends_at)
    fate = Fate.LOST if ends_at else Fate.REPLACED
    fate = fate if node.ready else Fate.LOST_NOW
    drain = RunningDrain(node, since, schedule, verdict, facts, rules, fate)
    steps = next_drain_steps(drain, policy)
    if not (steps and isinstance(wait := steps[-1], Requeue)):
        return (*extend, *steps, *wait_for_targets(drain), *ending)
    has_had_its_time = is_overdue(facts) and now - since >= _LAST_DRAIN
    keeping = plan_keeping(verdict, facts, wait.reason) if has_had_its_time else ()
    return keeping or (*extend, *steps)


def is_overdue(facts: Facts) -> bool:
    """Return whether the withdrawal must come to an end, before the launch hook does."""
    overdue_at = _overdue_at(facts)
    return overdue_at is not None and facts.observed_at >= overdue_at


def _overdue_at(facts: Facts) -> datetime | None:
    renewal, instance = facts.renewal, facts.instance
    if not isinstance(renewal, Renewal) or not isinstance(instance, Instance):
        return None
    began_at = min(renewal.changed_at, facts.draining_since or renewal.changed_at)
    return min(began_at + _WITHDRAWN_WITHIN, instance.launched_at + _LONGEST_LAUNCH)


def plan_keeping(verdict: Verdict, facts: Facts, why: str) -> tuple[Step, ...]:
    """Return the steps that put the worker into service. There are none if its group is full."""
    machine, group, capacity = facts.instance_id, verdict.group, _capacity_to_keep(verdict)
    overdue_at = _overdue_at(facts) or facts.observed_at
    if group is None or capacity is None or facts.observed_at >= overdue_at + _KEPT_WITHIN:
        return ()
    return (
        *heartbeats(verdict, facts),
        KeepWorker(machine, group.name, capacity, why),
        CompleteHook(machine, group.name, Transition.LAUNCHING, "it cannot be withdrawn"),
        Requeue(LATER, "it is going into service"),
    )


def _capacity_to_keep(verdict: Verdict) -> int | None:
    """Return a capacity for all workers in the launch hook, None if that is above the maximum.

    Once the group is larger, each of them enters service. Too little would cause a scale-in.
    """
    group = verdict.group
    if group is None:
        return None
    waiting = sum(one.weight for one in group.members if one.pending)
    capacity = group.in_service + waiting
    return capacity if capacity <= group.max_size else None
