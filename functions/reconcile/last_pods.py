"""Let a pass stay for the last pods of a drain, and complete the hook as soon as they are gone.

Kubernetes sends Regrow no event when a pod ends, and a delayed request takes up to three seconds.
A stay only saves time. The next pass is ordered before it begins, and does whatever is left.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.machine.facts import Facts, ManagedGroups, Unknown, read_or_unknown
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Node, Transition
from functions.reconcile.decision import Decision, apply_guards
from functions.reconcile.execute import PassResult, execute, time_for_record
from functions.reconcile.observe_ending import with_local_claims
from functions.reconcile.pass_record import record_pass, record_steps
from functions.reconcile.plan import (
    SOON,
    AddFinalizer,
    CompleteHook,
    DeleteRemainingPods,
    Evict,
    Plan,
    WaitForTargets,
    WaitForVolumes,
)
from functions.reconcile.planner import make_plan
from functions.reconcile.ports import Ports
from functions.settings import Settings

# Events about the machine wait in the queue meanwhile, and its facts grow old.
LONGEST_STAY = timedelta(seconds=1.5)
_ASK_EVERY = timedelta(seconds=0.1)
# A function has 30 s, so nothing begins later than this after the start of the pass. A call that
# hangs takes 7 s at Kubernetes and 13 s at AWS, with its second attempt. Recording can meet both.
# WaitForTargets can search for 10 s before its call hangs. After a late step, the history can hang.
BEGINS_WITHIN = timedelta(seconds=3.5)
# Each stay occupies one of the few functions that may run at once.
MAX_HELD_MACHINES = 2


def is_worth_staying(
    decision: Decision, outcome: PassResult, settings: Settings, *, now: datetime
) -> bool:
    """Return whether the hook only waits for pods that are ending now.

    Passes come SOON only in the first and the last minutes of a drain. So a pod that hangs for an
    hour does not keep a function running for that long.
    """
    facts = decision.facts
    is_on_course = decision.may_act and not (outcome.failed or outcome.is_waiting)
    if not is_on_course or outcome.requeue_after != SOON:
        return False
    # EC2 may report the end of such a machine at any moment, and its taint must not wait.
    if facts.is_stopping:
        return False
    if now + LONGEST_STAY > facts.observed_at + BEGINS_WITHIN or _are_many_held(facts):
        return False
    steps = (done.step for done in outcome.completed)
    asked = {
        pod.uid
        for step in steps
        if isinstance(step, Evict | DeleteRemainingPods)
        for pod in step.pods
    }
    others = tuple(pod for pod in facts.known_pods if not (pod.is_terminating or pod.uid in asked))
    without_them = _decide_again(decision, replace(facts, pods=others), settings)
    return _completes_hook(without_them) and not _completes_hook(decision)


def stay_for_last_pods(
    decision: Decision, ports: Ports, settings: Settings, clock: Callable[[], datetime]
) -> None:
    """Ask Kubernetes for the pods until the plan completes the hook, or LONGEST_STAY is over."""
    facts = decision.facts
    node = facts.node
    if not isinstance(node, Node):
        return
    last_begin = facts.observed_at + BEGINS_WITHIN
    ends_at = min(clock() + LONGEST_STAY, last_begin)
    while (asked_at := clock()) <= ends_at:
        pods = read_or_unknown(lambda: ports.kubernetes.pods_on(node.name))
        now = clock()
        if isinstance(pods, Unknown):
            ports.log.info("pods_unread", machine=facts.instance_id, reason=pods.reason)
            return
        latest = _decide_again(decision, replace(facts, pods=pods, observed_at=now), settings)
        if _completes_hook(latest):
            # Snapshots may take longer than a stay, so the next pass starts them.
            if not with_local_claims(
                latest.facts, latest.verdict, ports, settings.policy
            ).local_claims:
                _complete_hook(latest, ports, settings, clock, last_begin=last_begin)
            return
        # A slow API server gets as long a pause as its answer took.
        pause = max(_ASK_EVERY, now - asked_at)
        if now + pause > ends_at:
            return
        ports.sleep(pause.total_seconds())


def _complete_hook(
    decision: Decision,
    ports: Ports,
    settings: Settings,
    clock: Callable[[], datetime],
    *,
    last_begin: datetime,
) -> None:
    """Take the steps that follow an empty Node. The pass has taken the earlier ones already."""
    ending = WaitForTargets | WaitForVolumes | AddFinalizer | CompleteHook
    plan = Plan(tuple(step for step in decision.plan.steps if isinstance(step, ending)))
    outcome = execute(plan, decision.facts, ports, settings, clock, last_begin=last_begin)
    request = ReconcileRequest(decision.facts.instance_id, "its last pod is gone")
    now = time_for_record(clock)
    # No later pass knows of these steps, so they go into the history even if time has run out.
    record = record_pass if now <= last_begin else record_steps
    record(request, decision, outcome, ports, now=now)


def _decide_again(decision: Decision, facts: Facts, settings: Settings) -> Decision:
    plan = make_plan(decision.verdict, facts, settings.policy)
    return apply_guards(facts, decision.verdict, plan, settings)


def _completes_hook(decision: Decision) -> bool:
    return decision.may_act and any(
        isinstance(step, CompleteHook) and step.is_drained for step in decision.plan.steps
    )


def _are_many_held(facts: Facts) -> bool:
    groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else ()
    members = (member for group in groups for member in group.members)
    held = sum(member.waits_in_hook(Transition.TERMINATING) for member in members)
    return held > MAX_HELD_MACHINES
