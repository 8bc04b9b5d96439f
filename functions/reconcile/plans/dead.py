"""Plan the clean-up of a dead machine.

The order follows from what Kubernetes does after each step (Kubernetes, non-graceful node
shutdown):

- The out-of-service taint lets Kubernetes detach the volumes at once.
- The Node stays until no VolumeAttachment names it. If it is deleted earlier, the attach-detach
  controller waits for six minutes again. AWS's cloud controller deletes it as soon as it is not
  Ready and its instance is terminated. So a Node with volumes gets a finalizer before that.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.machine.assess import Verdict, missing_capacity, missing_readiness
from functions.domain.machine.facts import Case, Facts, Phase, StoredState, Unknown
from functions.domain.machine.restrictions import NEEDED_TO_NOTICE, Restrictions
from functions.domain.objects.resources import Node, Pod, Transition
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    LATER,
    SOON,
    AddFinalizer,
    AlertNotReplaced,
    AwaitDetach,
    AwaitReplacement,
    CloseCase,
    CompleteHook,
    DeleteNode,
    DeletePods,
    Fence,
    LeaveLoadBalancers,
    OpenCase,
    Plan,
    ReportTermination,
    Requeue,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.plans.hooks import abandon_launch
from functions.reconcile.plans.joining import has_open_join

STOPPED = Requeue(LATER, "it may be started again, or be replaced by its group")
NODE_STAYS = timedelta(minutes=1)
# After this time, only the sweep orders passes for the case, once a minute.
QUICK_FOR = timedelta(minutes=10)
# With more open cases than this, only the sweep checks whether their groups are complete.
_FEW_CASES = 10
# The same with more machines than this, because each check lists all Nodes.
_FEW_MACHINES = 500


def needs_slot(facts: Facts, policy: Policy) -> bool:
    """Return whether the clean-up of a dead worker waits for a slot.

    Slots limit what can hurt a live machine. `terminated` and `stopped` prove that none is left.
    An instance that EC2 has forgotten has no such proof.
    """
    return policy.limits_cleanups or not (facts.terminated or facts.stopped)


def plan_worker_cleanup(verdict: Verdict, facts: Facts, policy: Policy) -> Plan:
    """Plan the clean-up of a worker, which may be one of hundreds that have died together."""
    has_many_cases = isinstance(facts.stored, StoredState) and facts.stored.case_count > _FEW_CASES
    groups = () if isinstance(facts.fleet, Unknown) else facts.fleet.groups
    is_large = sum(len(group.members) for group in groups) > _FEW_MACHINES
    steps: list[Step] = []
    for step in plan_cleanup(verdict, facts).steps:
        if isinstance(step, OpenCase):
            steps.append(replace(step, needs_slot=needs_slot(facts, policy)))
        elif not ((has_many_cases or is_large) and isinstance(step, Requeue)):
            steps.append(step)
    # In a burst, the calls for lifecycle hooks need Auto Scaling's rate limit.
    if has_many_cases:
        return Plan(tuple(steps))
    of_node = (AwaitDetach, AwaitReplacement)
    return Plan(with_report(tuple(steps), of_node, verdict, facts, policy))


def with_report(
    steps: tuple[Step, ...],
    before: tuple[type, ...],
    verdict: Verdict,
    facts: Facts,
    policy: Policy,
) -> tuple[Step, ...]:
    """Tell the group of a terminated member, before the first step of one of these kinds."""
    machine, group, member = facts.instance_id, verdict.group, verdict.member
    place = next((at for at, step in enumerate(steps) if isinstance(step, before)), None)
    if place is None or not (facts.terminated and group and member and member.in_service):
        return steps
    if Restrictions.of_machine(facts, policy).on(group, machine, needs=NEEDED_TO_NOTICE):
        return steps
    report = ReportTermination(machine, group.name, "its group has not noticed its end yet")
    return (*steps[:place], report, *steps[place:])


def plan_cleanup(verdict: Verdict, facts: Facts) -> Plan:
    """Remove what is left of a dead machine, then wait until its group is complete again.

    The first pass that finds something to remove opens a case. After the clean-up, the case
    enters the phase REPLACING. It closes when the group is complete.

    A stopped machine keeps its Node and its case, because it may be started again.
    """
    case = facts.case
    cleanup = _cleanup_steps(verdict, facts)
    is_replacing = case is not None and case.phase is Phase.REPLACING
    if is_replacing and not cleanup:
        waiting = _replacing(verdict, facts) if verdict.terminated else (STOPPED,)
        revocation = _revoke_token(verdict, facts)
        return Plan((*revocation, *_requeue_if_recent(waiting, facts)))
    if not case and not cleanup:
        return Plan(_revoke_token(verdict, facts))

    steps: list[Step] = []
    if not case:
        node_name = facts.node.name if isinstance(facts.node, Node) else None
        group_name = verdict.group.name if verdict.group else None
        steps.append(OpenCase(facts.instance_id, group_name, node_name, verdict.reason))
    steps += cleanup
    if not verdict.terminated:
        steps.append(AwaitReplacement(facts.instance_id, "a stopped machine needs nothing more"))
        requeue = _requeue_if_recent((STOPPED,), facts)
        return Plan((*steps, *requeue))
    steps.append(AwaitReplacement(facts.instance_id, "nothing is left of it in the cluster"))
    steps += _revoke_token(verdict, facts)
    if is_replacing and isinstance(facts.node, Node):
        stays = f"Node {facts.node.name} is being deleted; if it stays, check its finalizers"
        check_again = Requeue(NODE_STAYS, stays)
        steps += _requeue_if_recent((check_again,), facts)
    else:
        incomplete = Requeue(SOON, "its group may not be complete yet")
        steps += _requeue_if_recent((incomplete,), facts)
    return Plan(tuple(steps))


def _requeue_if_recent(steps: tuple[Step, ...], facts: Facts) -> tuple[Step, ...]:
    """Order no further pass for an old case.

    The case may last for days, and the sweep checks it every minute.
    """
    if facts.case and facts.observed_at - facts.case.opened_at >= QUICK_FOR:
        return tuple(step for step in steps if not isinstance(step, Requeue))
    return steps


def _revoke_token(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Delete the token and the bundle of a machine that has ended.

    If the instance is terminated, `mint` then also lets its join record expire.
    """
    has_lasting_record = any(join.keep_until is None for join in facts.join_records)
    if has_open_join(facts) or (verdict.terminated and has_lasting_record):
        reason = "it is stopped or terminated, so its token and bundle are deleted"
        return (RevokeJoinToken(facts.instance_id, reason),)
    return ()


