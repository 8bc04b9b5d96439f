"""Carry out a plan step by step, and report how far it got."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import assert_never

from functions.domain.disruption.gate import Permit
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.objects.history import FailedCall
from functions.domain.objects.resources import Node, Pod
from functions.errors import ConfigurationError, FailureKind, RefusedError, RetryableError
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    AddFinalizer,
    AdmitToEtcd,
    AlertDrainTimedOut,
    AlertLaunchFailed,
    AlertNoPlace,
    AlertNoSuccessor,
    AlertNotReplaced,
    AlertUnrepairable,
    ApproveCertificates,
    AwaitDetach,
    AwaitReplacement,
    BlockedByEtcd,
    CloseCase,
    CompleteHook,
    Cordon,
    CordonUnreachable,
    DeleteJoinCertificates,
    DeleteNode,
    DeletePods,
    DeleteRemainingPods,
    DeleteRepairRecord,
    EndAdmission,
    Evict,
    ExtendJoinDeadline,
    Fence,
    Heartbeat,
    IssueJoinToken,
    JoinLoadBalancers,
    KeepWorker,
    LaunchSuccessor,
    LeaveLoadBalancers,
    MarkPods,
    MoveEtcdLeader,
    MovePods,
    NoteKubeletReturn,
    OpenCase,
    Plan,
    RebootInstance,
    RecordFailedLaunch,
    RecordRebalanceNotice,
    RecordUnhealthy,
    RemoveEtcdMember,
    RemoveMarks,
    ReplaceInstance,
    ReportTermination,
    Requeue,
    ResetFailedLaunches,
    RestartService,
    RevokeJoinToken,
    SaveLocalVolumes,
    ShiftLaunches,
    Step,
    StopDrain,
    SuspendLaunches,
    TakeSnapshot,
    UnmarkPods,
    UploadJoinCertificates,
    WaitForTargets,
    WaitForVolumes,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps import (
    cases,
    drain,
    etcd,
    hooks,
    joining,
    load_balancers,
    marks,
    node,
    repair,
    snapshots,
    terminate,
    volumes,
)
from functions.reconcile.steps.alerts import WatchedAlerts
from functions.reconcile.steps.results import Failed, MustWait, Unchanged
from functions.settings import Settings

_NEWLY_DELETED = timedelta(seconds=10)
_ONLY_ALERT = (
    AlertDrainTimedOut | AlertNoPlace | AlertNoSuccessor | AlertUnrepairable | BlockedByEtcd
)


@dataclass(frozen=True)
class CompletedStep:
    """One step that was carried out, and when it ended."""

    step: Step
    at: datetime


READING = "Read"
"""Stands for the step if a pass could not read a fact."""


@dataclass(frozen=True)
class Failure:
    """A call that has failed. `step` is the name of its step, or READING."""

    step: str
    cause: str
    kind: FailureKind = FailureKind.OTHER

    @classmethod
    def of_reading(cls, unread: Unknown | None) -> Failure | None:
        return cls(READING, unread.reason, unread.kind) if unread else None

    def to_entry(self) -> FailedCall:
        return {"step": self.step, "cause": self.cause, "kind": self.kind.value}


@dataclass(frozen=True)
class PassResult:
    """How far a plan got.

    `requeue_after` is None if no further pass is needed. `failed` means that a call failed.
    `refused` means that another machine or pass holds what a step needs, such as a slot.
    `waits_in` names the step that waits for something else, such as a disruption budget.
    `failure` is the call or the read that has ended the pass.
    `failed_steps` are for the history only. They do not make the pass count as failed. So are the
    `removed` pods, each with the time at which it was evicted, deleted or marked.
    """

    completed: tuple[CompletedStep, ...]
    requeue_after: timedelta | None = None
    reason: str = ""
    failed: bool = False
    refused: bool = False
    waits_in: str = ""
    failure: Failure | None = None
    failed_steps: tuple[Failure, ...] = ()
    removed: tuple[tuple[Pod, datetime], ...] = field(default=(), compare=False)

    @property
    def is_waiting(self) -> bool:
        return bool(self.waits_in)


class HoldExpiredError(RetryableError):
    """SQS may soon deliver the messages again, so no step may begin at `now`."""

    def __init__(self, reason: str, now: datetime) -> None:
        super().__init__(reason)
        self.now = now


def time_for_step(held_now: Callable[[], datetime], clock: Callable[[], datetime]) -> datetime:
    """Return the time of `MessageHold.now`. If it refuses, raise HoldExpiredError."""
    try:
        return held_now()
    except RetryableError as error:
        raise HoldExpiredError(str(error), clock()) from error


def time_for_record(clock: Callable[[], datetime]) -> datetime:
    """Return the time even if the hold has expired, so that finished steps can be recorded."""
    try:
        return clock()
    except HoldExpiredError as expired:
        return expired.now


def execute(
    plan: Plan,
    facts: Facts,
    ports: Ports,
    settings: Settings,
    clock: Callable[[], datetime],
    *,
    permit: Permit | None = None,
    last_begin: datetime | None = None,
) -> PassResult:
    """Run the steps in order until one must wait or fails.

    A failed call ends the pass, never the case. The next pass reads everything again. A step that
    has changed nothing is left out of `PassResult.completed`. No step begins after `last_begin`.
    A reboot or a replacement is refused without the gate's `permit`.
    """
    done: list[CompletedStep] = []
    failures: list[Failure] = []
    removed: list[tuple[Pod, datetime]] = []

    def result(after: timedelta | None = None, reason: str = "") -> PassResult:
        return PassResult(
            tuple(done), after, reason, failed_steps=tuple(failures), removed=tuple(removed)
        )

    answers = drain.EvictionAnswers()
    for step in plan.steps:
        if isinstance(step, Requeue):
            return replace(result(step.after, step.reason), failure=Failure.of_reading(step.unread))
        if last_begin and time_for_record(clock) > last_begin:
            return result(IMMEDIATELY, f"no time is left for {step.NAME}")
        alerts = WatchedAlerts(ports.alerts)
        used = replace(ports, alerts=alerts) if isinstance(step, _ONLY_ALERT) else ports
        try:
            at = clock()
            outcome = _run_step(step, facts, permit, used, settings, at, answers=answers)
        except RefusedError as error:
            # If the repair of an unhealthy machine is refused, wait for the sweep. Each pass for a
            # repair reads the whole cluster, which is expensive.
            after = None if plan.repair_action else LATER
            reason = f"{step.NAME} is refused: {error}"
            return replace(result(after, reason), refused=True)
        except (RetryableError, ConfigurationError) as error:
            reason = f"{step.NAME} failed: {error}"
            failure = Failure(step.NAME, str(error), error.kind)
            return replace(result(LATER, reason), failed=True, failure=failure)
        if not isinstance(outcome, Unchanged):
            # Each pass deletes a pod again while a finalizer keeps it.
            pods = _pods_removed_by(step, answers)
            removed += ((pod, at) for pod in pods if at - (pod.deleted_at or at) < _NEWLY_DELETED)
        if failed := outcome if isinstance(outcome, Failed) else alerts.failed:
            failures.append(Failure(step.NAME, failed.cause, failed.kind))
        if isinstance(outcome, MustWait):
            waiting = replace(result(outcome.after, outcome.reason), waits_in=step.NAME)
            return replace(waiting, failure=Failure.of_reading(outcome.unread))
        if outcome is None:
            done.append(CompletedStep(step, time_for_record(clock)))
            ports.log.info("step", step=step.NAME, reason=step.reason)
    return result()


def _pods_removed_by(step: Step, answers: drain.EvictionAnswers) -> list[Pod]:
    if isinstance(step, Evict):
        blocked = {one.pod.uid for one in answers.blocked}
        return [pod for pod in step.pods if pod.uid not in blocked]
    if isinstance(step, DeletePods | DeleteRemainingPods | MovePods | MarkPods):
        return list(step.pods)
    return []


def _run_step(
    step: Step,
    facts: Facts,
    permit: Permit | None,
    ports: Ports,
    settings: Settings,
    at: datetime,
    *,
    answers: drain.EvictionAnswers,
) -> MustWait | Unchanged | None:
    """Run one step at the time `at`. The result says how the plan goes on:

    - None: the step counts as done, and goes into the history.
    - Unchanged: the step has changed nothing, and the next step runs.
    - Failed: like Unchanged, but the history gets the cause.
    - MustWait: the pass ends here, and the later steps do not run.
    """
    match step:
        case OpenCase():
            cases.open_case(step, ports, settings, at=at, returned=_was_created_again(facts))
        case Cordon():
            if step.before_reboot:
                repair.reserve_slot(facts.instance_id, ports, at, settings.max_in_flight)
            node.cordon(step, ports.kubernetes, at=at)
            drain.alert_drain_started(step, facts, ports, settings, at=at)
        case CordonUnreachable():
            node.cordon_unreachable(step, ports.kubernetes, at=at)
        case MovePods():
            ports.kubernetes.delete_pods(step.pods, grace_s=None)
        case MarkPods() | NoteKubeletReturn() | UnmarkPods():
            return marks.run(step, facts.instance_id, ports, at=at)
        case RecordRebalanceNotice():
            node.record_notice(step, ports.kubernetes)
        case Fence():
            node.fence(step, ports.kubernetes, at=at)
        case AddFinalizer():
            return node.add_finalizer(step, ports)
        case RemoveMarks():
            node.restore(step, ports.kubernetes)
            drain.alert_drain_cancelled(step, facts, ports, settings, at=at)
        case DeletePods():
            ports.kubernetes.delete_pods(step.pods, grace_s=0)
        case DeleteRemainingPods(if_refused=True):
            return drain.delete_refused_pods(step, answers, facts, ports, settings, at=at)
        case DeleteRemainingPods():
            drain.record_evicted(facts, ports, settings, at=at)
            return drain.delete_remaining_pods(step, ports, grace_s=settings.drain.grace_s)
        case LeaveLoadBalancers():
            load_balancers.deregister(step, ports, at=at)
        case JoinLoadBalancers():
            load_balancers.register(step, ports, at=at)
        case ReportTermination() | LaunchSuccessor():
            return cases.report_termination(step.instance, step.group, ports)
        case WaitForTargets():
            return load_balancers.wait_for_targets(step, ports, at=at)
        case WaitForVolumes():
            return volumes.await_evicted_volumes(step, ports, at=at)
        case AwaitDetach():
            began = _opened_at(facts)
            return volumes.await_detach(
                step, ports, opened_at=began, at=at, deadline=settings.detach_deadline
            )
        case DeleteNode():
            node.delete_node(step, ports.kubernetes)
        case StopDrain():
            drain.stop(step, facts, ports, at=at)
        case AlertNoPlace():
            return drain.alert_no_place(step, facts, ports, at=at)
        case AlertNoSuccessor():
            return drain.alert_no_successor(step, facts, ports, at=at)
        case Evict():
            drain.record_evicted(facts, ports, settings, at=at)
            drain.record_owners(step, facts, ports, at=at)
            # EC2 may report the end of a stopping machine at any moment, and its taint must not
            # wait for evictions.
            grace_s = settings.drain.grace_s
            wait = drain.evict(
                step, ports, grace_s=grace_s, briefly=facts.is_stopping, answers=answers
            )
            if wait:
                drain.alert_drain_blocked(answers, facts, ports, ends_at=step.ends_at, at=at)
            return wait
        case CompleteHook():
            return hooks.complete(step, ports)
        case SaveLocalVolumes():
            return snapshots.save(step, facts.cluster, ports, at=at)
        case KeepWorker():
            hooks.keep_worker(step, ports, at=at)
        case Heartbeat():
            return hooks.heartbeat(step, ports, at=at)
        case AlertDrainTimedOut():
            return hooks.alert_drain_timed_out(drain.with_answers(step, answers), ports, at=at)
        case IssueJoinToken():
            return joining.issue_token(step, ports, at=at)
        case RevokeJoinToken():
            return joining.revoke_token(step, ports)
        case ApproveCertificates():
            return joining.approve(step, ports, at=at)
        case AdmitToEtcd():
            return etcd.admit(step, ports, at=at, join_deadline=settings.join_deadline)
        case UploadJoinCertificates():
            return etcd.upload_certificates(step, ports, at=at)
        case DeleteJoinCertificates():
            return etcd.delete_certificates(step, ports)
        case EndAdmission():
            ports.store.end_admission(step.instance)
        case TakeSnapshot():
            return etcd.take_snapshot(step, ports, settings, at=at)
        case MoveEtcdLeader():
            return etcd.move_leader(step, ports)
        case RemoveEtcdMember():
            return etcd.remove_member(step, ports, at=at)
        case BlockedByEtcd():
            return etcd.report_blocked(step, ports, at=at)
        case ExtendJoinDeadline():
            return joining.extend_deadline(step, ports, at=at)
        case AlertLaunchFailed():
            return joining.report_failed_launch(step, ports, at=at)
        case RecordFailedLaunch():
            joining.record_failed_launch(step, ports, at=at)
        case ShiftLaunches():
            return joining.shift_launches(step, ports, at=at, suspension=settings.launch_suspension)
        case SuspendLaunches():
            return joining.suspend_launch(step, ports, at=at, lasting=settings.launch_suspension)
        case ResetFailedLaunches():
            ports.store.reset_failed_launches(step.group)
        case AwaitReplacement():
            ports.store.free_cleanup_slot(step.instance)
        case AlertNotReplaced():
            return cases.alert_not_replaced(step, ports, at=at)
        case CloseCase():
            cases.close_case(step, facts.case, ports, settings, at=at)
        case RecordUnhealthy():
            ports.store.save_repair_record(step.record, at=at)
        case DeleteRepairRecord():
            ports.store.delete_repair_record(step.instance)
        case RestartService():
            repair.restart(step, ports, at=at)
        case RebootInstance():
            repair.reboot(step, _required(permit), facts, ports, settings, at=at)
        case ReplaceInstance():
            return terminate.replace(step, _required(permit), facts, ports, settings, at=at)
        case AlertUnrepairable():
            return repair.alert_unrepairable(step, ports, at=at)
        case Requeue():
            return MustWait(step.reason, step.after)
        case _:
            assert_never(step)
    return None


def _required(permit: Permit | None) -> Permit:
    if permit is None:
        raise RefusedError("the gate has not permitted it")
    return permit


def _was_created_again(facts: Facts) -> bool:
    """Return whether the Node was created again after its case was closed.

    A Node that comes from a snapshot of etcd does not count. It has the old uid.
    """
    if facts.record is None or not facts.record.is_terminated:
        return False
    return isinstance(facts.node, Node) and facts.node.uid != facts.record.node_uid


def _opened_at(facts: Facts) -> datetime:
    """Return when the case was opened. If this pass opens it, that is the time of the facts."""
    return facts.case.opened_at if facts.case else facts.observed_at
