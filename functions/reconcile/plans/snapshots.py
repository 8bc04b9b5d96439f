"""Plan the snapshots of a worker that is about to be terminated with local volumes.

They start after the drain, so that the pods have written their data. `observe_ending.py` reads the
volumes only if a plan has reached that point.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.disruption.saved_volumes import FRESH_FOR
from functions.domain.disruption.volumes import are_disposable
from functions.domain.machine.assess import Verdict, claimed_roles
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.objects.notice import Cause
from functions.domain.objects.resources import Instance, Node, Role, Transition
from functions.reconcile.plan import CompleteHook, SaveLocalVolumes, Step, WaitForVolumes
from functions.reconcile.plans.drain import INTERRUPTION_MARGIN

# From this long before a Spot interruption, the snapshots no longer wait for the last pods.
_LAST_CHANCE = timedelta(seconds=20)
# Without a drain, the next pass may be that of the sweep, which comes each minute.
_LAST_SWEEP = timedelta(seconds=80)


def before_release(steps: tuple[Step, ...], verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Add the snapshots before the steps that let Auto Scaling terminate the instance."""
    # An instance keeps its disks in a warm pool.
    if verdict.member is None or verdict.member.returns:
        return steps
    for place, step in enumerate(steps):
        releases = isinstance(step, CompleteHook) and (
            step.abandon or step.transition is Transition.TERMINATING
        )
        if releases or isinstance(step, WaitForVolumes):
            return (*steps[:place], *_saving(verdict, facts), *steps[place:])
    return steps


def before_interruption(verdict: Verdict, facts: Facts, *, is_drained: bool) -> tuple[Step, ...]:
    """Return the snapshots of a Spot instance once it is drained, or when its time runs out."""
    if not _is_terminated_within(timedelta.max if is_drained else _LAST_CHANCE, facts):
        return ()
    return tuple(replace(step, is_awaited=is_drained) for step in _saving(verdict, facts))


def without_drain(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Return the snapshots of a Spot instance that Regrow cannot or may not drain."""
    if not _is_terminated_within(_LAST_SWEEP, facts):
        return ()
    return tuple(replace(step, is_awaited=False) for step in _saving(verdict, facts))


def _is_terminated_within(time: timedelta, facts: Facts) -> bool:
    """An instance that EC2 only stops keeps its disks until its group terminates it."""
    notice = facts.notice
    if notice is None or notice.cause is not Cause.SPOT or notice.action != "terminate":
        return False
    return notice.until - facts.observed_at <= time


def _saving(verdict: Verdict, facts: Facts) -> tuple[SaveLocalVolumes, ...]:
    group, instance, claims = verdict.group, facts.instance, facts.local_claims
    if not claims or group is None or are_disposable(group) or not isinstance(instance, Instance):
        return ()
    has_joined = isinstance(facts.node, Node) or facts.record is not None
    is_worker = claimed_roles(facts, group) == {Role.WORKER}
    if not (has_joined and is_worker) or facts.terminated or facts.is_shutting_down:
        return ()
    notice = facts.notice
    is_spot = notice is not None and notice.cause is Cause.SPOT and facts.observed_at < notice.until
    reason = "it has the only copy of a local volume"
    if isinstance(claims, Unknown):
        reason = f"it may have local volumes ({claims.reason})"
    step = SaveLocalVolumes(
        instance,
        group.name,
        () if isinstance(claims, Unknown) else claims,
        reason,
        since=facts.draining_since or facts.observed_at - FRESH_FOR,
        until=notice.until - INTERRUPTION_MARGIN if notice and is_spot else None,
    )
    return (step,)
