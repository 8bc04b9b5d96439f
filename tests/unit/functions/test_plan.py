"""Tests of which steps follow from which facts, in which order, and which steps never occur."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Unpack

import pytest
from hypothesis import assume, given, settings

from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import (
    Absent,
    Case,
    Facts,
    FailedLaunch,
    Phase,
    StoredState,
    Unknown,
)
from functions.domain.machine.interruptions import effective_notice
from functions.domain.objects.join_records import Admission, JoinState
from functions.domain.objects.notice import (
    REBALANCE_VALID_FOR,
    SPOT_NOTICE,
    Cause,
    Notice,
    ScheduledEvent,
)
from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    EXCLUDED_ANNOTATION,
    FENCED_ANNOTATION,
    JOINS_TAG,
    NOTICE_ANNOTATION,
    UNINITIALIZED_TAINT,
    Instance,
    InstanceState,
    Node,
    Role,
    Taint,
    Target,
    Transition,
)
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AddFinalizer,
    AlertDrainTimedOut,
    AlertLaunchFailed,
    ApproveCertificates,
    AwaitDetach,
    AwaitReplacement,
    BlockedByEtcd,
    CloseCase,
    CompleteHook,
    Cordon,
    CordonUnreachable,
    DeleteNode,
    DeletePods,
    DeleteRemainingPods,
    Evict,
    ExtendJoinDeadline,
    Fence,
    Heartbeat,
    IssueJoinToken,
    JoinLoadBalancers,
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
    ShiftLaunches,
    Step,
    SuspendLaunches,
    TakeSnapshot,
    UnmarkPods,
    WaitForTargets,
    WaitForVolumes,
)
from functions.reconcile.planner import make_plan
from functions.reconcile.plans.dead import NODE_STAYS
from functions.reconcile.plans.joining import SIMULTANEOUS_WITHIN, plan_failed_launch
from functions.reconcile.plans.joining import plan_join as plan_arriving
from functions.reconcile.plans.leaving import REBALANCE_SETTLE_TIME
from tests.model.builders import (
    NOW,
    ONE,
    OUT_OF_SERVICE,
    TARGET_GROUP,
    TWO,
    WORKERS,
    approval,
    case,
    facts,
    facts_but,
    fenced,
    fleet,
    group,
    instance,
    join,
    launched,
    machine,
    member,
    memory,
    node,
    pod,
    record,
)
from tests.model.changes import FactsChanges
from tests.model.strategies import FACTS

TERMINATED = instance(ONE, InstanceState.TERMINATED)
STOPPED = instance(ONE, InstanceState.STOPPED)
WAITS = fleet(group(member(ONE, "Terminating:Wait"), member(TWO)))
LEFT = fleet(group(member(TWO), desired=1))
SHORT = fleet(group(member(TWO)))
CLEANING, REPLACING = memory(case=case()), memory(case=case(phase=Phase.REPLACING))
PODS = (pod(), pod("job", finished=True))
POLICY = Policy()
SERVES = (Target(TARGET_GROUP),)
REQUESTS_END = (Target(TARGET_GROUP, draining=True),)
SPOT = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
REBALANCE = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + REBALANCE_VALID_FOR)
ADVISED = node(annotations={NOTICE_ANNOTATION: REBALANCE.to_json()})
LAUNCHING = fleet(group(member(ONE, "Pending:Wait"), member(TWO)))
ENDING = replace(pod("db-0"), is_terminating=True)
TEN_MINUTES_AGO = NOW - timedelta(minutes=10)
STAYS = (replace(pod("proxy"), is_daemonset=True), replace(pod("static"), is_static=True))


def draining(since: timedelta = timedelta(minutes=1)) -> Node:
    marks = {
        CORDONED_ANNOTATION: "",
        DRAINING_ANNOTATION: (NOW - since).isoformat(),
        EXCLUDED_ANNOTATION: "",
    }
    return node(unschedulable=True, annotations=marks)


def told(notice: Notice, *, drains: bool = True) -> Node:
    """Return the Node of a machine after a pass has acted on its notice."""
    base = draining() if drains else node(unschedulable=True, annotations={CORDONED_ANNOTATION: ""})
    return replace(base, annotations=base.annotations | {NOTICE_ANNOTATION: notice.to_json()})


def spot(**changes: Unpack[FactsChanges]) -> Facts:
    return facts_but(changes, instance=instance(is_spot=True), announced=SPOT)


def maintenance(at: datetime) -> Notice:
    return Notice(Cause.MAINTENANCE, "instance-reboot", NOW, at)


def planned(begins: datetime, *, description: str = "", **changes: Unpack[FactsChanges]) -> Facts:
    event = ScheduledEvent("instance-reboot", begins, description)
    return facts_but(changes, announced=maintenance(begins), scheduled_events=(event,))


def arriving(**changes: Any) -> Facts:
    """Return the facts of a worker that waits in its launch hook.

    It was launched half a minute ago and has no Node.
    """
    whole: dict[str, Any] = {"instance": launched(), "fleet": LAUNCHING, "node": Absent()}
    seen = facts(**whole | changes)
    if isinstance(seen.stored, Unknown) or not isinstance(seen.instance, Instance):
        return seen
    admission = Admission(ONE, seen.instance.launched_at + POLICY.join_deadline, NOW)
    return replace(seen, stored=replace(seen.stored, admission=admission))


COUNTED = FailedLaunch(WORKERS, ONE)
BY_ITSELF = fleet(group(member(ONE, "Pending:Wait"), tags={JOINS_TAG: "by-itself"}))
OWN_NODE = node(name="ip-10-77-1-1", provider_id="", created_at=NOW)
GIVEN_UP_AFTER = POLICY.join_deadline + SIMULTANEOUS_WITHIN


def given_up(*others: str, **changes: Any) -> Facts:
    """Return the facts of a worker that has not joined in time.

    Its failed launch is recorded. Each group name in `others` adds another failed launch.
    """
    abandoned = tuple(
        FailedLaunch(group_name, machine(number))
        for number, group_name in enumerate(others, start=100)
    )
    memory_ = memory(
        joins=(join(launched_at=NOW - GIVEN_UP_AFTER),), failed_launches=(COUNTED, *abandoned)
    )
    return arriving(**{"instance": launched(age=GIVEN_UP_AFTER), "stored": memory_} | changes)


STANDBY = fleet(group(member(ONE, "Standby"), member(TWO)))

PLANS: dict[str, tuple[Facts, list[type[Step]]]] = {
    "runs again on standby": (
        facts(fleet=STANDBY, node=fenced(), stored=CLEANING),
        [RemoveMarks, CloseCase],
    ),
    "on standby, and nothing was done to it": (facts(fleet=STANDBY), []),
    "starts again on standby": (
        facts(fleet=STANDBY, node=fenced(), instance=instance(state=InstanceState.PENDING)),
        [],
    ),
    "just terminated": (
        facts(instance=TERMINATED, fleet=WAITS, pods=PODS, attachments=("csi-1",)),
        [
            OpenCase,
            Fence,
            DeletePods,
            LeaveLoadBalancers,
            AwaitDetach,
            DeleteNode,
            CompleteHook,
            AwaitReplacement,
            Requeue,
        ],
    ),
    "terminated, its group has not noticed": (
        facts(instance=TERMINATED, pods=PODS),
        [
            OpenCase,
            Fence,
            DeletePods,
            LeaveLoadBalancers,
            ReportTermination,
            AwaitDetach,
            DeleteNode,
            AwaitReplacement,
            Requeue,
        ],
    ),
    "terminated, fenced, volumes attached": (
        facts(instance=TERMINATED, node=fenced(), attachments=("csi-1",), stored=CLEANING),
        [LeaveLoadBalancers, ReportTermination, AwaitDetach, DeleteNode, AwaitReplacement, Requeue],
    ),
    "terminated, fenced but schedulable again": (
        facts(instance=TERMINATED, node=fenced(unschedulable=False), stored=CLEANING),
        [
            Fence,
            LeaveLoadBalancers,
            ReportTermination,
            AwaitDetach,
            DeleteNode,
            AwaitReplacement,
            Requeue,
        ],
    ),
    "terminated, Node gone, waits in its hook": (
        facts(instance=TERMINATED, node=Absent(), fleet=WAITS, stored=CLEANING),
        [LeaveLoadBalancers, CompleteHook, AwaitReplacement, Requeue],
    ),
    "terminated, nothing left, the pass before was killed": (
        facts(instance=TERMINATED, node=Absent(), fleet=SHORT, stored=CLEANING),
        [AwaitReplacement, Requeue],
    ),
    "only finished pods": (
        facts(
            instance=TERMINATED,
            fleet=LEFT,
            pods=(pod("job", finished=True),),
            node=fenced(),
            stored=CLEANING,
        ),
        [AwaitDetach, DeleteNode, AwaitReplacement, Requeue],
    ),
    "no target groups": (
        facts(instance=TERMINATED, fleet=fleet(group(member(ONE), member(TWO), target_groups=()))),
        [
            OpenCase,
            Fence,
            ReportTermination,
            AwaitDetach,
            DeleteNode,
            AwaitReplacement,
            Requeue,
        ],
    ),
    "its group is gone": (
        facts(instance=TERMINATED, fleet=fleet(group(name="other"))),
        [OpenCase, Fence, AwaitDetach, DeleteNode, AwaitReplacement, Requeue],
    ),
    "terminated, never joined, waits in its hook": (
        facts(instance=TERMINATED, node=Absent(), fleet=WAITS),
        [OpenCase, LeaveLoadBalancers, CompleteHook, AwaitReplacement, Requeue],
    ),
    "terminated long ago, nothing left, no case": (
        facts(instance=TERMINATED, node=Absent(), fleet=LEFT),
        [],
    ),
    "being replaced, the group is short": (
        facts(instance=TERMINATED, node=Absent(), fleet=SHORT, stored=REPLACING),
        [Requeue],
    ),
    "being replaced, its group still lists it": (
        facts(instance=TERMINATED, node=Absent(), stored=REPLACING, nodes_ready={TWO: True}),
        [Requeue],
    ),
    "being replaced, and only now its hook waits": (
        facts(instance=TERMINATED, node=Absent(), fleet=WAITS, stored=REPLACING),
        [CompleteHook, AwaitReplacement, Requeue],
    ),
    "being replaced, the new Node is not Ready": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=LEFT,
            stored=REPLACING,
            nodes_ready={TWO: False},
        ),
        [Requeue],
    ),
    "being replaced, the Nodes cannot be listed": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=LEFT,
            stored=REPLACING,
            nodes_ready=Unknown("no answer"),
        ),
        [Requeue],
    ),
    "replaced, and its Node is still there": (
        facts(instance=TERMINATED, fleet=LEFT, stored=REPLACING, nodes_ready={TWO: True}),
        [Fence, LeaveLoadBalancers, AwaitDetach, DeleteNode, AwaitReplacement, Requeue],
    ),
    "replaced": (
        facts(instance=TERMINATED, node=Absent(), fleet=LEFT, stored=REPLACING),
        [CloseCase],
    ),
    "replaced, EC2 has forgotten it": (
        facts(
            instance=Absent(), node=Absent(), fleet=LEFT, stored=replace(REPLACING, record=record())
        ),
        [CloseCase],
    ),
    "its group went while it was being replaced": (
        facts(
            instance=TERMINATED, node=Absent(), fleet=fleet(group(name="other")), stored=REPLACING
        ),
        [CloseCase],
    ),
    "being replaced, the group is short, and many others are dead": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=SHORT,
            stored=replace(REPLACING, case_count=11),
        ),
        [],
    ),
    "being replaced, the group is short, and one other is dead": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=SHORT,
            stored=replace(REPLACING, in_flight=frozenset({ONE, TWO})),
        ),
        [Requeue],
    ),
    "being replaced for ten minutes, the group is short": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=SHORT,
            stored=memory(case=case(phase=Phase.REPLACING, opened_at=TEN_MINUTES_AGO)),
        ),
        [],
    ),
    "replaced after ten minutes": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=LEFT,
            stored=memory(case=case(phase=Phase.REPLACING, opened_at=TEN_MINUTES_AGO)),
        ),
        [CloseCase],
    ),
    "being replaced, its join record has no expiry yet": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=SHORT,
            stored=replace(REPLACING, joins=(join(state=JoinState.ENDED),)),
        ),
        [RevokeJoinToken, Requeue],
    ),
    "being cleaned up, its join record has no expiry yet": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=SHORT,
            stored=replace(CLEANING, joins=(join(state=JoinState.ENDED),)),
        ),
        [AwaitReplacement, RevokeJoinToken, Requeue],
    ),
    "stopped": (
        facts(instance=STOPPED, pods=PODS),
        [OpenCase, Fence, DeletePods, LeaveLoadBalancers, AwaitReplacement, Requeue],
    ),
    "stopped, waits in its hook": (
        facts(instance=STOPPED, fleet=WAITS, node=fenced(), stored=CLEANING),
        [LeaveLoadBalancers, CompleteHook, AwaitReplacement, Requeue],
    ),
    "stopped, all done": (facts(instance=STOPPED, node=fenced(), stored=REPLACING), [Requeue]),
    "runs again after all was done": (
        facts(node=fenced(), stored=REPLACING),
        [JoinLoadBalancers, RemoveMarks, CloseCase],
    ),
    "runs again": (
        facts(node=fenced(), stored=CLEANING),
        [JoinLoadBalancers, RemoveMarks, CloseCase],
    ),
    "runs again, and the operator has stopped registrations": (
        facts(
            node=fenced(),
            stored=CLEANING,
            fleet=fleet(
                group(
                    member(ONE), member(TWO), suspended_processes=frozenset({"AddToLoadBalancer"})
                )
            ),
        ),
        [RemoveMarks, CloseCase],
    ),
    "starts again": (
        facts(instance=instance(ONE, InstanceState.PENDING), node=fenced(), stored=CLEANING),
        [Requeue],
    ),
    "runs again, its group is gone": (
        facts(node=fenced(), stored=CLEANING, fleet=fleet(group(name="other"))),
        [RemoveMarks, CloseCase],
    ),
    "goes on in service, it was leaving by its state and is not": (
        facts(node=draining()),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "runs by an answer that may be older than its drain": (
        facts(node=draining(timedelta(seconds=2))),
        [Requeue],
    ),
    "runs by an answer that may be older than its fence": (
        facts(node=fenced(annotations={FENCED_ANNOTATION: NOW.isoformat()})),
        [Requeue],
    ),
    "runs, drained by us, its group no longer lists it": (facts(node=draining(), fleet=LEFT), []),
    "runs again, restored already, or with another Node": (
        facts(stored=CLEANING),
        [JoinLoadBalancers, CloseCase],
    ),
    "runs again, its Node is away": (facts(node=Absent(), stored=CLEANING), [Requeue]),
    "shutting down": (
        facts(instance=instance(ONE, InstanceState.SHUTTING_DOWN), targets=SERVES),
        [Cordon, LeaveLoadBalancers, Requeue],
    ),
    "shutting down, cordoned by the operator": (
        facts(instance=instance(ONE, InstanceState.SHUTTING_DOWN), node=node(unschedulable=True)),
        [Cordon, Requeue],
    ),
    "shutting down, cordoned by us": (
        facts(instance=instance(ONE, InstanceState.SHUTTING_DOWN), node=draining()),
        [Requeue],
    ),
    "shutting down with pods": (
        facts(instance=instance(ONE, InstanceState.SHUTTING_DOWN), pods=PODS),
        [Cordon, Requeue],
    ),
    "its group terminates it while it runs, nothing on it": (
        facts(fleet=WAITS, pods=STAYS),
        [Heartbeat, Cordon, Requeue],
    ),
    "its group terminates it, pods on it": (
        facts(fleet=WAITS, pods=PODS, targets=SERVES),
        [Heartbeat, Cordon, LeaveLoadBalancers, Requeue],
    ),
    "cordoned, with pods on it": (
        facts(fleet=WAITS, node=draining(), pods=PODS),
        [Heartbeat, Evict, Requeue],
    ),
    "cordoned, its requests may finish": (
        facts(fleet=WAITS, node=draining(), pods=PODS, targets=REQUESTS_END),
        [Heartbeat, Requeue],
    ),
    "its requests have had their share of the time": (
        facts(fleet=WAITS, node=draining(timedelta(minutes=20)), pods=PODS, targets=REQUESTS_END),
        [Heartbeat, Evict, Requeue],
    ),
    "cordoned, and somebody has registered it as a target again": (
        facts(fleet=WAITS, node=draining(), pods=PODS, targets=SERVES),
        [Heartbeat, LeaveLoadBalancers, Requeue],
    ),
    "its load balancers cannot be asked at first": (
        facts(fleet=WAITS, pods=PODS, targets=Unknown("no answer")),
        [Heartbeat, Cordon, LeaveLoadBalancers, Requeue],
    ),
    "its load balancers cannot be asked": (
        facts(fleet=WAITS, node=draining(), pods=PODS, targets=Unknown("no answer")),
        [Heartbeat, Requeue],
    ),
    "its load balancers cannot be asked for long": (
        facts(
            fleet=WAITS,
            node=draining(timedelta(minutes=20)),
            pods=PODS,
            targets=Unknown("no answer"),
        ),
        [Heartbeat, Evict, Requeue],
    ),
    "AWS interrupts it in two minutes": (
        spot(pods=PODS, targets=SERVES),
        [Cordon, LeaveLoadBalancers, Requeue],
    ),
    "AWS interrupts it, cordoned": (spot(node=told(SPOT), pods=PODS), [Evict, Requeue]),
    "AWS interrupts it, after only a rebalance notice": (
        spot(node=told(REBALANCE, drains=False), pods=PODS),
        [Cordon, Requeue],
    ),
    "AWS interrupts it, empty": (spot(node=told(SPOT), pods=STAYS), []),
    "AWS interrupts it in ten seconds": (
        spot(observed_at=SPOT.until - timedelta(seconds=10), node=told(SPOT), pods=PODS),
        [Evict, DeleteRemainingPods, Evict, AlertDrainTimedOut],
    ),
    "AWS interrupts it, and its group terminates it": (
        spot(fleet=WAITS, node=told(SPOT), pods=STAYS),
        [Heartbeat, Requeue],
    ),
    "AWS interrupts it in ten seconds, and its group terminates it": (
        spot(
            observed_at=SPOT.until - timedelta(seconds=10), fleet=WAITS, node=told(SPOT), pods=PODS
        ),
        [Evict, DeleteRemainingPods, Evict, AlertDrainTimedOut, Requeue],
    ),
    "AWS was to take it, and has not": (
        spot(observed_at=SPOT.until + timedelta(minutes=10), node=told(SPOT), pods=PODS),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "AWS takes what is no Spot machine": (facts(announced=SPOT), []),
    "AWS interrupts it while it joins": (
        spot(fleet=LAUNCHING, node=Absent(), stored=memory(joins=(join(),))),
        [RevokeJoinToken, Requeue],
    ),
    "AWS advises to leave it": (
        spot(announced=REBALANCE, pods=PODS),
        [RecordRebalanceNotice, Requeue],
    ),
    "AWS advises to leave it, and others take pods": (
        spot(announced=None, node=ADVISED, other_workers=frozenset({TWO}), pods=PODS),
        [Cordon],
    ),
    "AWS advises to leave it, and no other takes pods": (
        spot(announced=None, node=ADVISED, other_workers=frozenset()),
        [],
    ),
    "AWS advises to leave it, and it is unknown who takes pods": (
        spot(announced=None, node=ADVISED),
        [],
    ),
    "AWS takes what it has just advised to leave": (
        spot(node=ADVISED, other_workers=frozenset(), pods=PODS),
        [Cordon, Requeue],
    ),
    "AWS has advised to leave it, and no other takes pods any more": (
        spot(announced=None, node=told(REBALANCE, drains=False), other_workers=frozenset()),
        [RemoveMarks],
    ),
    "AWS has advised to leave it, it was drained, and no other takes pods any more": (
        spot(announced=None, node=told(REBALANCE), other_workers=frozenset()),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "AWS interrupts it, and no other takes pods": (
        spot(node=told(SPOT), other_workers=frozenset(), pods=STAYS),
        [],
    ),
    "AWS has advised to leave it": (
        spot(announced=None, node=told(REBALANCE, drains=False), pods=PODS),
        [],
    ),
    "AWS had advised to leave it": (
        spot(announced=None, observed_at=REBALANCE.until, node=told(REBALANCE, drains=False)),
        [RemoveMarks],
    ),
    "AWS advises to leave it while it joins": (
        arriving(instance=launched(is_spot=True), announced=REBALANCE),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "EC2 reboots it next week": (planned(NOW + timedelta(days=7)), []),
    "EC2 reboots it in an hour": (planned(NOW + timedelta(hours=1), pods=PODS), [Cordon, Requeue]),
    "EC2 reboots it in an hour, drained": (
        planned(
            NOW + timedelta(hours=1), node=told(maintenance(NOW + timedelta(hours=1))), pods=STAYS
        ),
        [],
    ),
    "EC2 has rebooted it": (
        planned(NOW, description="[Completed] done", node=told(maintenance(NOW)), pods=PODS),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "EC2 does not reboot it after all": (
        planned(NOW, description="[Canceled] not needed", node=told(maintenance(NOW)), pods=PODS),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "EC2 no longer says that it reboots it": (
        facts(scheduled_events=(), node=told(maintenance(NOW)), pods=PODS),
        [JoinLoadBalancers, RemoveMarks],
    ),
    "EC2 does not say whether it reboots it": (
        facts(
            scheduled_events=Unknown("no answer"), node=told(maintenance(NOW + timedelta(hours=1)))
        ),
        [],
    ),
    "Health speaks of what EC2 does not know": (
        facts(announced=maintenance(NOW), scheduled_events=()),
        [],
    ),
    "in standby": (facts(fleet=fleet(group(member(ONE, "Standby"), member(TWO))), pods=PODS), []),
    "in standby, its token is still there": (
        facts(
            fleet=fleet(group(member(ONE, "Standby"), member(TWO))), stored=memory(joins=(join(),))
        ),
        [RevokeJoinToken],
    ),
    "in standby and stopped": (
        facts(
            instance=STOPPED,
            fleet=fleet(group(member(ONE, "Standby"), member(TWO))),
            node=node(ready=False),
        ),
        [],
    ),
    "in standby and stopped, pods on it": (
        facts(instance=STOPPED, fleet=fleet(group(member(ONE, "Standby"), member(TWO))), pods=PODS),
        [OpenCase, Fence, DeletePods, LeaveLoadBalancers, AwaitReplacement, Requeue],
    ),
    "in standby and stopped, pods taken off": (
        facts(
            instance=STOPPED,
            fleet=fleet(group(member(ONE, "Standby"), member(TWO))),
            node=fenced(),
            stored=REPLACING,
        ),
        [CloseCase],
    ),
    "back from standby": (facts(node=fenced()), [JoinLoadBalancers, RemoveMarks]),
    "in the warm pool, stopped": (
        facts(
            instance=STOPPED,
            fleet=fleet(group(member(ONE, "Warmed:Stopped"), member(TWO))),
            node=node(ready=False),
        ),
        [],
    ),
    "leaves the warm pool for good": (
        facts(fleet=fleet(group(member(ONE, "Warmed:Terminating:Wait"), member(TWO)))),
        [CompleteHook],
    ),
    "terminated in the warm pool": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=fleet(group(member(ONE, "Warmed:Terminated"), member(TWO))),
        ),
        [],
    ),
    "drained, one pod is still ending": (
        facts(fleet=WAITS, node=draining(), pods=(ENDING, *STAYS)),
        [Heartbeat, Requeue],
    ),
    "drained but for a finished pod": (
        facts(fleet=WAITS, node=draining(), pods=(*STAYS, pod("job", finished=True))),
        [
            Heartbeat,
            Evict,
            WaitForTargets,
            WaitForVolumes,
            CompleteHook,
            Requeue,
        ],
    ),
    "drained": (
        facts(fleet=WAITS, node=draining(), pods=STAYS),
        [Heartbeat, WaitForTargets, WaitForVolumes, CompleteHook, Requeue],
    ),
    "being drained, its pods cannot be listed": (
        facts(fleet=WAITS, node=draining(), pods=Unknown("no answer")),
        [Heartbeat, Requeue],
    ),
    "being drained for too long": (
        facts(fleet=WAITS, node=draining(timedelta(minutes=61)), pods=PODS),
        [
            Evict,
            DeleteRemainingPods,
            Evict,
            AlertDrainTimedOut,
            CompleteHook,
            Requeue,
        ],
    ),
    "drained for too long with no hook that holds it": (
        facts(
            instance=instance(ONE, InstanceState.STOPPING),
            node=draining(timedelta(minutes=61)),
            pods=PODS,
        ),
        [Evict, Requeue],
    ),
    "terminated by its group before it had a Node": (
        facts(fleet=WAITS, node=Absent()),
        [Heartbeat, CompleteHook, Requeue],
    ),
    "terminated by its group while it was joining": (
        facts(fleet=WAITS, node=Absent(), stored=memory(joins=(join(),))),
        [Heartbeat, RevokeJoinToken, CompleteHook, Requeue],
    ),
    "just launched": (arriving(), [Heartbeat, IssueJoinToken, Requeue]),
    "launched, not yet in its hook": (
        arriving(fleet=fleet(group(member(ONE, "Pending"), member(TWO)))),
        [IssueJoinToken, Requeue],
    ),
    "launched into a group without a hook": (arriving(fleet=fleet()), [IssueJoinToken, Requeue]),
    "in service for long without a Node": (facts(node=Absent()), []),
    "on its way into a warm pool": (
        arriving(fleet=fleet(group(member(ONE, "Warmed:Pending:Wait")))),
        [CompleteHook],
    ),
    "minting was cut short": (
        arriving(stored=memory(joins=(join(state=JoinState.MINTING),))),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "has its token": (
        arriving(stored=memory(joins=(join(),))),
        [Heartbeat, ApproveCertificates, Requeue],
    ),
    "its token is about to run out": (
        arriving(stored=memory(joins=(join(token_expires_at=NOW + timedelta(seconds=59)),))),
        [Heartbeat, ApproveCertificates, IssueJoinToken, Requeue],
    ),
    "its token has a minute left": (
        arriving(stored=memory(joins=(join(token_expires_at=NOW + timedelta(seconds=60)),))),
        [Heartbeat, ApproveCertificates, IssueJoinToken, Requeue],
    ),
    "has a token of an earlier launch": (
        arriving(stored=memory(joins=(join(launched_at=NOW - timedelta(days=1)),))),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "its Node is there and not Ready": (
        arriving(node=node(ready=False), stored=memory(joins=(join(),))),
        [Heartbeat, ApproveCertificates, Requeue],
    ),
    "its Node is Ready and names no instance": (
        arriving(node=node(provider_id=""), stored=memory(joins=(join(),))),
        [Heartbeat, ApproveCertificates, Requeue],
    ),
    "joins by itself, without a Node": (arriving(fleet=BY_ITSELF), [Heartbeat, Requeue]),
    "joins by itself, its Node is not Ready": (
        arriving(fleet=BY_ITSELF, node=replace(OWN_NODE, ready=False)),
        [Heartbeat, Requeue],
    ),
    "joined by itself, its Node has no providerID": (
        arriving(fleet=BY_ITSELF, node=OWN_NODE),
        [CompleteHook, Requeue],
    ),
    "its Node has no providerID, and nothing says that it joins by itself": (
        arriving(node=OWN_NODE),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "its Node is Ready and not initialised": (
        arriving(
            node=node(taints=(Taint(UNINITIALIZED_TAINT, "NoSchedule", "true"),)),
            stored=memory(joins=(join(),)),
        ),
        [Heartbeat, ApproveCertificates, Requeue],
    ),
    "joined": (
        arriving(node=node(), stored=memory(joins=(join(),))),
        [CompleteHook, ApproveCertificates, RevokeJoinToken, Requeue],
    ),
    "joined after others were given up": (
        arriving(
            node=node(),
            stored=memory(joins=(join(),), failed_launches=(FailedLaunch(WORKERS, TWO),)),
        ),
        [
            CompleteHook,
            ResetFailedLaunches,
            ApproveCertificates,
            RevokeJoinToken,
            Requeue,
        ],
    ),
    "joined without Regrow": (arriving(node=node()), [CompleteHook, Requeue]),
    "in service, its token is still there": (
        facts(instance=launched(), stored=memory(joins=(join(),))),
        [ApproveCertificates, RevokeJoinToken, Requeue],
    ),
    "in service, its serving certificate is not asked for": (
        facts(
            instance=launched(),
            stored=memory(
                joins=(join(state=JoinState.ENDED),), approvals=(approval(client_approved_at=NOW),)
            ),
        ),
        [ApproveCertificates, Requeue],
    ),
    "in service, its client certificate is five minutes old": (
        facts(
            instance=launched(),
            stored=memory(
                joins=(join(state=JoinState.ENDED),),
                approvals=(approval(client_approved_at=NOW - timedelta(minutes=5)),),
            ),
        ),
        [ApproveCertificates, Requeue],
    ),
    "in service, what was approved is forgotten": (
        facts(instance=launched(), stored=memory(joins=(join(state=JoinState.ENDED),))),
        [],
    ),
    "in service with both certificates": (
        facts(
            instance=launched(),
            stored=memory(
                joins=(join(state=JoinState.ENDED),),
                approvals=(approval(client_approved_at=NOW, serving_approved_at=NOW),),
            ),
        ),
        [],
    ),
    "in service, and its kubelet never asks for a serving certificate": (
        facts(
            instance=launched(),
            stored=memory(
                joins=(join(state=JoinState.ENDED),),
                approvals=(approval(client_approved_at=NOW - timedelta(minutes=6)),),
            ),
        ),
        [],
    ),
    "has run for long, its token was forgotten": (
        facts(stored=memory(joins=(join(launched_at=NOW - timedelta(days=2)),))),
        [RevokeJoinToken],
    ),
    "never joined": (
        given_up(),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            CompleteHook,
            Requeue,
        ],
    ),
    "has not joined in time, which is written down before anything is ended": (
        given_up(stored=memory(joins=(join(launched_at=NOW - GIVEN_UP_AFTER),))),
        [Heartbeat, RecordFailedLaunch, Requeue],
    ),
    "its time to join is over this moment": (
        given_up(instance=launched(age=POLICY.join_deadline), stored=memory()),
        [Heartbeat, RecordFailedLaunch, Requeue],
    ),
    "others of its group may not join in time either": (
        given_up(instance=launched(age=GIVEN_UP_AFTER - timedelta(seconds=1))),
        [Heartbeat, Requeue],
    ),
    "the second in a row that never joined": (
        given_up(WORKERS, "other", "other"),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            CompleteHook,
            Requeue,
        ],
    ),
    "the third in a row that never joined": (
        given_up(WORKERS, WORKERS),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            SuspendLaunches,
            CompleteHook,
            Requeue,
        ],
    ),
    "the third in a row, and the operator has already suspended the group": (
        given_up(
            WORKERS,
            WORKERS,
            fleet=fleet(
                group(member(ONE, "Pending:Wait"), suspended_processes=frozenset({"Launch"}))
            ),
        ),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            CompleteHook,
            Requeue,
        ],
    ),
    "dead, nothing left but its token": (
        facts(instance=TERMINATED, node=Absent(), fleet=LEFT, stored=memory(joins=(join(),))),
        [RevokeJoinToken],
    ),
    "dead, nothing left but a join record without an expiry": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=LEFT,
            stored=memory(joins=(join(state=JoinState.ENDED),)),
        ),
        [RevokeJoinToken],
    ),
    "dead, and its record is to be forgotten": (
        facts(
            instance=TERMINATED,
            node=Absent(),
            fleet=LEFT,
            stored=memory(joins=(join(state=JoinState.ENDED, keep_until=NOW),)),
        ),
        [],
    ),
    "its Node is named after another instance": (
        arriving(
            node=node(TWO, provider_id=f"aws:///us-east-1a/{ONE}"), stored=memory(joins=(join(),))
        ),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "its Node says that it is another instance": (
        arriving(node=node(provider_id=f"aws:///us-east-1a/{TWO}"), stored=memory(joins=(join(),))),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "being drained since a time to come": (
        facts(fleet=WAITS, node=draining(-timedelta(hours=1)), pods=PODS),
        [Heartbeat, Cordon, Requeue],
    ),
    "never joined, and no hook holds it": (
        given_up(fleet=fleet()),
        [RevokeJoinToken, AlertLaunchFailed],
    ),
    "never joined, the table does not answer": (
        given_up(stored=Unknown("no answer")),
        [Heartbeat, IssueJoinToken, Requeue],
    ),
    "comes back from standby, and its Node does not": (
        given_up(stored=memory(record=record(age=GIVEN_UP_AFTER - timedelta(seconds=1)))),
        [Requeue],
    ),
    "never joined, and was written down when it was launched": (
        given_up(stored=memory(record=record(age=GIVEN_UP_AFTER), failed_launches=(COUNTED,))),
        [Heartbeat, AlertLaunchFailed, RecordFailedLaunch, CompleteHook, Requeue],
    ),
    "never got a token": (
        given_up(stored=memory(failed_launches=(COUNTED,))),
        [Heartbeat, AlertLaunchFailed, RecordFailedLaunch, CompleteHook, Requeue],
    ),
    "asked for what it must not have": (
        arriving(
            stored=memory(
                joins=(join(),), approvals=(approval(denial_reason="it asked to be another"),)
            )
        ),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            CompleteHook,
            Requeue,
        ],
    ),
    "asked for what it must not have, and its Node is Ready": (
        arriving(
            node=node(),
            stored=memory(
                joins=(join(),), approvals=(approval(denial_reason="it asked to be another"),)
            ),
        ),
        [
            Heartbeat,
            RevokeJoinToken,
            AlertLaunchFailed,
            RecordFailedLaunch,
            CompleteHook,
            Requeue,
        ],
    ),
    "not joined in time, but Kubernetes does not answer": (
        given_up(node=Unknown("no answer")),
        [Heartbeat, Requeue],
    ),
    "died before it joined": (
        arriving(
            instance=replace(launched(), state=InstanceState.TERMINATED),
            stored=memory(joins=(join(),)),
        ),
        [
            OpenCase,
            LeaveLoadBalancers,
            RecordFailedLaunch,
            CompleteHook,
            AwaitReplacement,
            RevokeJoinToken,
            Requeue,
        ],
    ),
    "detached from its group while it was joining": (
        facts(
            instance=launched(tags={}), fleet=LEFT, node=Absent(), stored=memory(joins=(join(),))
        ),
        [RevokeJoinToken],
    ),
    "healthy": (facts(), []),
    "healthy, cordoned by the operator": (facts(node=node(unschedulable=True)), []),
    "not managed": (facts(instance=instance(tags={}), fleet=LEFT, node=Absent()), []),
    "detached from its group while its case is open": (
        facts(instance=instance(tags={}), fleet=LEFT, node=Absent(), stored=CLEANING),
        [CloseCase],
    ),
    "undecided, EC2 does not answer": (facts(instance=Unknown("no answer")), [Requeue]),
    "undecided, its Node belongs to another machine": (
        facts(node=node(provider_id=f"aws:///us-east-1a/{TWO}")),
        [],
    ),
}


def plan_of(seen: Facts) -> Plan:
    heard = heard_of(seen)
    return make_plan(assess(heard), heard, POLICY)


def heard_of(seen: Facts) -> Facts:
    return replace(seen, notice=effective_notice(seen, POLICY))


def kind_of(seen: Facts) -> VerdictKind:
    return assess(heard_of(seen)).kind


@pytest.mark.parametrize("name", PLANS)
def test_the_steps_follow_from_the_facts_in_this_order(name: str) -> None:
    seen, steps = PLANS[name]
    assert [type(step) for step in plan_of(seen).steps] == steps


@pytest.mark.parametrize("name", PLANS)
def test_every_step_names_its_machine_group_and_node_and_gives_a_reason(name: str) -> None:
    seen = heard_of(PLANS[name][0])
    verdict, node_ = assess(seen), seen.node if isinstance(seen.node, Node) else None
    names = {
        "instance": ONE,
        "group": verdict.group.name if verdict.group else None,
        "node_name": node_.name if node_ else None,
        "node_uid": node_.uid if node_ else None,
        "load_balancers": (TARGET_GROUP,),
    }
    for step in plan_of(seen).steps:
        said = vars(step)
        assert {key: said[key] for key in names if key in said} == {
            key: names[key] for key in names if key in said
        }
        assert step.reason
        assert "None" not in step.reason


@pytest.mark.parametrize("name", PLANS)
def test_a_hook_is_changed_only_while_it_waits_and_abandoned_only_for_a_failed_launch(
    name: str,
) -> None:
    seen = heard_of(PLANS[name][0])
    verdict, steps = assess(seen), plan_of(seen).steps
    given_up_ = verdict.kind is VerdictKind.DEAD or any(
        isinstance(step, AlertLaunchFailed) for step in steps
    )
    for step in steps:
        if isinstance(step, CompleteHook | Heartbeat):
            assert verdict.waits_in_hook(step.transition)
        if isinstance(step, CompleteHook):
            assert step.abandon is (given_up_ and step.transition is Transition.LAUNCHING)
        if isinstance(step, CloseCase):
            assert step.archives_instance is verdict.terminated
        if isinstance(step, Requeue):
            assert step.after in (IMMEDIATELY, SOON, REBALANCE_SETTLE_TIME, LATER, NODE_STAYS)


@pytest.mark.parametrize(
    ("name", "how_far"),
    [
        ("just launched", "it has no token to join with"),
        ("has its token", "it has its token, but has not asked for its certificate"),
        ("its Node is there and not Ready", "its Node is not Ready"),
        ("its Node is Ready and names no instance", "its Node names no instance"),
        (
            "comes back from standby, and its Node does not",
            "it has no token to join with; it was healthy before",
        ),
        (
            "never joined",
            "it has its token, but has not asked for its certificate, 8 min 10 s after its launch",
        ),
        (
            "the third in a row that never joined",
            f"3 launches in a row failed, most recently {ONE}: it has its token, but has not asked",
        ),
    ],
)
def test_the_reason_says_how_far_a_machine_has_joined(name: str, how_far: str) -> None:
    assert any(step.reason.startswith(how_far) for step in plan_of(PLANS[name][0]).steps)


def test_a_machine_with_a_certificate_but_no_node_is_reported_as_such() -> None:
    certified = (approval(launched_at=NOW - GIVEN_UP_AFTER, client_approved_at=NOW),)
    (joins,) = (given_up().join_records,)
    failed = given_up(stored=memory(joins=joins, approvals=certified, failed_launches=(COUNTED,)))
    (late,) = (step for step in plan_of(failed).steps if isinstance(step, AlertLaunchFailed))
    assert late.reason.startswith("it has its certificate, but no Node")
    *_, request = plan_of(
        arriving(stored=memory(joins=(join(),), approvals=(approval(client_approved_at=NOW),)))
    ).steps
    assert request == Requeue(SOON, "it has its certificate, but no Node")
    for approvals, how_far in (
        ((), "it has its token, but has not asked"),
        (certified, "it has its certificate"),
    ):
        known = memory(
            joins=joins,
            approvals=approvals,
            record=record(age=GIVEN_UP_AFTER - timedelta(seconds=1)),
        )
        (request,) = plan_of(given_up(stored=known)).steps
        assert request.reason.startswith(how_far)
        assert request.reason.endswith("; it was healthy before, so the timeout of its hook counts")


def test_launches_that_waited_for_the_cluster_are_neither_given_up_nor_counted_as_failed() -> None:
    """A launch cannot fail while there is no cluster. Afterwards it gets the full time to join."""
    waited = replace(given_up("large", "large"), stored=memory())
    no_cluster = replace(waited, node=Unknown("its identity is not published"))
    assert {type(step) for step in plan_of(no_cluster).steps} == {Heartbeat, Requeue}
    _, kept, *others = plan_of(waited).steps
    admission = Admission(ONE, NOW + POLICY.join_deadline, NOW)
    assert kept == ExtendJoinDeadline(admission, Role.WORKER, "it may join until 12:08:00 UTC")
    assert [type(step) for step in others] == [IssueJoinToken, Requeue]


@pytest.mark.parametrize(
    ("seen_s_ago", "left_s", "then_left_s"),
    [
        (9, 60, None),
        (10, 60, 60),
        (30, 60, 60),
        (31, 60, 61),
        (1200, 20, 1190),
        (1200, -1170, 0),
        (1200, -1171, -1),
    ],
)
def test_the_join_deadline_is_extended_by_time_without_reconcile_requests(
    seen_s_ago: int, left_s: int, then_left_s: int | None
) -> None:
    """`left_s` is the time left according to the stored admission.

    Regrow rewrites the admission every ten seconds.
    """
    before = Admission(ONE, NOW + timedelta(seconds=left_s), NOW - timedelta(seconds=seen_s_ago))
    waiting = arriving(instance=launched(age=timedelta(hours=1)))
    steps = plan_of(replace(waiting, stored=memory(admission=before))).steps
    carried = [
        kept
        for step in steps
        if isinstance(step, IssueJoinToken)
        for kept in step.deadline_extensions
    ]
    kept = [step.admission for step in (*carried, *steps) if isinstance(step, ExtendJoinDeadline)]
    assert kept == (
        [] if then_left_s is None else [Admission(ONE, NOW + timedelta(seconds=then_left_s), NOW)]
    )
    assert (RecordFailedLaunch in {type(step) for step in steps}) is (
        then_left_s is not None and then_left_s <= 0
    )


def test_a_machine_with_a_token_gets_more_time_when_the_approver_answers() -> None:
    until = NOW + POLICY.join_deadline
    waits = arriving(stored=memory(joins=(join(),)))
    admission = Admission(ONE, until, NOW - timedelta(seconds=20))
    (ask,) = (
        step
        for step in plan_of(
            replace(waits, stored=memory(joins=(join(),), admission=admission))
        ).steps
        if isinstance(step, ApproveCertificates)
    )
    assert [kept.admission for kept in ask.deadline_extensions] == [Admission(ONE, until, NOW)]


def test_a_joined_machine_is_checked_again_soon_only_while_its_token_exists() -> None:
    assert plan_of(PLANS["joined"][0]).steps[-1] == Requeue(SOON, "it is going into service")
    assert plan_of(PLANS["joined without Regrow"][0]).steps[-1] == Requeue(
        LATER, "it is going into service"
    )


def test_only_failed_launches_of_workers_are_counted_before_a_launch_is_given_up() -> None:
    seen = given_up(stored=memory())
    verdict = assess(seen)
    assert verdict.group
    for role, ends in ((Role.WORKER, False), (Role.CONTROL_PLANE, True)):
        steps = plan_arriving(replace(verdict, group=replace(verdict.group, role=role)), seen, NOW)
        assert any(isinstance(step, CompleteHook) for step in steps) is ends
    assert plan_arriving(replace(verdict, group=None), seen, NOW) == ()


def test_a_control_plane_in_standby_keeps_the_marks_that_register_it_again_later() -> None:
    verdict = assess(facts(fleet=STANDBY))
    for labels, steps in (({}, [RemoveMarks]), ({CONTROL_PLANE_LABEL: ""}, [])):
        seen = facts(fleet=STANDBY, node=fenced(labels=labels))
        assert [type(step) for step in make_plan(verdict, seen, POLICY).steps] == steps


def test_a_failed_launch_of_a_machine_in_no_group_only_revokes_its_token() -> None:
    seen = given_up()
    assert [
        type(step)
        for step in plan_failed_launch(replace(assess(seen), group=None), seen, "it is late")
    ] == [RevokeJoinToken]


@pytest.mark.parametrize(
    ("of_a_daemon_set", "made_at", "deleted"),
    [
        (True, NOW + timedelta(seconds=1), False),
        (True, NOW, True),
        (True, None, True),
        (False, NOW + timedelta(seconds=1), True),
    ],
)
def test_pods_that_a_daemon_set_created_after_the_death_are_not_deleted(
    of_a_daemon_set: bool, made_at: datetime | None, deleted: bool
) -> None:
    one = replace(pod(), is_daemonset=of_a_daemon_set, created_at=made_at)
    seen = facts(instance=TERMINATED, node=fenced(), pods=(one,), stored=CLEANING)
    assert any(isinstance(step, DeletePods) for step in plan_of(seen).steps) == deleted
    assert any(
        isinstance(step, DeletePods) for step in plan_of(replace(seen, stored=memory())).steps
    )


@pytest.mark.parametrize(("cases", "looks"), [(10, True), (11, False)])
def test_with_many_dead_machines_only_the_sweep_checks_whether_groups_are_complete(
    cases: int, looks: bool
) -> None:
    steps = plan_of(facts(instance=TERMINATED, stored=replace(CLEANING, case_count=cases))).steps
    assert any(isinstance(step, Requeue) for step in steps) == looks


def test_the_group_of_a_dead_machine_is_checked_again_if_the_table_cannot_be_read() -> None:
    steps = plan_of(facts(instance=TERMINATED, stored=Unknown("no answer"))).steps
    assert steps[-1] == Requeue(SOON, "its group may not be complete yet")


def test_a_machine_that_joins_by_itself_waits_for_its_node_instead_of_a_token() -> None:
    steps = plan_of(arriving(fleet=BY_ITSELF)).steps
    assert steps[-1] == Requeue(SOON, "it joins by itself, and has no Node")


def test_every_step_gives_a_reason_and_names_what_it_changes() -> None:
    steps = plan_of(facts(instance=TERMINATED, fleet=WAITS, pods=PODS)).steps
    assert all(step.reason for step in steps)
    assert steps[0] == OpenCase(ONE, WORKERS, ONE, "EC2: terminated", needs_slot=False)
    assert steps[1] == Fence(ONE, f"uid-of-{ONE}", "EC2: terminated")
    assert steps[2] == DeletePods(ONE, (pod(),), "their machine is dead")
    assert steps[3] == LeaveLoadBalancers(
        ONE, (TARGET_GROUP,), "it cannot answer requests", may_still_serve=False
    )
    assert steps[6] == CompleteHook(ONE, WORKERS, Transition.TERMINATING, "nothing of it is left")


@given(FACTS)
def test_a_node_is_deleted_only_after_termination_fencing_and_release(seen: Facts) -> None:
    kinds = [type(step) for step in plan_of(seen).steps]
    if DeleteNode not in kinds:
        return
    before = kinds[: kinds.index(DeleteNode)]
    assert assess(seen).terminated
    assert isinstance(seen.node, Node)
    assert Fence in before or (seen.node.out_of_service and seen.node.unschedulable)
    assert AwaitDetach in before


@pytest.mark.slow
@given(FACTS)
def test_every_step_names_only_the_machine_of_the_pass(seen: Facts) -> None:
    for step in plan_of(seen).steps:
        if isinstance(
            step,
            Cordon
            | CordonUnreachable
            | RecordRebalanceNotice
            | Fence
            | AddFinalizer
            | RemoveMarks
            | DeleteNode,
        ):
            assert isinstance(seen.node, Node)
            assert (step.node_name, step.node_uid) == (seen.node.name, seen.node.uid)
        elif isinstance(step, DeletePods | DeleteRemainingPods | Evict | MovePods):
            assert not isinstance(seen.pods, Unknown)
            assert set(step.pods) <= set(seen.pods)
        elif isinstance(step, AwaitDetach | MarkPods | NoteKubeletReturn | UnmarkPods):
            assert isinstance(seen.node, Node)
            assert step.node_name == seen.node.name
        elif isinstance(step, SuspendLaunches | ResetFailedLaunches):
            assert step.group == getattr(assess(seen).group, "name", None)
        elif isinstance(step, ShiftLaunches):
            assert (step.zone, step.otherwise.instance) == (seen.zone, seen.instance_id)
        elif isinstance(step, RecordUnhealthy | RestartService | RebootInstance | ReplaceInstance):
            assert step.record.instance == seen.instance_id
        elif isinstance(step, ExtendJoinDeadline):
            assert step.admission.instance == seen.instance_id
        elif not isinstance(
            step, Requeue | TakeSnapshot | MoveEtcdLeader | RemoveEtcdMember | BlockedByEtcd
        ):
            assert step.instance == seen.instance_id


@pytest.mark.slow
@given(FACTS)
def test_nothing_of_a_machine_is_deleted_unless_it_is_dead(seen: Facts) -> None:
    harm = (OpenCase, Fence, DeletePods, DeleteNode, AwaitReplacement)
    if any(isinstance(step, harm) for step in plan_of(seen).steps):
        assert kind_of(seen) is VerdictKind.DEAD


@pytest.mark.slow
@given(FACTS)
def test_a_running_machine_is_released_only_without_pods_or_after_an_alert(
    seen: Facts,
) -> None:
    steps = plan_of(seen).steps
    going = [
        step
        for step in steps
        if isinstance(step, CompleteHook) and step.transition is Transition.TERMINATING
    ]
    # No pod was ever scheduled on a machine that is terminated in a warm pool.
    parked = kind_of(seen) is VerdictKind.STANDBY
    if going and not parked and kind_of(seen) is not VerdictKind.DEAD:
        told = any(isinstance(step, AlertDrainTimedOut) for step in steps)
        node_gone = isinstance(seen.node, Absent)
        assert told or node_gone or not any(one.blocks_drain for one in seen.known_pods)
        assert not isinstance(seen.node, Unknown)


@given(FACTS)
def test_a_launch_is_completed_only_with_a_ready_node_of_that_instance(seen: Facts) -> None:
    for step in plan_of(seen).steps:
        if (
            isinstance(step, CompleteHook)
            and step.transition is Transition.LAUNCHING
            and not step.abandon
        ):
            if kind_of(seen) is VerdictKind.STANDBY:
                # The machine goes into a warm pool, not into service.
                continue
            assert isinstance(seen.node, Node)
            assert (seen.node.ready, seen.node.provider_id) == (True, f"aws:///us-east-1a/{ONE}")


@given(FACTS)
def test_a_launch_is_given_up_only_after_its_deadline_with_proof_or_when_it_is_dead(
    seen: Facts,
) -> None:
    for step in plan_of(seen).steps:
        if isinstance(step, AlertLaunchFailed) or (isinstance(step, CompleteHook) and step.abandon):
            assert isinstance(seen.instance, Instance)
            late = seen.observed_at >= seen.instance.launched_at + POLICY.join_deadline
            found = seen.approval_of(seen.instance.launched_at)
            assert late or (found and found.denial_reason) or assess(seen).terminated
            assert not isinstance(seen.node, Unknown)


@given(FACTS)
def test_machines_that_are_undecided_or_not_managed_are_never_changed(seen: Facts) -> None:
    """Regrow may close its own cases and revoke its own tokens, but never changes the machine."""
    kind = kind_of(seen)
    if kind is VerdictKind.UNDECIDED:
        assert {type(step) for step in plan_of(seen).steps} <= {
            Requeue,
            Heartbeat,
            IssueJoinToken,
        }
    if kind is VerdictKind.UNMANAGED:
        assert {type(step) for step in plan_of(seen).steps} <= {CloseCase, RevokeJoinToken}


@given(FACTS)
def test_no_step_on_a_dead_machine_comes_before_its_case_is_open(seen: Facts) -> None:
    plan = plan_of(seen)
    # The join token is revoked even if no case is open.
    acts = [step for step in plan.steps if not isinstance(step, RevokeJoinToken | Requeue)]
    if (
        kind_of(seen) is VerdictKind.DEAD
        and acts
        and not (isinstance(seen.stored, StoredState) and seen.stored.case)
    ):
        assert isinstance(acts[0], OpenCase)


@pytest.mark.slow
@given(FACTS)
@settings(max_examples=300)
def test_a_completed_plan_is_not_needed_again(seen: Facts) -> None:
    assume(isinstance(seen.stored, StoredState))
    for _ in range(3):
        before = plan_of(seen)
        seen = carried_out(before, seen)
    after = plan_of(seen)
    # Some steps may appear again. Deregistering a target that is not registered changes nothing.
    # The case is closed last, and only once. Calls to other functions and lifecycle heartbeats
    # repeat until their answer changes something.
    asking = {
        IssueJoinToken,
        ExtendJoinDeadline,
        RevokeJoinToken,
        ApproveCertificates,
        Heartbeat,
        AlertLaunchFailed,
        RecordFailedLaunch,
        SuspendLaunches,
    }
    assert {type(step) for step in after.steps} <= {Requeue, CloseCase, LeaveLoadBalancers, *asking}
    assert CloseCase not in {type(step) for step in plan_of(carried_out(after, seen)).steps}


def carried_out(plan: Plan, seen: Facts) -> Facts:
    """Return the facts that the next pass finds if every step ran and nothing else happened."""
    changes: dict[str, Any] = {}
    node_, memory_, fleet_ = seen.node, seen.stored, seen.fleet
    assert isinstance(memory_, StoredState)
    for step in plan.steps:
        match step:
            case OpenCase():
                opened = Case(step.instance, NOW, Phase.CLEANING, step.group, step.node_name)
                memory_ = replace(memory_, case=opened)
            case Cordon() if isinstance(node_, Node):
                marks = {DRAINING_ANNOTATION: NOW.isoformat()} if step.starts_drain else {}
                marks |= {NOTICE_ANNOTATION: step.notice.to_json()} if step.notice else {}
                node_ = replace(node_, unschedulable=True, annotations=node_.annotations | marks)
            case LeaveLoadBalancers():
                changes["targets"] = ()
            case Fence() if isinstance(node_, Node):
                node_ = replace(node_, unschedulable=True, taints=(OUT_OF_SERVICE,))
            case RemoveMarks() if isinstance(node_, Node):
                node_ = replace(node_, unschedulable=False, taints=(), annotations={})
            case DeletePods():
                changes["pods"] = tuple(one for one in seen.known_pods if one.finished)
            case Evict():
                changes["pods"] = tuple(
                    one for one in seen.known_pods if one.is_terminating or not one.blocks_drain
                )
            case ResetFailedLaunches():
                memory_ = replace(memory_, failed_launches=())
            case AwaitDetach():
                changes["attachments"] = ()
            case DeleteNode():
                node_ = Absent()
            case CompleteHook():
                fleet_ = fleet(group(member(TWO), target_groups=()))
            case AwaitReplacement():
                assert memory_.case
                memory_ = replace(memory_, case=replace(memory_.case, phase=Phase.REPLACING))
            case CloseCase():
                memory_ = replace(memory_, case=None)
    return replace(seen, node=node_, stored=memory_, fleet=fleet_, **changes)
