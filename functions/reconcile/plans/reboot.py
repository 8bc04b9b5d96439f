"""Plan the reboot of an unhealthy machine, and the drain before a repair.

While its kubelet answers, the machine may still serve. So it is drained first. Nothing forces this
reboot, so a drain that cannot finish leads to an alert, and not to a reboot with the pods.
`planner.py` uncordons the Node when the machine is healthy again.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.unplaced_pods import Fate
from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import NO_SANDBOX, Node
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline
from functions.domain.policy.repair_policy import HealthProblem, PendingReboot, RepairRecord
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AlertUnrepairable,
    Cordon,
    Evict,
    RebootInstance,
    ReplaceInstance,
    Requeue,
    Step,
)
from functions.reconcile.plans.drain import (
    REQUESTS_END_WITHIN,
    DrainSchedule,
    RunningDrain,
    alert_without_place,
    deregister,
    evict_or_delete,
    open_requests,
    stop_without_place,
    wait_for_targets,
    waiting_for,
    with_stuck_pod_timeout,
)
from functions.reconcile.plans.stopping import plan_stop

# Kubernetes sends no requests to the pods of a Node that is not Ready. So their budgets hold the
# reboot only for this long.
NOT_READY_DRAIN = timedelta(minutes=2)
REBOOTING = Requeue(LATER, "the repair step reboot has no result yet")
REPLACING = Requeue(LATER, "the repair step replace has no result yet")


def plan_reboot(
    problem: HealthProblem,
    record: RepairRecord,
    verdict: Verdict,
    facts: Facts,
    policy: DrainPolicy,
    *,
    timeout: timedelta,
) -> tuple[Step, ...]:
    """Return the next steps towards the reboot. `timeout` is how long the reboot may take."""
    node = facts.node
    if not problem.kubelet_answers or not isinstance(node, Node):
        return (RebootInstance(record, str(problem)), REBOOTING)
    rebooted = replace(record, reboot=PendingReboot(node.boot_id, facts.observed_at + timeout))
    reboot = (RebootInstance(rebooted, str(problem)), REBOOTING)
    policy = replace(policy, disk_stays=True)
    return _after_drain(reboot, Fate.REBOOTED, verdict, facts, policy) or begin_drain(
        node, str(problem)
    )


def plan_replacement(
    step: ReplaceInstance, verdict: Verdict, facts: Facts, policy: DrainPolicy
) -> tuple[Step, ...]:
    """Return the replacement. If a machine that serves is being drained, that drain ends first."""
    problem, node = verdict.problem, facts.node
    serves = problem and problem.kubelet_answers and isinstance(node, Node) and node.ready
    drained = (
        _after_drain((step, REPLACING), Fate.REPLACED, verdict, facts, policy) if serves else ()
    )
    return drained or (step, REPLACING)


def begin_drain(
    node: Node, reason: str, *, replaces: bool = False, for_flapping: bool = False
) -> tuple[Step, ...]:
    cordon = Cordon(
        node.name,
        node.uid,
        reason,
        before_reboot=True,
        replaces=replaces,
        for_flapping=for_flapping,
    )
    return (cordon, Requeue(IMMEDIATELY, "its Node is cordoned, so the drain begins"))


def _after_drain(
    repair: tuple[Step, ...], fate: Fate, verdict: Verdict, facts: Facts, policy: DrainPolicy
) -> tuple[Step, ...]:
    """Return the next steps of the drain, and the repair once it is done. Empty before it began."""
    node, since = facts.node, facts.draining_for_reboot_since
    if since is None or not isinstance(node, Node) or not node.unschedulable:
        return ()
    deadline = policy.deadline if node.ready else min(policy.deadline, NOT_READY_DRAIN)
    schedule = DrainSchedule(requests_until=since + min(deadline / 3, REQUESTS_END_WITHIN))
    if not node.ready:
        fate = Fate.LOST_NOW
    elif verdict.problem and verdict.problem.condition == NO_SANDBOX:
        fate = Fate.STARTS_NO_PODS
    policy = with_stuck_pod_timeout(policy)
    drain = RunningDrain(node, since, schedule, verdict, facts, policy, fate)
    steps = stop_without_place(drain) or (
        *alert_without_place(drain),
        *_drain_steps(drain, deadline),
    )
    if steps and isinstance(steps[-1], Requeue):
        return steps
    return (*steps, *wait_for_targets(drain), *repair)


def _drain_steps(drain: RunningDrain, deadline: timedelta) -> tuple[Step, ...]:
    """Return the next steps of the drain. They end with a Requeue while the reboot must wait."""
    facts = drain.facts
    if wait_reason := open_requests(facts, drain.schedule):
        return (*deregister(drain.verdict, facts), Requeue(SOON, wait_reason))
    if isinstance(facts.pods, Unknown):
        return (Requeue(LATER, facts.pods.reason, facts.pods),)

    is_overdue = facts.observed_at - drain.since >= deadline
    if is_overdue and not drain.node.ready:
        return ()
    deletes = is_overdue and drain.policy.on_deadline is OnDeadline.DELETE
    eviction = drain.plan_eviction(overdue=deletes, in_order=True)
    # Pods that have gone last are down until the reboot.
    is_costly = eviction.is_last or (facts.drain_record and facts.drain_record.reboots_by)
    after = min(drain.requeue_interval, LATER) if is_costly else drain.requeue_interval
    steps = evict_or_delete(drain.node, eviction, drain.verdict, after)
    if not eviction.waited_for:
        return steps
    wait = Requeue(after, waiting_for(eviction))
    if eviction.is_last and drain.fate is Fate.REBOOTED and not is_overdue:
        last = (
            replace(one, before_reboot=True) if isinstance(one, Evict) else one for one in steps
        )
        return (*wait_for_targets(drain), *last, wait)
    is_reported = drain.fate is Fate.STARTS_NO_PODS and facts.places.staying(drain.fate)
    if deletes or not is_overdue or is_reported:
        return (*steps, wait)
    stalls = f"{wait.reason} after {duration_text(deadline)}"
    if drain.fate is not Fate.STARTS_NO_PODS and not drain.node.control_plane:
        return plan_stop(drain.verdict, drain.node, facts, stalls, has_repair_stalled=True)
    reason = (
        f"{drain.verdict.reason}. Regrow drains it, but {stalls}. Its Node stays cordoned. Regrow "
        "goes on when these pods are gone, so let their PDBs allow an eviction, or delete them.\n"
        f"To see what holds them: {command_line('regrow', 'explain', facts.instance_id)}"
    )
    return (AlertUnrepairable(facts.instance_id, reason), *steps, wait)