def _cleanup_steps(verdict: Verdict, facts: Facts) -> list[Step]:
    """Return the steps that remove what is left of a dead machine. They come in this order:

    1. Cordon the Node and taint it out of service.
    2. Delete its pods.
    3. Deregister the instance from its load balancers.
    4. If it is terminated, wait for its volumes and delete the Node.
    5. If it is terminated or stopped, complete the lifecycle hook that holds it.

    An empty list means that nothing is left.
    """
    machine = facts.instance_id
    group = verdict.group
    case = facts.case
    node = facts.node if isinstance(facts.node, Node) else None
    steps: list[Step] = []
    if node and not (node.out_of_service and node.unschedulable):
        steps.append(Fence(node.name, node.uid, verdict.reason))
    finalizer = keep_node(facts) if verdict.terminated else ()
    steps += finalizer
    if node:
        unfinished = (pod for pod in facts.known_pods if not pod.finished)
        pods = tuple(pod for pod in unfinished if not _created_after_death(pod, case))
        if pods:
            steps.append(DeletePods(node.name, pods, "their machine is dead"))
    is_cleaned = case is not None and case.phase is Phase.REPLACING
    in_rotation = verdict.member is not None and not verdict.member.out_of_rotation
    may_serve = steps or (in_rotation and not is_cleaned)
    if group and group.load_balancers and may_serve:
        steps.append(
            LeaveLoadBalancers(
                machine,
                group.load_balancers,
                "it cannot answer requests",
                may_still_serve=False,
            )
        )
    if node and verdict.terminated:
        steps.append(AwaitDetach(node.name, "its volumes must be detached first"))
        has_finalizer = node.has_volumes_finalizer or bool(finalizer)
        steps.append(DeleteNode(node.name, node.uid, verdict.reason, has_finalizer))
    if not verdict.terminated and not facts.stopped:
        return steps
    if group and verdict.waits_in_hook(Transition.TERMINATING):
        steps.append(
            CompleteHook(machine, group.name, Transition.TERMINATING, "nothing of it is left")
        )
    steps += abandon_launch(verdict, facts, "it died before it joined")
    return steps


def keep_node(facts: Facts) -> tuple[AddFinalizer, ...]:
    """Return the step that keeps the Node of an instance which is certain to be terminated."""
    node = facts.node
    if not isinstance(node, Node) or not node.has_volumes_attached:
        return ()
    if node.has_volumes_finalizer or node.deleted_at:
        return ()
    return (AddFinalizer(node.name, node.uid, "a cloud controller may delete it too early"),)


def _created_after_death(pod: Pod, case: Case | None) -> bool:
    """Return whether the pod was created after the machine had died, so that it never ran.

    DaemonSets that tolerate all taints create such pods again and again.
    """
    if case is None or pod.created_at is None:
        return False
    return pod.is_daemonset and pod.created_at > case.opened_at


def _replacing(verdict: Verdict, facts: Facts) -> tuple[Step, ...]:
    """Return the steps for a machine of which nothing is left, until its group is complete.

    The case closes when the group has its desired capacity in service, and all its Nodes are Ready.
    Without a group, it closes at once, because nothing replaces the machine.
    """
    machine = facts.instance_id
    group = verdict.group
    if facts.is_user_provisioned:
        reason = "it was in no group, so nothing replaces it"
        return (
            AlertNotReplaced(machine, verdict.reason),
            CloseCase(machine, reason, archives_instance=True),
        )
    if group is None:
        reason = "its group is gone, so nothing replaces it"
        return (CloseCase(machine, reason, archives_instance=True),)
    if missing := missing_capacity(group):
        return (Requeue(SOON, missing),)
    if isinstance(facts.nodes_ready, Unknown):
        return (Requeue(LATER, facts.nodes_ready.reason),)
    if missing := missing_readiness(group, facts.nodes_ready):
        return (Requeue(SOON, missing),)
    in_service = sum(member.in_service for member in group.members)
    reason = f"{group.name} is complete: {in_service} machines in service and Ready"
    return (CloseCase(machine, reason, archives_instance=True),)
