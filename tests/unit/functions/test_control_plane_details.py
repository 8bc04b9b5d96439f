"""Tests of the details of control plane plans.

They cover the contents of the steps, when an unhealthy control plane can be spared, and which
machines need a pass.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest

from functions.control_planes.plans.control_plane import needs_pass, plan_orphan, plan_snapshot
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import COMPONENTS, Etcd, EtcdMember, StaticPod, StoredSnapshot
from functions.domain.etcd.quorum import best_new_leader
from functions.domain.machine.assess import assess
from functions.domain.machine.facts import Absent, Facts
from functions.domain.objects.join_records import Admission
from functions.domain.objects.notice import SPOT_NOTICE, Cause, Notice
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    GROUP_TAG,
    NOTICE_ANNOTATION,
    STATIC_POD_UNHEALTHY,
    Condition,
    InstanceId,
    InstanceState,
    Node,
    Role,
    Target,
)
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import (
    REPAIR_SILENT_TAG,
    FailedStatusCheck,
    RepairAction,
    RepairAttempt,
    RepairRecord,
)
from functions.reconcile.plan import (
    IMMEDIATELY,
    LATER,
    SOON,
    AdmitToEtcd,
    AlertLaunchFailed,
    AlertUnrepairable,
    ApproveCertificates,
    BlockedByEtcd,
    CompleteHook,
    Cordon,
    DeleteJoinCertificates,
    Evict,
    ExtendJoinDeadline,
    Heartbeat,
    IssueJoinToken,
    JoinLoadBalancers,
    LeaveLoadBalancers,
    MoveEtcdLeader,
    OpenCase,
    Plan,
    RebootInstance,
    RecordUnhealthy,
    RemoveEtcdMember,
    ReplaceInstance,
    Requeue,
    RestartService,
    RevokeJoinToken,
    TakeSnapshot,
)
from tests.model.builders import (
    NOW,
    ONE,
    case,
    facts,
    fleet,
    group,
    instance,
    join,
    member,
    memory,
    node,
    pod,
)
from tests.model.builders import silent as silent_worker
from tests.model.etcds import etcd_member, unstarted
from tests.unit.functions.control_plane_plans import (
    ADMITTED,
    AHEAD,
    API,
    ARRIVING,
    DEAD,
    DRAINED,
    EVERY,
    FOUR,
    HAS_TOKEN,
    HEALED,
    JOINING,
    LABELS,
    LAUNCHED,
    LEAVING,
    OF_ONE,
    OF_THREE,
    OURS,
    OVER,
    PLANS,
    SILENT,
    TAGS,
    THREE,
    TWO,
    TWO_THREE,
    UNKNOWN,
    a_control_plane,
    kinds,
    of_three,
    plan_of,
    seen,
)

NAME = str(OURS["name"])
SPOT = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
READY = node(labels=LABELS)
ONE_SERVES = frozenset({ONE, TWO, THREE})
SERVED = seen(healthy_targets=ONE_SERVES)
NO_BALANCER = of_three("Pending:Wait", api_target_group=None)
LONG_AGO = {DRAINING_ANNOTATION: (NOW - timedelta(minutes=20)).isoformat()}
LONG_DRAINED = node(labels=LABELS, unschedulable=True, annotations=LONG_AGO)
REBOOT = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW)
RETAINED = a_control_plane(listed="Terminating:Retained", node=DRAINED)
STOPS = replace(AHEAD, notice=replace(REBOOT, action="instance-stop"))


def ago(seconds: float) -> datetime:
    return NOW - timedelta(seconds=seconds)


def taken(notice: Notice, *, drained: bool = True, **changes: Any) -> Facts:
    """Return the facts of a Spot control plane that AWS interrupts while its group keeps it."""
    marks = {NOTICE_ANNOTATION: notice.to_json(), CORDONED_ANNOTATION: ""}
    marks |= {DRAINING_ANNOTATION: NOW.isoformat()} if drained else {}
    there = node(labels=LABELS, unschedulable=True, annotations=marks)
    whole: dict[str, Any] = {"notice": notice, "node": there}
    return a_control_plane(**whole | changes)


MORE: dict[str, tuple[Facts, ControlPlaneState, list[type]]] = {
    "dead, its etcd still answers": (
        DEAD,
        seen(etcd_member(1), etcd_member(2, is_leader=True), etcd_member(3)),
        [*HEALED, Requeue],
    ),
    "dead, its etcd still answers, no quorum without it": (
        DEAD,
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3), etcd_member(4)),
        [*HEALED[:3], BlockedByEtcd],
    ),
    "ends by itself, its member is gone": (
        a_control_plane(InstanceState.SHUTTING_DOWN, "Terminating:Wait", node=DRAINED),
        TWO_THREE,
        [Heartbeat, CompleteHook, Requeue],
    ),
    "leaving, its member has ended before it": (
        LEAVING,
        OF_THREE,
        [Heartbeat, RemoveEtcdMember, CompleteHook, Requeue],
    ),
    "drained, nobody else serves": (
        LEAVING,
        seen(healthy_targets=frozenset({ONE})),
        [Heartbeat, Requeue],
    ),
    "drained, and still gets requests": (
        a_control_plane(listed="Terminating:Wait", node=LONG_DRAINED, targets=(Target(API),)),
        seen(),
        [
            Heartbeat,
            LeaveLoadBalancers,
            MoveEtcdLeader,
            RemoveEtcdMember,
            CompleteHook,
            Requeue,
        ],
    ),
    "drained ahead of a reboot, and still gets requests": (
        taken(REBOOT, targets=(Target(API),)),
        seen(),
        [],
    ),
    "drained, still gets requests, and is needed": (
        a_control_plane(listed="Terminating:Wait", node=LONG_DRAINED, targets=(Target(API),)),
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3)),
        [Heartbeat, BlockedByEtcd],
    ),
    "drained, its member silent, and fewer vote than are wanted": (
        a_control_plane(node=DRAINED, fleet=of_three("Terminating:Wait", desired=5)),
        seen(SILENT, etcd_member(2), etcd_member(3), etcd_member(4)),
        [Heartbeat, RemoveEtcdMember, CompleteHook, Requeue],
    ),
    "retained, and another joins": (RETAINED, seen(joining=frozenset({FOUR})), [Requeue]),
    "retained, what runs on it is unknown": (replace(RETAINED, pods=UNKNOWN), seen(), [Requeue]),
    "drained, and there is no load balancer": (
        replace(LEAVING, fleet=of_three("Terminating:Wait", api_target_group=None)),
        seen(healthy_targets=frozenset()),
        [Heartbeat, MoveEtcdLeader, RemoveEtcdMember, CompleteHook, Requeue],
    ),
    "leaving, its Node is gone, and another joins": (
        replace(LEAVING, node=Absent()),
        seen(joining=frozenset({FOUR})),
        [Heartbeat, Requeue],
    ),
    "of no group, ahead of its reboot": (
        replace(AHEAD, fleet=fleet(group(member(TWO), **OURS))),
        seen(),
        [Cordon, Requeue],
    ),
    "joining, and who is admitted is unknown": (
        JOINING,
        seen(admission=UNKNOWN),
        [Heartbeat, ApproveCertificates, JoinLoadBalancers, Requeue],
    ),
    "ahead of its stop": (STOPS, seen(), [Cordon, LeaveLoadBalancers, Requeue]),
    "AWS interrupts it, drained": (
        taken(SPOT),
        seen(),
        [MoveEtcdLeader, RemoveEtcdMember, Requeue],
    ),
    "AWS interrupts it, drained, no quorum without it": (
        taken(SPOT),
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3)),
        [BlockedByEtcd],
    ),
    "AWS interrupts it, a pod is on it": (taken(SPOT, pods=(pod(),)), seen(), [Evict, Requeue]),
    "AWS stops it, drained": (taken(replace(SPOT, action="stop")), seen(), [Requeue]),
}


@pytest.mark.parametrize("name", MORE)
def test_the_steps_follow_from_the_facts(name: str) -> None:
    of, there, steps = MORE[name]
    assert kinds(plan_of(of, there)) == steps


def test_no_etcd_member_is_removed_before_its_machine_is_cordoned_and_drained() -> None:
    for open_one in (a_control_plane(notice=SPOT), taken(SPOT, drained=False)):
        assert not {RemoveEtcdMember, MoveEtcdLeader} & set(kinds(plan_of(open_one, seen())))


@pytest.mark.parametrize(
    ("there", "why"),
    [
        (seen(joining=frozenset({FOUR, TWO})), f"{TWO}, {FOUR} is joining"),
        (
            seen(etcd_member(1), etcd_member(2)),
            "only 2 of 3 voters answer, so it stays until a new one has joined",
        ),
        (
            seen(healthy_targets=frozenset({ONE})),
            "the API's load balancer has no other healthy target",
        ),
        (
            seen(
                etcd_member(1),
                etcd_member(2, responds=False),
                etcd_member(3),
                healthy_targets=frozenset({ONE}),
            ),
            "the API's load balancer has no other healthy target",
        ),
        (
            seen(
                etcd_member(1),
                etcd_member(2),
                etcd_member(3),
                etcd_member(4, is_learner=True),
                joining=frozenset({FOUR}),
            ),
            f"{FOUR} is joining",
        ),
    ],
)
def test_a_leaving_control_plane_waits_for_etcd_and_reports_the_reason_after_15_minutes(
    there: ControlPlaneState, why: str
) -> None:
    beat, request = plan_of(LEAVING, there).steps
    assert (type(beat), request) == (Heartbeat, Requeue(LATER, why))
    beat, waits = plan_of(replace(LEAVING, node=LONG_DRAINED), there).steps
    told = BlockedByEtcd(ONE, f"{ONE} has been leaving since 11:40:00 UTC and has to wait: {why}")
    assert (type(beat), waits) == (Heartbeat, told)


@pytest.mark.parametrize(
    "gate", [frozenset({FOUR}), frozenset({ONE})], ids=["another one joins", "it joins"]
)
def test_the_join_deadline_of_an_admission_is_updated_while_the_machine_waits(
    gate: frozenset[InstanceId],
) -> None:
    there = seen(
        etcd_member(2),
        etcd_member(3),
        joining=gate,
        admission=replace(ADMITTED, updated_at=ago(20)),
    )
    kept = ExtendJoinDeadline(ADMITTED, Role.CONTROL_PLANE, "it may join until 12:08:00 UTC")
    assert kept in plan_of(ARRIVING, there).steps
    (ask,) = (
        step for step in plan_of(JOINING, there).steps if isinstance(step, ApproveCertificates)
    )
    assert ask.deadline_extensions == (kept,)


def test_without_a_load_balancer_no_step_changes_or_awaits_targets() -> None:
    given_up = plan_of(replace(JOINING, fleet=NO_BALANCER), seen(admission=OVER))
    assert kinds(given_up)[:3] == [Heartbeat, RevokeJoinToken, AlertLaunchFailed]
    ready = plan_of(replace(JOINING, fleet=NO_BALANCER, node=READY), seen(**OF_ONE))
    assert kinds(ready) == [
        CompleteHook,
        ApproveCertificates,
        RevokeJoinToken,
        DeleteJoinCertificates,
        Requeue,
    ]


def test_a_control_plane_that_joined_by_hand_or_already_serves_lets_the_next_one_join() -> None:
    there = seen(healthy_targets=ONE_SERVES)
    assert kinds(plan_of(replace(ARRIVING, node=READY), there)) == [
        CompleteHook,
        DeleteJoinCertificates,
        Requeue,
    ]
    in_service = a_control_plane(instance=LAUNCHED, stored=HAS_TOKEN)
    assert kinds(plan_of(in_service, there)) == [
        ApproveCertificates,
        RevokeJoinToken,
        DeleteJoinCertificates,
        Requeue,
    ]


ALL = PLANS | MORE


@pytest.mark.parametrize("name", ALL)
def test_every_step_names_the_machine_the_executor_and_the_reason(name: str) -> None:
    of, there, _ = ALL[name]
    node_ = of.node if isinstance(of.node, Node) else None
    names = {
        "instance": ONE,
        "subject": ONE,
        "group": NAME,
        "asked": THREE,
        "executor": THREE,
        "load_balancers": (API,),
        "node_name": node_.name if node_ else None,
        "node_uid": node_.uid if node_ else None,
        "role": Role.CONTROL_PLANE,
    }
    for step in plan_of(of, there).steps:
        said = vars(step)
        assert {key: said[key] for key in names if key in said} == {
            key: names[key] for key in names if key in said
        }
        assert step.reason
        assert "None" not in step.reason
        if isinstance(step, Requeue):
            assert step.after in (IMMEDIATELY, SOON, LATER)


@pytest.mark.parametrize("name", ALL)
def test_only_a_dead_machines_own_member_is_removed_as_dead_and_the_best_voter_leads(
    name: str,
) -> None:
    of, there, _ = ALL[name]
    assert isinstance(there.etcd, Etcd) or not (
        {RemoveEtcdMember, MoveEtcdLeader} & set(kinds(plan_of(of, there)))
    )
    for step in plan_of(of, there).steps:
        if isinstance(step, RemoveEtcdMember):
            own = there.member_by_instance[ONE]
            assert (step.member, step.dead) == (
                own,
                assess(of, Role.CONTROL_PLANE).terminated or not own.responds,
            )
        if isinstance(step, MoveEtcdLeader) and isinstance(there.etcd, Etcd):
            assert step.new_leader == best_new_leader(there.etcd, there.member_by_instance[ONE])
        if isinstance(step, AdmitToEtcd):
            assert step.already_admitted is (there.admission == ADMITTED)


@pytest.mark.parametrize(("tagged", "known"), [(NAME, NAME), ("gone", None)])
def test_the_member_of_a_terminated_machine_is_removed_within_a_case(
    tagged: str, known: str | None
) -> None:
    ended = instance(ONE, InstanceState.TERMINATED, tags=TAGS | {GROUP_TAG: tagged})
    without = fleet(group(member(TWO), member(THREE), **OURS))
    left = a_control_plane(instance=ended, fleet=without, node=Absent())
    opens, removes = plan_of(left, OF_THREE).steps
    assert opens == OpenCase(ONE, known, ONE, "EC2: terminated", role=Role.CONTROL_PLANE)
    assert isinstance(removes, RemoveEtcdMember)
    opened = memory(case=case(ONE, role=Role.CONTROL_PLANE))
    assert kinds(plan_of(replace(left, stored=opened), OF_THREE))[:1] == [RemoveEtcdMember]


def test_an_orphan_member_is_removed_like_a_dead_one_and_blockers_are_named() -> None:
    orphan = unstarted(9)
    there = seen(etcd_member(2), etcd_member(3), orphan)
    assert plan_orphan(orphan, there, EVERY) == Plan(
        (RemoveEtcdMember(orphan, THREE, True, "it belongs to no machine"),)
    )
    joins = replace(there, joining=frozenset({FOUR, TWO}))
    assert plan_orphan(orphan, joins, EVERY) == Plan(
        (Requeue(LATER, f"{orphan} may belong to {TWO}, {FOUR}, which is joining"),)
    )
    answering = etcd_member(9, name="somebody")
    four = seen(etcd_member(2, responds=False), etcd_member(3), etcd_member(4), answering)
    (waits,) = plan_orphan(answering, four, EVERY).steps
    assert isinstance(waits, BlockedByEtcd), "it counts for nothing, even if it answers"
    assert waits.subject == str(answering)


def test_a_due_snapshot_gives_its_reason_and_needs_a_machine_that_can_take_it() -> None:
    (due,) = plan_snapshot(seen(snapshot=StoredSnapshot("key", NOW - EVERY)), EVERY).steps
    assert due == TakeSnapshot(
        THREE, "the newest snapshot is 1 h old", overdue=False, wait_for_result=True
    )
    for blind in (
        seen(snapshot=None, queried_instance=None),
        seen(snapshot=None, member_links=UNKNOWN),
        seen(snapshot=UNKNOWN),
    ):
        assert plan_snapshot(blind, EVERY) == Plan()
    before = plan_of(DEAD, replace(OF_THREE, snapshot=StoredSnapshot("key", NOW - EVERY))).steps
    assert [step.reason for step in before if isinstance(step, TakeSnapshot)] == [
        "an etcd member will be removed"
    ]


@pytest.mark.parametrize(
    ("own", "serving", "lacks"),
    [
        (None, frozenset({TWO}), "its Node is Ready, but etcd has no member of it"),
        (etcd_member(1, is_learner=True), frozenset({TWO}), "its etcd member is still a learner"),
        (
            etcd_member(1, alarms=("NOSPACE", "CORRUPT")),
            ONE_SERVES,
            "its etcd member has raised NOSPACE, CORRUPT",
        ),
        (etcd_member(1, responds=False), ONE_SERVES, "its etcd member does not answer"),
        (
            etcd_member(1),
            frozenset({TWO}),
            "its API server is not healthy for the load balancer yet",
        ),
    ],
)
def test_the_reason_names_what_a_ready_node_lacks_to_be_a_control_plane(
    own: EtcdMember | None, serving: frozenset[Any], lacks: str
) -> None:
    members = [etcd_member(2), etcd_member(3), *([own] if own else [])]
    joins = replace(JOINING, node=READY)
    assert plan_of(joins, seen(*members, healthy_targets=serving, **OF_ONE)).steps[-1] == Requeue(
        SOON, lacks
    )
    late = plan_of(joins, seen(*members, healthy_targets=serving, admission=OVER))
    assert [step.reason for step in late.steps if isinstance(step, AlertLaunchFailed)] == [lacks]


ALL_PODS = tuple(StaticPod(component, ONE, component) for component in COMPONENTS)


@pytest.mark.parametrize(
    ("static_pods", "lacks"),
    [
        ((), "etcd, kube-apiserver, kube-controller-manager, kube-scheduler not Ready on its Node"),
        (ALL_PODS[:3], "kube-scheduler not Ready on its Node"),
        (
            (*ALL_PODS[:3], replace(ALL_PODS[3], ready=False)),
            "kube-scheduler not Ready on its Node",
        ),
        (
            (*ALL_PODS[:3], replace(ALL_PODS[3], node_name=TWO)),
            "kube-scheduler not Ready on its Node",
        ),
    ],
)
def test_a_control_plane_enters_service_only_when_all_its_static_pods_are_ready(
    static_pods: Any, lacks: str
) -> None:
    joins = replace(JOINING, node=READY)
    whole = seen(
        etcd_member(1), etcd_member(2), etcd_member(3), healthy_targets=ONE_SERVES, **OF_ONE
    )
    assert any(isinstance(step, CompleteHook) for step in plan_of(joins, whole).steps)
    steps = plan_of(joins, replace(whole, static_pods=static_pods)).steps
    assert steps[-1] == Requeue(SOON, lacks)
    assert not any(isinstance(step, CompleteHook | RevokeJoinToken) for step in steps)


@pytest.mark.parametrize("admission", [ADMITTED, OVER])
def test_a_control_plane_with_unknown_static_pods_neither_enters_service_nor_is_given_up(
    admission: Admission,
) -> None:
    unread = seen(
        etcd_member(1),
        etcd_member(2),
        healthy_targets=ONE_SERVES,
        static_pods=UNKNOWN,
        admission=admission,
    )
    steps = plan_of(replace(JOINING, node=READY), unread).steps
    assert [type(step) for step in steps] == [Heartbeat, Requeue]


def test_a_control_plane_with_a_hanging_scheduler_does_not_enter_service() -> None:
    said = Condition(STATIC_POD_UNHEALTHY, "True", message="kube-scheduler does not run")
    whole = seen(
        etcd_member(1), etcd_member(2), etcd_member(3), healthy_targets=ONE_SERVES, **OF_ONE
    )
    assert plan_of(replace(JOINING, node=replace(READY, conditions=(said,))), whole).steps[
        -1
    ] == Requeue(SOON, "its Node reports StaticPodUnhealthy: kube-scheduler does not run")
    well = replace(READY, conditions=(replace(said, status="False"),))
    assert any(
        isinstance(step, CompleteHook) for step in plan_of(replace(JOINING, node=well), whole).steps
    )


def test_a_launch_without_a_node_is_given_up_with_what_it_lacks() -> None:
    late = plan_of(*PLANS["given up before it was in etcd"][:2])
    (why,) = [step.reason for step in late.steps if isinstance(step, AlertLaunchFailed)]
    assert why.startswith("it has its token, but has not asked for its certificate")


@pytest.mark.parametrize(("age_s", "tells"), [(59, False), (60, True)])
def test_an_election_after_a_dead_leader_that_still_answers_is_not_reported_at_once(
    age_s: int, tells: bool
) -> None:
    begun = memory(case=replace(case(ONE, role=Role.CONTROL_PLANE), opened_at=ago(age_s)))
    there = seen(etcd_member(1, is_leader=True), etcd_member(2), etcd_member(3))
    (waits,) = [
        step
        for step in plan_of(replace(DEAD, stored=begun), there).steps
        if isinstance(step, BlockedByEtcd)
    ]
    assert waits.sends_alert is tells


# Unhealthy control planes


def in_trouble(*tried: RepairAction, **changes: Any) -> Facts:
    """Return the facts of a control plane whose kubelet has been silent for twenty minutes."""
    rungs = tuple(RepairAttempt(rung, ago(900)) for rung in tried)
    known = memory(repair_record=RepairRecord(ONE, NAME, ago(1200), rungs))
    worker = silent_worker(1200, instance=instance(ONE, tags=TAGS), fleet=of_three(), stored=known)
    assert isinstance(worker.node, Node)
    return replace(worker, **{"node": replace(worker.node, labels=LABELS)} | changes)


def test_a_dispensable_control_plane_is_rebooted_and_any_control_plane_is_restarted() -> None:
    assert kinds(plan_of(in_trouble(RepairAction.RESTART), SERVED)) == [RebootInstance, Requeue]
    assert kinds(plan_of(in_trouble(), replace(SERVED, etcd=UNKNOWN))) == [RestartService, Requeue]


@pytest.mark.parametrize(
    ("there", "why"),
    [
        (replace(SERVED, etcd=UNKNOWN), "unknown: SSM does not answer"),
        (replace(SERVED, member_links=UNKNOWN), "unknown: SSM does not answer"),
        (replace(SERVED, queried_instance=None), "unknown: no control plane could be asked"),
        (replace(SERVED, joining=frozenset({FOUR, TWO})), f"{TWO}, {FOUR} is joining"),
        (
            replace(TWO_THREE, healthy_targets=ONE_SERVES),
            "Regrow does not know which etcd member is its own",
        ),
        (
            seen(
                etcd_member(1),
                etcd_member(2, responds=False),
                etcd_member(3),
                healthy_targets=ONE_SERVES,
            ),
            "of 3 voters would be healthy",
        ),
        (replace(SERVED, healthy_targets=UNKNOWN), "unknown: SSM does not answer"),
        (
            replace(SERVED, healthy_targets=frozenset({ONE})),
            "the API's load balancer has no other healthy target",
        ),
    ],
)
def test_a_control_plane_that_etcd_needs_stays_up_and_the_operator_is_notified(
    there: ControlPlaneState, why: str
) -> None:
    (waits,) = plan_of(in_trouble(RepairAction.RESTART), there).steps
    assert isinstance(waits, BlockedByEtcd)
    assert waits.subject == ONE
    assert waits.reason.startswith(f"{ONE} is unhealthy, but cannot be rebooted or replaced now: ")
    assert why in waits.reason


SICK = seen(
    etcd_member(1, responds=False), etcd_member(2), etcd_member(3), healthy_targets=ONE_SERVES
)
FULL = seen(
    etcd_member(1, alarms=("NOSPACE", "CORRUPT")),
    etcd_member(2),
    etcd_member(3),
    healthy_targets=ONE_SERVES,
)
UNSERVED = seen(healthy_targets=frozenset({TWO, THREE}))
SILENCED = [
    (SICK, "its own etcd member does not answer"),
    (FULL, "its own etcd member has raised NOSPACE, CORRUPT"),
    (UNSERVED, "its own API server is not healthy for the load balancer"),
    (seen(healthy_targets=frozenset()), "its own API server is not healthy for the load balancer"),
]


@pytest.mark.parametrize(
    "tried", [(RepairAction.RESTART,), (RepairAction.RESTART, RepairAction.REBOOT)]
)
@pytest.mark.parametrize(("there", "cause"), SILENCED)
def test_a_kubelet_without_its_api_server_is_not_repaired_and_the_operator_is_notified(
    there: ControlPlaneState, cause: str, tried: tuple[RepairAction, ...]
) -> None:
    of = in_trouble(*tried)
    assert of.repair_record
    excused, told = plan_of(of, there).steps
    assert excused == RecordUnhealthy(replace(of.repair_record, since=NOW), cause)
    assert isinstance(told, AlertUnrepairable)
    assert told.instance == ONE
    assert f"Its kubelet cannot report, because {cause}. " in told.reason


def test_a_kubelet_without_its_api_server_is_restarted_once_like_any_other() -> None:
    assert kinds(plan_of(in_trouble(), SICK)) == [RestartService, Requeue]


def test_only_the_silence_of_a_kubelet_is_attributed_to_a_dead_api_server() -> None:
    tried = in_trouble(RepairAction.RESTART)
    failing = Condition("Ready", "False", "KubeletNotReady", "PLEG is not healthy", ago(600), NOW)
    speaks = replace(
        tried, node=node(labels=LABELS, ready=False, conditions=(failing,)), lease_renewed_at=NOW
    )
    assert kinds(plan_of(speaks, SICK)) == [RecordUnhealthy, Cordon, Requeue]
    impaired = replace(tried, failed_status_checks=(FailedStatusCheck("instance", ago(600)),))
    assert kinds(plan_of(impaired, SICK)) == [ReplaceInstance, Requeue]


def test_a_silence_attributed_to_the_api_server_is_reported_only_if_it_lasts() -> None:
    only_reboot = of_three(tags={REPAIR_SILENT_TAG: "reboot"})
    for seconds, steps in ((179, [RecordUnhealthy]), (180, [RecordUnhealthy, AlertUnrepairable])):
        of = silent_worker(seconds, instance=instance(ONE, tags=TAGS), fleet=only_reboot)
        assert kinds(plan_of(of, SICK)) == steps


# Machines that need a pass

HEALTHY, PARKED = a_control_plane(), a_control_plane(listed="Standby")
ENDED = a_control_plane(InstanceState.TERMINATED, node=Absent())
MARKED = node(labels=LABELS, annotations={CORDONED_ANNOTATION: ""})
DOUBT = RepairRecord(ONE, NAME, ago(60))
SOME_TROUBLE: dict[str, Any] = {"instance": instance(ONE, tags=TAGS), "fleet": of_three()}


@pytest.mark.parametrize(
    ("of", "there", "needs"),
    [
        (HEALTHY, seen(), False),
        (HEALTHY, None, False),
        (replace(HEALTHY, stored=memory(case=case(ONE, role=Role.CONTROL_PLANE))), seen(), True),
        (replace(HEALTHY, stored=memory(joins=(join(role=Role.CONTROL_PLANE),))), seen(), True),
        (replace(HEALTHY, node=node(TWO, labels=LABELS)), seen(), True),
        (HEALTHY, seen(admission=ADMITTED), True),
        (HEALTHY, seen(admission=replace(ADMITTED, instance=TWO)), False),
        (replace(HEALTHY, stored=memory(repair_record=DOUBT)), seen(), True),
        (replace(HEALTHY, node=MARKED), seen(), True),
        (replace(HEALTHY, node=Absent()), seen(), False),
        (PARKED, seen(), False),
        (replace(PARKED, node=MARKED), seen(), True),
        (replace(PARKED, stored=memory(repair_record=DOUBT)), seen(), False),
        (ENDED, TWO_THREE, False),
        (ENDED, None, True),
        (ENDED, OF_THREE, True),
        (replace(ENDED, node=READY), TWO_THREE, True),
        (replace(DEAD, node=Absent()), TWO_THREE, True),
        (replace(ENDED, fleet=fleet(group(member(TWO), **OURS))), TWO_THREE, False),
        (in_trouble(RepairAction.RESTART), seen(), True),
        (silent_worker(60, **SOME_TROUBLE, stored=memory(repair_record=DOUBT)), seen(), False),
        (LEAVING, seen(), True),
        (ARRIVING, TWO_THREE, True),
        (
            facts(
                instance=instance(tags={}), fleet=fleet(group(member(TWO), **OURS)), node=Absent()
            ),
            seen(),
            False,
        ),
        (replace(HEALTHY, node=UNKNOWN), seen(), False),
    ],
)
def test_a_pass_is_needed_only_where_something_may_be_to_do(
    of: Facts, there: ControlPlaneState | None, needs: bool
) -> None:
    assert needs_pass(of, assess(of, Role.CONTROL_PLANE), Policy(), there) is needs


# The choice of the machine to ask, and the order in which machines wait


def test_a_machine_that_answered_for_etcd_is_removed_by_another_healthy_voter() -> None:
    five = (
        etcd_member(1, is_leader=True),
        etcd_member(2, responds=False),
        *(etcd_member(number) for number in (3, 4, 5)),
    )
    steps = plan_of(
        replace(LEAVING, fleet=of_three("Terminating:Wait")), seen(*five, queried_instance=ONE)
    ).steps
    assert {
        step.executor for step in steps if isinstance(step, RemoveEtcdMember | MoveEtcdLeader)
    } == {THREE}


def test_a_machine_keeps_its_member_if_no_other_could_remove_it() -> None:
    assert plan_of(taken(SPOT), seen(etcd_member(1), queried_instance=ONE)).steps == (
        BlockedByEtcd(ONE, "unknown: no other control plane answers for etcd"),
    )


def test_a_control_plane_that_waits_for_its_turn_to_join_causes_no_alert() -> None:
    waited = replace(ARRIVING, instance=replace(LAUNCHED, launched_at=ago(1800)))
    there = seen(
        etcd_member(2),
        etcd_member(3),
        joining=frozenset({FOUR}),
        admission=replace(ADMITTED, instance=FOUR),
    )
    why = f"it waits for its turn: {FOUR} is joining"
    assert plan_of(waited, there).steps[-1] == Requeue(LATER, why)
    over = replace(there, admission=replace(OVER, instance=FOUR))
    assert plan_of(waited, over).steps[-1] == BlockedByEtcd(
        ONE, f"{ONE} wants to join since 11:30:00 UTC and has to wait: {why}"
    )


@pytest.mark.parametrize(("listed", "may_join"), [("Pending:Wait", False), ("Terminating", True)])
def test_an_admitted_machine_without_a_token_keeps_its_turn_until_its_launch_is_abandoned(
    listed: str, may_join: bool
) -> None:
    (ours,) = of_three("Pending:Wait").groups
    with_admitted = replace(ours, members=(*ours.members, member(FOUR, listed)))
    next_machine = replace(ARRIVING, fleet=fleet(with_admitted))
    there = replace(TWO_THREE, admission=replace(OVER, instance=FOUR))
    assert (IssueJoinToken in kinds(plan_of(next_machine, there))) is may_join


def test_etcd_is_checked_again_for_an_admitted_machine_that_is_not_a_member_yet() -> None:
    steps = plan_of(ARRIVING, replace(TWO_THREE, admission=ADMITTED)).steps
    (admit,) = (step for step in steps if isinstance(step, AdmitToEtcd))
    assert admit.already_admitted


def test_another_control_plane_deletes_the_certificates_of_an_admitted_machine_that_died() -> None:
    steps = plan_of(DEAD, replace(OF_THREE, admission=ADMITTED)).steps
    assert DeleteJoinCertificates(ONE, THREE, "it does not join any more") in steps


def test_a_control_plane_that_left_its_group_during_its_join_gets_no_load_balancer() -> None:
    tags = {key: value for key, value in TAGS.items() if key != GROUP_TAG}
    others = fleet(group(member(TWO), member(THREE), **OURS))
    detached = replace(JOINING, instance=replace(LAUNCHED, tags=tags), fleet=others)
    assert kinds(plan_of(detached, TWO_THREE)) == [ApproveCertificates, Requeue]
