"""Plan the turn of a control plane that joins by the operator's own script.

Regrow cannot delay that script, because user data runs while a launch hook holds the instance. So
the hook is a signal: it ends when etcd is ready for the machine, and a script may wait for that.
The turn lasts until the machine has joined, or until its deadline.
"""

from __future__ import annotations

from datetime import timedelta

from functions.control_planes.plans.control_plane import (
    admission_of,
    release_admission,
    wait_to_join,
)
from functions.control_planes.plans.etcd_changes import cut_after_block, remove_member
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd, EtcdMember
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.resources import Group, Node, Role, Transition
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    LATER,
    SOON,
    AdmitToEtcd,
    AlertLaunchFailed,
    CompleteHook,
    EndAdmission,
    ExtendJoinDeadline,
    Plan,
    RecordFailedLaunch,
    Requeue,
    ResetFailedLaunches,
    Step,
)
from functions.reconcile.plans.hooks import heartbeats
from functions.reconcile.plans.joining import extend_deadline

_TURN_TO_JOIN = "it is its turn to join"


def is_joining(verdict: Verdict, facts: Facts, state: ControlPlaneState) -> bool:
    """A machine is in service during its turn, so its verdict alone does not tell."""
    stays = verdict.kind in (VerdictKind.HEALTHY, VerdictKind.UNHEALTHY)
    return verdict.kind is VerdictKind.JOINING or (stays and facts.instance_id in state.joining)


def plan_protected_join(
    group: Group,
    verdict: Verdict,
    facts: Facts,
    state: ControlPlaneState,
    policy: Policy,
    snapshot_every: timedelta,
) -> Plan:
    machine, now = facts.instance_id, facts.observed_at
    beats = heartbeats(verdict, facts)
    etcd, executor = state.etcd, state.queried_instance
    if isinstance(state.admission, Unknown):
        return Plan((*beats, Requeue(LATER, f"unknown: {state.admission.reason}")))
    if isinstance(etcd, Unknown) or executor is None or state.unknown_reason:
        return Plan((*beats, Requeue(LATER, f"unknown: {state.unknown_reason}", state.unread)))
    member = state.member_by_instance.get(machine)
    missing = _missing(member, facts)
    if missing is None:
        return Plan(_joined(group, verdict, facts, state))
    if state.refresh_error and verdict.waits_in_hook(Transition.LAUNCHING):
        risk = f"an instance refresh could end the next voter too early: {state.refresh_error}"
        return Plan((*beats, wait_to_join(facts, state, risk)))
    if stored := admission_of(facts, state):
        admission = stored.extended(now)
        steps = (
            *extend_deadline(admission, stored, Role.CONTROL_PLANE),
            *_release_launch(group, verdict, facts, _TURN_TO_JOIN, begins_join=True),
        )
        if now < admission.deadline:
            return Plan((*steps, Requeue(SOON, missing)))
        return Plan((*steps, *_give_up(group, facts, state, missing, snapshot_every)))
    has_begun = member is not None and member.is_joining
    if not has_begun and not verdict.waits_in_hook(Transition.LAUNCHING):
        return Plan((Requeue(LATER, f"no hook holds it, and {missing}"),))
    if blocker := _turn_blocker(etcd, facts, state, has_begun=has_begun):
        return Plan((*beats, wait_to_join(facts, state, blocker)))
    turn: Step = AdmitToEtcd(
        machine, executor, len(etcd.voters) + 1, "etcd is healthy, and it is its turn"
    )
    if has_begun:
        admission = Admission(machine, now + policy.join_deadline, now)
        turn = ExtendJoinDeadline(admission, Role.CONTROL_PLANE, "it has begun to join by itself")
        # The next pass releases the launch, if this turn was stored.
        return Plan((*beats, turn, Requeue(SOON, missing)))
    release = _release_launch(group, verdict, facts, _TURN_TO_JOIN, begins_join=True)
    return Plan((*beats, turn, *release, Requeue(SOON, missing)))


def _missing(member: EtcdMember | None, facts: Facts) -> str | None:
    """Return what the machine lacks. Its Node need not be Ready, because no other join cares."""
    if member is None:
        return "it joins by itself, and has no etcd member"
    if member.is_joining:
        return "its etcd member does not vote yet"
    if not member.responds:
        return "its etcd member does not answer"
    return None if isinstance(facts.node, Node) else "its etcd member votes, but it has no Node"


def _turn_blocker(
    etcd: Etcd, facts: Facts, state: ControlPlaneState, *, has_begun: bool
) -> str | None:
    """The number of voters does not matter, because a group may launch before it terminates."""
    if others := state.joining - {facts.instance_id}:
        return f"it waits for its turn: {', '.join(sorted(others))} is joining"
    if has_begun:
        return None
    if reason := quorum.admission_blocker(etcd, wanted=len(etcd.voters) + 1):
        return f"it waits until etcd is healthy: {reason}"
    # kubeadm refuses a Node of its name that looks Ready, and inherits the taints of any other.
    dead = [
        machine
        for machine, replacement in state.replacement_at_address.items()
        if replacement == facts.instance_id
    ]
    return f"it waits until the Node of {dead[0]} is gone, which has its address" if dead else None


def _release_launch(
    group: Group, verdict: Verdict, facts: Facts, reason: str, *, begins_join: bool = False
) -> tuple[Step, ...]:
    if not verdict.waits_in_hook(Transition.LAUNCHING):
        return ()
    return (
        CompleteHook(
            facts.instance_id, group.name, Transition.LAUNCHING, reason, begins_join=begins_join
        ),
    )


def _joined(
    group: Group, verdict: Verdict, facts: Facts, state: ControlPlaneState
) -> tuple[Step, ...]:
    reason = "it has joined"
    steps = list(_release_launch(group, verdict, facts, reason))
    if any(launch.group == group.name for launch in facts.failed_launches):
        steps.append(ResetFailedLaunches(group.name, reason))
    return (*steps, *release_admission(facts, state), Requeue(LATER, reason))


def _give_up(
    group: Group, facts: Facts, state: ControlPlaneState, missing: str, snapshot_every: timedelta
) -> tuple[Step, ...]:
    """End the turn. A voter stays, because the machine keeps running and may have etcd's data."""
    machine = facts.instance_id
    member = state.member_by_instance.get(machine)
    because = "it has not joined in time"
    steps: list[Step] = [
        AlertLaunchFailed(machine, group.name, missing),
        RecordFailedLaunch(machine, group.name, missing, facts.zone),
    ]
    if member and member.is_learner:
        steps += remove_member(member, state, because, snapshot_every, subject=machine, dead=False)
    return cut_after_block((*steps, EndAdmission(machine, because)))
