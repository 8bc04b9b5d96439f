"""Tests of the steps that follow from the state of a control plane and of etcd.

They cover a table of cases, the order of the steps, and steps that no plan may contain.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any, Unpack

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from functions.control_planes.plans.control_plane import (
    admission_of,
    plan_control_plane,
    plan_orphan,
    plan_snapshot,
    urgency,
)
from functions.domain import quorum
from functions.domain.assess import Verdict, VerdictKind, assess
from functions.domain.control_plane import ControlPlaneState
from functions.domain.etcd import (
    COMPONENTS,
    Etcd,
    EtcdMember,
    MemberLink,
    StaticPod,
    StoredSnapshot,
)
from functions.domain.facts import Absent, Facts, Unknown
from functions.domain.join_records import Admission
from functions.domain.notice import Cause, Notice
from functions.domain.resources import (
    CONTROL_PLANE_LABEL,
    DRAINING_ANNOTATION,
    ROLE_TAG,
    InstanceId,
    InstanceState,
    Role,
    Target,
    Transition,
)
from functions.reconcile.plan import (
    LATER,
    AdmitToEtcd,
    AlertLaunchFailed,
    ApproveCertificates,
    BlockedByEtcd,
    CompleteLifecycleAction,
    Cordon,
    DeleteJoinCertificates,
    DeleteNode,
    DeregisterTargets,
    FreeCleanupSlot,
    IssueJoinToken,
    MoveEtcdLeader,
    OpenCase,
    Plan,
    RecordFailedLaunch,
    RegisterTargets,
    RemoveEtcdMember,
    Requeue,
    RevokeJoinToken,
    SendHeartbeat,
    TaintOutOfService,
    TakeSnapshot,
    UploadJoinCertificates,
    WaitForDetach,
)
from tests.model.builders import (
    NOW,
    ONE,
    SETTINGS,
    approval,
    case,
    facts,
    fleet,
    group,
    instance,
    join,
    machine,
    member,
    memory,
    node,
)
from tests.model.changes import GroupChanges
from tests.model.etcds import etcd_member, etcd_of, unstarted

TWO, THREE, FOUR = machine(2), machine(3), machine(4)
API = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/api/0123456789abcdef"
EVERY = timedelta(hours=1)
TAGS = instance().tags | {ROLE_TAG: "control-plane"}
OURS: GroupChanges = {
    "name": "drill-control-plane",
    "role": Role.CONTROL_PLANE,
    "target_groups": (),
    "api_target_group": API,
}
LABELS = {CONTROL_PLANE_LABEL: ""}
UNKNOWN = Unknown("SSM does not answer")


def of_three(state: str = "InService", **changes: Unpack[GroupChanges]) -> Any:
    members = (member(ONE, state), member(TWO), member(THREE))
    usual: GroupChanges = {**OURS, "desired": 3}
    return fleet(group(*members, **usual | changes))


def a_control_plane(
    state: InstanceState = InstanceState.RUNNING, listed: str = "InService", **changes: Any
) -> Facts:
    """Return the facts of ONE, which is one of three control planes."""
    whole = {
        "instance": instance(ONE, state, tags=TAGS),
        "fleet": of_three(listed),
        "node": node(labels=LABELS),
    }
    return facts(**whole | changes)


def seen(*members: EtcdMember, **changes: Any) -> ControlPlaneState:
    """Return the state of etcd with these members, as THREE reports it.

    Each member is linked to the machine that it is named after.
    """
    etcd = etcd_of(
        *(members or (etcd_member(1), etcd_member(2), etcd_member(3))), queried_instance=THREE
    )
    ties = tuple(
        MemberLink(
            one,
            InstanceId(one.name) if one.name else None,
            one.name or None,
            "by its name",
            is_orphan=not one.name,
        )
        for one in etcd.members
    )
    whole = ControlPlaneState(
        at=NOW,
        etcd=etcd,
        queried_instance=THREE,
        member_links=ties,
        static_pods=tuple(StaticPod(component, ONE, component) for component in COMPONENTS),
        joined=frozenset({TWO, THREE}),
        registered_targets=frozenset({TWO, THREE}),
        healthy_targets=frozenset({TWO, THREE}),
        snapshot=StoredSnapshot("key", NOW),
        lasting_snapshot=StoredSnapshot("lasting", NOW),
    )
    return replace(whole, **changes)


def plan_of(of: Facts, there: ControlPlaneState) -> Plan:
    return plan_control_plane(assess(of, Role.CONTROL_PLANE), of, there, SETTINGS.policy, EVERY)


def kinds(plan: Plan) -> list[type]:
    return [type(step) for step in plan.steps]


SILENT = etcd_member(1, responds=False)
OF_THREE = seen(SILENT, etcd_member(2), etcd_member(3))
DEAD = a_control_plane(InstanceState.TERMINATED, "Terminating:Wait")
DRAINED = node(
    labels=LABELS, unschedulable=True, annotations={DRAINING_ANNOTATION: NOW.isoformat()}
)
LEAVING = a_control_plane(listed="Terminating:Wait", node=DRAINED)
AHEAD = a_control_plane(
    notice=Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW), targets=(Target(API),)
)
LET_GO = a_control_plane(listed="Terminating:Wait", targets=(Target(API),))
LAUNCHED = instance(ONE, tags=TAGS, launched_at=NOW - timedelta(seconds=30))
ARRIVING = a_control_plane(listed="Pending:Wait", instance=LAUNCHED, node=Absent())
TWO_THREE = seen(etcd_member(2), etcd_member(3))
ADMITTED = Admission(ONE, NOW + timedelta(minutes=8), NOW)
OVER = Admission(ONE, NOW, NOW - timedelta(seconds=9))
OUT_OF_TIME: dict[str, Any] = {
    "admission": OVER,
    "registered_targets": frozenset({ONE, TWO, THREE}),
}
HAS_TOKEN = memory(joins=(join(ONE, role=Role.CONTROL_PLANE),))
JOINING = replace(ARRIVING, stored=HAS_TOKEN)
LEARNER = etcd_member(1, is_learner=True)
OF_ONE: dict[str, Any] = {"joining": frozenset({ONE}), "admission": ADMITTED}
HEALED = [
    OpenCase,
    DeregisterTargets,
    TaintOutOfService,
    RemoveEtcdMember,
    WaitForDetach,
    DeleteNode,
    CompleteLifecycleAction,
    FreeCleanupSlot,
]
GIVEN_UP = [
    DeregisterTargets,
    SendHeartbeat,
    RevokeJoinToken,
    AlertLaunchFailed,
    RecordFailedLaunch,
]
ENDS = [CompleteLifecycleAction, DeleteJoinCertificates, Requeue]
LET_IN = [SendHeartbeat, AdmitToEtcd, UploadJoinCertificates, IssueJoinToken]

PLANS: dict[str, tuple[Facts, ControlPlaneState, list[type]]] = {
    "dead": (DEAD, OF_THREE, [*HEALED, Requeue]),
    "dead, a snapshot is due": (
        DEAD,
        replace(OF_THREE, snapshot=StoredSnapshot("key", NOW - EVERY)),
        [OpenCase, DeregisterTargets, TaintOutOfService, TakeSnapshot, *HEALED[3:], Requeue],
    ),
    "dead, when the last snapshot was is unknown": (
        DEAD,
        replace(OF_THREE, snapshot=UNKNOWN),
        [*HEALED, Requeue],
    ),
    "dead, its member went with an earlier pass": (
        replace(DEAD, stored=memory(case=case(role=Role.CONTROL_PLANE))),
        TWO_THREE,
        [DeregisterTargets, FreeCleanupSlot, *HEALED[2:3], *HEALED[4:], Requeue],
    ),
    "dead, its member is gone": (DEAD, TWO_THREE, [*HEALED[:3], *HEALED[4:], Requeue]),
    "dead, no quorum": (
        DEAD,
        seen(SILENT, etcd_member(2, responds=False), etcd_member(3)),
        [OpenCase, DeregisterTargets, TaintOutOfService, BlockedByEtcd],
    ),
    "dead, a learner is there": (
        DEAD,
        seen(SILENT, etcd_member(2), etcd_member(3), etcd_member(4, is_learner=True)),
        [OpenCase, DeregisterTargets, TaintOutOfService, BlockedByEtcd],
    ),
    "dead, etcd unknown": (
        DEAD,
        replace(OF_THREE, etcd=UNKNOWN, member_links=UNKNOWN),
        [SendHeartbeat, Requeue],
    ),
    "dead, whose members they are unknown": (
        DEAD,
        replace(OF_THREE, member_links=UNKNOWN),
        [SendHeartbeat, Requeue],
    ),
    "dead, nobody could be asked": (
        DEAD,
        replace(OF_THREE, queried_instance=None),
        [SendHeartbeat, Requeue],
    ),
    "dead while it joined": (
        replace(DEAD, stored=HAS_TOKEN, node=Absent()),
        seen(replace(LEARNER, responds=False), etcd_member(2), etcd_member(3), **OF_ONE),
        [RemoveEtcdMember, Requeue],
    ),
    "dead while it joined, and etcd changes nothing now": (
        replace(DEAD, stored=HAS_TOKEN, node=Absent()),
        seen(
            replace(LEARNER, responds=False),
            etcd_member(2, is_leader=True, responds=False),
            etcd_member(3),
            **OF_ONE,
        ),
        [OpenCase, DeregisterTargets, DeleteJoinCertificates, BlockedByEtcd],
    ),
    "dead while it joined, its learner is gone": (
        replace(DEAD, stored=HAS_TOKEN, node=Absent()),
        seen(etcd_member(2), etcd_member(3), **OF_ONE),
        [
            OpenCase,
            DeregisterTargets,
            DeleteJoinCertificates,
            CompleteLifecycleAction,
            FreeCleanupSlot,
            RevokeJoinToken,
            Requeue,
        ],
    ),
    "stopped": (
        a_control_plane(InstanceState.STOPPED),
        OF_THREE,
        [OpenCase, DeregisterTargets, TaintOutOfService, FreeCleanupSlot, Requeue],
    ),
    "stopped, and its group ends it": (
        a_control_plane(InstanceState.STOPPED, "Terminating:Wait"),
        OF_THREE,
        [
            OpenCase,
            DeregisterTargets,
            TaintOutOfService,
            RemoveEtcdMember,
            CompleteLifecycleAction,
            FreeCleanupSlot,
            Requeue,
        ],
    ),
    "stopped, and its group would end what the quorum needs": (
        a_control_plane(InstanceState.STOPPED, "Terminating:Wait"),
        seen(SILENT, etcd_member(2, responds=False), etcd_member(3)),
        [OpenCase, DeregisterTargets, TaintOutOfService, BlockedByEtcd],
    ),
    "leaving ahead of its maintenance": (AHEAD, seen(), [Cordon, Requeue]),
    "leaving": (LET_GO, seen(), [SendHeartbeat, Cordon, DeregisterTargets, Requeue]),
    "leaving, and nobody else serves": (
        LET_GO,
        seen(healthy_targets=frozenset({ONE})),
        [SendHeartbeat, Cordon, Requeue],
    ),
    "leaving, and who serves is unknown": (
        LET_GO,
        seen(healthy_targets=UNKNOWN),
        [SendHeartbeat, Cordon, Requeue],
    ),
    "retained when its hook ran out": (
        a_control_plane(listed="Terminating:Retained", node=DRAINED),
        seen(),
        [MoveEtcdLeader, RemoveEtcdMember, Requeue],
    ),
    "leaving, drained": (
        LEAVING,
        seen(),
        [SendHeartbeat, MoveEtcdLeader, RemoveEtcdMember, CompleteLifecycleAction, Requeue],
    ),
    "leaving, drained, another leads": (
        LEAVING,
        seen(etcd_member(1), etcd_member(2, is_leader=True), etcd_member(3)),
        [SendHeartbeat, RemoveEtcdMember, CompleteLifecycleAction, Requeue],
    ),
    "leaving, no quorum without it": (
        LEAVING,
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3)),
        [SendHeartbeat, BlockedByEtcd],
    ),
    "leaving, its member is gone": (
        LEAVING,
        TWO_THREE,
        [SendHeartbeat, CompleteLifecycleAction, Requeue],
    ),
    "leaving, etcd unknown": (LEAVING, replace(seen(), etcd=UNKNOWN), [SendHeartbeat, Requeue]),
    "ends by itself": (
        a_control_plane(InstanceState.SHUTTING_DOWN, "Terminating:Wait", node=DRAINED),
        seen(),
        [SendHeartbeat, Requeue, Requeue],
    ),
    "arriving": (ARRIVING, TWO_THREE, [*LET_IN, RegisterTargets, Requeue]),
    "arriving, registered already": (
        ARRIVING,
        replace(TWO_THREE, registered_targets=frozenset({ONE, TWO, THREE})),
        [*LET_IN, Requeue],
    ),
    "arriving, etcd unknown": (
        ARRIVING,
        replace(TWO_THREE, etcd=UNKNOWN),
        [SendHeartbeat, Requeue],
    ),
    "joining": (
        JOINING,
        seen(LEARNER, etcd_member(2), etcd_member(3), **OF_ONE),
        [SendHeartbeat, ApproveCertificates, RegisterTargets, Requeue],
    ),
    "its token ran out, its member is there": (
        replace(
            JOINING,
            stored=memory(
                joins=(join(role=Role.CONTROL_PLANE, issued_at=NOW - timedelta(minutes=15)),)
            ),
        ),
        seen(**OF_ONE),
        [
            SendHeartbeat,
            ApproveCertificates,
            UploadJoinCertificates,
            IssueJoinToken,
            RegisterTargets,
            Requeue,
        ],
    ),
    "given up before it was in etcd": (
        JOINING,
        replace(TWO_THREE, admission=OVER, joining=frozenset({ONE})),
        [*GIVEN_UP[1:], *ENDS],
    ),
    "given up as a learner": (
        JOINING,
        seen(LEARNER, etcd_member(2), etcd_member(3), **OUT_OF_TIME),
        [*GIVEN_UP, RemoveEtcdMember, *ENDS],
    ),
    "given up as a voter without a Node": (
        JOINING,
        seen(**OUT_OF_TIME),
        [*GIVEN_UP, MoveEtcdLeader, RemoveEtcdMember, *ENDS],
    ),
    "given up, no quorum without it": (
        JOINING,
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3), **OUT_OF_TIME),
        [*GIVEN_UP, BlockedByEtcd],
    ),
    "given up, its API server never served": (
        replace(JOINING, node=node(labels=LABELS)),
        seen(**OUT_OF_TIME),
        [*GIVEN_UP, MoveEtcdLeader, RemoveEtcdMember, *ENDS],
    ),
    "late in service with its Node: it keeps what it has": (
        a_control_plane(instance=LAUNCHED, stored=HAS_TOKEN, node=node(labels=LABELS, ready=False)),
        seen(admission=OVER),
        [RevokeJoinToken, AlertLaunchFailed],
    ),
    "Ready, a learner": (
        replace(JOINING, node=node(labels=LABELS)),
        seen(LEARNER, etcd_member(2), etcd_member(3), **OF_ONE),
        [SendHeartbeat, ApproveCertificates, RegisterTargets, Requeue],
    ),
    "Ready, not in etcd": (
        replace(JOINING, node=node(labels=LABELS)),
        replace(TWO_THREE, **OF_ONE),
        [SendHeartbeat, ApproveCertificates, RegisterTargets, Requeue],
    ),
    "Ready and healthy, a voter": (
        replace(
            JOINING,
            node=node(labels=LABELS),
            stored=replace(HAS_TOKEN, approvals=(approval(client_approved_at=NOW),)),
        ),
        seen(**OF_ONE, healthy_targets=frozenset({ONE, TWO, THREE})),
        [
            CompleteLifecycleAction,
            ApproveCertificates,
            RevokeJoinToken,
            DeleteJoinCertificates,
            Requeue,
        ],
    ),
}


@pytest.mark.parametrize("name", PLANS)
def test_the_steps_follow_from_the_facts(name: str) -> None:
    of, there, steps = PLANS[name]
    assert kinds(plan_of(of, there)) == steps


GATES: dict[str, tuple[ControlPlaneState, str]] = {
    "a member is silent": (
        seen(etcd_member(2), etcd_member(3), etcd_member(4, responds=False)),
        "1 of 3 etcd members do not answer",
    ),
    "an alarm": (
        seen(etcd_member(2, alarms=("NOSPACE",)), etcd_member(3)),
        "etcd has raised an alarm: NOSPACE",
    ),
    "a learner": (
        seen(etcd_member(2), etcd_member(3), etcd_member(4, is_learner=True)),
        "a learner is present",
    ),
    "one voter too many": (
        seen(etcd_member(2), etcd_member(3), etcd_member(4)),
        "etcd has 3 voters",
    ),
    "one voter too few": (seen(etcd_member(3)), f"etcd has no member of {TWO}"),
    "another joins": (
        replace(TWO_THREE, joining=frozenset({FOUR})),
        f"it waits for its turn: {FOUR} is joining",
    ),
    "as many have joined": (
        replace(TWO_THREE, joined=frozenset({TWO, THREE, FOUR})),
        "the cluster wants 3 control planes, and as many have joined already",
    ),
    "nobody serves": (replace(TWO_THREE, healthy_targets=frozenset()), "no healthy target"),
    "only an unknown target serves": (
        replace(TWO_THREE, healthy_targets=frozenset({FOUR})),
        "no healthy target",
    ),
    "who serves is unknown": (replace(TWO_THREE, healthy_targets=UNKNOWN), "SSM does not answer"),
    "who is admitted is unknown": (replace(TWO_THREE, admission=UNKNOWN), "SSM does not answer"),
}


def test_a_control_plane_joins_although_each_zone_has_a_group_of_its_own() -> None:
    members = (member(ONE, "Pending:Wait"), member(TWO), member(THREE))
    zones = (replace(group(one, **OURS), name=f"of-{one.id}", desired=1) for one in members)
    of = replace(ARRIVING, fleet=fleet(*zones))
    assert kinds(plan_of(of, TWO_THREE)) == [*LET_IN, RegisterTargets, Requeue]


@pytest.mark.parametrize("name", GATES)
def test_no_control_plane_joins_before_etcd_and_load_balancer_are_ready(
    name: str,
) -> None:
    there, reason = GATES[name]
    *beats, last = plan_of(ARRIVING, there).steps
    assert kinds(Plan(tuple(beats))) == [SendHeartbeat]
    assert isinstance(last, Requeue)
    assert last.after == LATER
    assert reason in last.reason


@pytest.mark.parametrize("name", GATES)
def test_the_operator_is_notified_if_a_control_plane_waits_fifteen_minutes_to_join(
    name: str,
) -> None:
    there, reason = GATES[name]
    for age_min, waits in ((14, Requeue), (15, BlockedByEtcd)):
        launched = replace(LAUNCHED, launched_at=NOW - timedelta(minutes=age_min))
        *beats, last = plan_of(replace(ARRIVING, instance=launched), there).steps
        assert kinds(Plan((*beats, last))) == [SendHeartbeat, waits]
        assert reason in last.reason
        if isinstance(last, BlockedByEtcd):
            assert last.subject == ONE
            assert last.reason.startswith(f"{ONE} wants to join since 11:45Z and has to wait: ")


def test_the_next_control_plane_joins_before_the_last_leaving_voter_is_removed() -> None:
    there = replace(seen(etcd_member(2)), joined=frozenset(), healthy_targets=frozenset({TWO}))
    of_one = replace(ARRIVING, fleet=of_three("Pending:Wait", desired=1))
    (admit,) = (step for step in plan_of(of_one, there).steps if isinstance(step, AdmitToEtcd))
    assert admit.voters_after_join == 2


def test_an_admission_from_the_moment_of_a_launch_belongs_to_that_launch() -> None:
    for written_at, is_its in (
        (LAUNCHED.launched_at, True),
        (LAUNCHED.launched_at - timedelta(seconds=1), False),
    ):
        admission = replace(OVER, updated_at=written_at)
        assert admission_of(ARRIVING, seen(admission=admission)) == (admission if is_its else None)


def test_nothing_is_done_about_a_healthy_control_plane() -> None:
    assert plan_of(a_control_plane(), seen()) == Plan()


def test_an_admission_says_how_many_voters_etcd_will_have_and_who_executes_it() -> None:
    (admit,) = [
        step for step in plan_of(ARRIVING, TWO_THREE).steps if isinstance(step, AdmitToEtcd)
    ]
    assert (admit.instance, admit.executor, admit.voters_after_join) == (ONE, THREE, 3)


def test_an_election_is_waited_for_silently_but_only_for_a_minute() -> None:
    assert isinstance(OF_THREE.etcd, Etcd)
    members = tuple(replace(one, is_leader=one.id == SILENT.id) for one in OF_THREE.etcd.members)
    there = replace(OF_THREE, etcd=replace(OF_THREE.etcd, members=members))
    for age, tells in ((0, False), (59, False), (61, True)):
        begun = memory(
            case=replace(case(ONE, role=Role.CONTROL_PLANE), opened_at=NOW - timedelta(seconds=age))
        )
        (waits,) = [
            step
            for step in plan_of(replace(DEAD, stored=begun), there).steps
            if isinstance(step, BlockedByEtcd)
        ]
        assert waits.sends_alert == tells


def test_an_orphan_member_is_removed_only_while_no_machine_is_joining() -> None:
    orphan = unstarted(9)
    there = seen(etcd_member(2), etcd_member(3), orphan)
    assert kinds(plan_orphan(orphan, replace(there, joining=frozenset({FOUR})), EVERY)) == [Requeue]
    assert kinds(plan_orphan(orphan, there, EVERY)) == [RemoveEtcdMember]


def test_no_voter_is_removed_while_there_is_an_orphan_member() -> None:
    there = seen(SILENT, etcd_member(2), etcd_member(3))
    stranger = etcd_member(9, name="somebody", responds=False)
    orphan = MemberLink(stranger, None, None, "nobody's", is_orphan=True)
    ties = (*there.member_links, orphan)  # type: ignore[misc]
    plan = plan_of(DEAD, replace(there, member_links=ties))
    assert [type(step) for step in plan.steps][-1] is BlockedByEtcd


@pytest.mark.parametrize(
    ("age", "due", "overdue"),
    [(None, True, True), (58, False, False), (59, True, False), (120, True, True)],
)
def test_a_snapshot_is_due_at_a_fixed_time_and_reported_after_twice_the_interval(
    age: int | None, *, due: bool, overdue: bool
) -> None:
    plan = plan_snapshot(
        seen(snapshot=None if age is None else StoredSnapshot("key", NOW - timedelta(minutes=age))),
        EVERY,
    )
    assert [step.overdue for step in plan.steps if isinstance(step, TakeSnapshot)] == (
        [overdue] if due else []
    )


def test_the_most_urgent_control_plane_comes_first_and_among_equals_the_one_with_a_case() -> None:
    begun = facts(stored=memory(case=case(ONE, role=Role.CONTROL_PLANE)))
    order = [
        (VerdictKind.DEAD, begun),
        (VerdictKind.DEAD, facts()),
        (VerdictKind.LEAVING, begun),
        (VerdictKind.LEAVING, facts()),
        (VerdictKind.HEALTHY, facts()),
        (VerdictKind.JOINING, facts(stored=memory(joins=(join(),)))),
        (VerdictKind.JOINING, facts()),
        (VerdictKind.UNDECIDED, facts()),
    ]
    urgencies = [urgency(Verdict(kind, "so"), of) for kind, of in order]
    assert urgencies == sorted(set(urgencies))


MEMBERS = st.builds(
    lambda number, learner, answers, alarm, named: etcd_member(
        number,
        is_learner=learner,
        responds=answers,
        alarms=("NOSPACE",) if alarm else (),
        **({} if named else {"name": ""}),
    ),
    st.integers(1, 7),
    st.sampled_from([False, False, False, True]),
    st.sampled_from([True, True, False]),
    st.sampled_from([False, False, False, True]),
    st.sampled_from([True, True, True, False]),
)
ETCDS = st.lists(MEMBERS, min_size=1, max_size=7, unique_by=lambda one: one.id)
SUBJECTS = st.sampled_from(
    [DEAD, LEAVING, ARRIVING, JOINING, replace(JOINING, node=node(labels=LABELS))]
)
SEEN = st.builds(
    lambda members, linearizable, admission, joined, serving, stale: replace(
        there := seen(*members),
        etcd=replace(there.etcd, linearizable=linearizable),
        admission=admission,
        joined=frozenset(joined),
        healthy_targets=frozenset(serving),
        snapshot=StoredSnapshot("key", NOW - timedelta(hours=3) if stale else NOW),
    ),
    ETCDS,
    st.sampled_from([True, True, True, False]),
    st.sampled_from([None, ADMITTED, OVER]),
    st.sets(st.sampled_from([TWO, THREE, FOUR])),
    st.sets(st.sampled_from([ONE, TWO, THREE])),
    st.booleans(),
)


@settings(max_examples=600, deadline=None)
@given(SUBJECTS, SEEN)
def test_no_plan_removes_a_member_against_the_quorum_rule(
    of: Facts, there: ControlPlaneState
) -> None:
    assert isinstance(there.etcd, Etcd)
    plans = [
        plan_of(of, there),
        *(plan_orphan(orphan, there, EVERY) for orphan in there.orphan_members),
    ]
    for plan in plans:
        removals = [step for step in plan.steps if isinstance(step, RemoveEtcdMember)]
        assert len(removals) <= 1
        for step in removals:
            if step.member.is_learner:
                assert quorum.learner_removal_blocker(there.etcd, step.member) is None
            else:
                assert quorum.removal_blocker(there.etcd, step.member, dead=step.dead) is None
        if any(isinstance(step, BlockedByEtcd) for step in plan.steps):
            assert isinstance(plan.steps[-1], BlockedByEtcd)


@settings(max_examples=600, deadline=None)
@given(SUBJECTS, SEEN)
def test_node_and_hook_are_not_released_before_the_etcd_member_is_removed(
    of: Facts, there: ControlPlaneState
) -> None:
    steps = kinds(plan_of(of, there))
    member_ = there.member_by_instance.get(of.instance_id)
    ends = [
        step
        for step in plan_of(of, there).steps
        if isinstance(step, DeleteNode)
        or (
            isinstance(step, CompleteLifecycleAction)
            and (step.abandon or step.transition is Transition.TERMINATING)
        )
    ]
    if ends and member_:
        assert steps.index(RemoveEtcdMember) < steps.index(type(ends[0]))


@settings(max_examples=600, deadline=None)
@given(SUBJECTS, SEEN)
def test_only_a_healthy_voter_that_serves_requests_enters_service(
    of: Facts, there: ControlPlaneState
) -> None:
    for step in plan_of(of, there).steps:
        if (
            isinstance(step, CompleteLifecycleAction)
            and step.transition is Transition.LAUNCHING
            and not step.abandon
        ):
            joined = there.member_by_instance[of.instance_id]
            assert joined.voter
            assert joined.healthy
            assert not isinstance(there.healthy_targets, Unknown)
            assert of.instance_id in there.healthy_targets
        if isinstance(step, IssueJoinToken):
            assert isinstance(there.etcd, Etcd)
            in_etcd = of.instance_id in there.member_by_instance
            assert (
                in_etcd
                or quorum.admission_blocker(there.etcd, wanted=len(there.joined) + 1) is None
            )
