"""Situations of control planes, and the plan that each must get."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any, Unpack

from functions.control_planes.plans.control_plane import plan_control_plane
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import (
    COMPONENTS,
    EtcdMember,
    MemberLink,
    StaticPod,
    StoredSnapshot,
)
from functions.domain.machine.assess import assess
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.objects.join_records import Admission
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    DRAINING_ANNOTATION,
    ROLE_TAG,
    InstanceId,
    InstanceState,
    Role,
    Target,
)
from functions.reconcile.plan import (
    AdmitToEtcd,
    AlertLaunchFailed,
    ApproveCertificates,
    AwaitDetach,
    AwaitReplacement,
    BlockedByEtcd,
    CompleteHook,
    Cordon,
    DeleteJoinCertificates,
    DeleteNode,
    Fence,
    Heartbeat,
    IssueJoinToken,
    JoinLoadBalancers,
    LeaveLoadBalancers,
    MoveEtcdLeader,
    OpenCase,
    Plan,
    RecordFailedLaunch,
    RemoveEtcdMember,
    Requeue,
    RevokeJoinToken,
    TakeSnapshot,
    UploadJoinCertificates,
    WaitForVolumes,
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
from tests.model.etcds import etcd_member, etcd_of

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
    """Leave out the wait for volumes, which is that of any drain."""
    return [type(step) for step in plan.steps if not isinstance(step, WaitForVolumes)]


SILENT = etcd_member(1, responds=False)
OF_THREE = seen(SILENT, etcd_member(2), etcd_member(3))
DEAD = a_control_plane(InstanceState.TERMINATED, "Terminating:Wait")
DRAINED = node(
    labels=LABELS,
    unschedulable=True,
    annotations={DRAINING_ANNOTATION: (NOW - timedelta(seconds=3)).isoformat()},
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
    LeaveLoadBalancers,
    Fence,
    RemoveEtcdMember,
    AwaitDetach,
    DeleteNode,
    CompleteHook,
    AwaitReplacement,
]
GIVEN_UP = [
    LeaveLoadBalancers,
    Heartbeat,
    RevokeJoinToken,
    AlertLaunchFailed,
    RecordFailedLaunch,
]
ENDS = [CompleteHook, DeleteJoinCertificates, Requeue]
LET_IN = [Heartbeat, AdmitToEtcd, UploadJoinCertificates, IssueJoinToken]
PLANS: dict[str, tuple[Facts, ControlPlaneState, list[type]]] = {
    "dead": (DEAD, OF_THREE, [*HEALED, Requeue]),
    "dead, a snapshot is due": (
        DEAD,
        replace(OF_THREE, snapshot=StoredSnapshot("key", NOW - EVERY)),
        [OpenCase, LeaveLoadBalancers, Fence, TakeSnapshot, *HEALED[3:], Requeue],
    ),
    "dead, when the last snapshot was is unknown": (
        DEAD,
        replace(OF_THREE, snapshot=UNKNOWN),
        [*HEALED, Requeue],
    ),
    "dead, its member went with an earlier pass": (
        replace(DEAD, stored=memory(case=case(role=Role.CONTROL_PLANE))),
        TWO_THREE,
        [LeaveLoadBalancers, AwaitReplacement, *HEALED[2:3], *HEALED[4:], Requeue],
    ),
    "dead, its member is gone": (DEAD, TWO_THREE, [*HEALED[:3], *HEALED[4:], Requeue]),
    "dead, no quorum": (
        DEAD,
        seen(SILENT, etcd_member(2, responds=False), etcd_member(3)),
        [OpenCase, LeaveLoadBalancers, Fence, BlockedByEtcd],
    ),
    "dead, a learner is there": (
        DEAD,
        seen(SILENT, etcd_member(2), etcd_member(3), etcd_member(4, is_learner=True)),
        [OpenCase, LeaveLoadBalancers, Fence, BlockedByEtcd],
    ),
    "dead, etcd unknown": (
        DEAD,
        replace(OF_THREE, etcd=UNKNOWN, member_links=UNKNOWN),
        [Heartbeat, Requeue],
    ),
    "dead, whose members they are unknown": (
        DEAD,
        replace(OF_THREE, member_links=UNKNOWN),
        [Heartbeat, Requeue],
    ),
    "dead, nobody could be asked": (
        DEAD,
        replace(OF_THREE, queried_instance=None),
        [Heartbeat, Requeue],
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
        [OpenCase, LeaveLoadBalancers, DeleteJoinCertificates, BlockedByEtcd],
    ),
    "dead while it joined, its learner is gone": (
        replace(DEAD, stored=HAS_TOKEN, node=Absent()),
        seen(etcd_member(2), etcd_member(3), **OF_ONE),
        [
            OpenCase,
            LeaveLoadBalancers,
            DeleteJoinCertificates,
            CompleteHook,
            AwaitReplacement,
            RevokeJoinToken,
            Requeue,
        ],
    ),
    "stopped": (
        a_control_plane(InstanceState.STOPPED),
        OF_THREE,
        [OpenCase, LeaveLoadBalancers, Fence, AwaitReplacement, Requeue],
    ),
    "stopped, and its group ends it": (
        a_control_plane(InstanceState.STOPPED, "Terminating:Wait"),
        OF_THREE,
        [
            OpenCase,
            LeaveLoadBalancers,
            Fence,
            RemoveEtcdMember,
            CompleteHook,
            AwaitReplacement,
            Requeue,
        ],
    ),
    "stopped, and its group would end what the quorum needs": (
        a_control_plane(InstanceState.STOPPED, "Terminating:Wait"),
        seen(SILENT, etcd_member(2, responds=False), etcd_member(3)),
        [OpenCase, LeaveLoadBalancers, Fence, BlockedByEtcd],
    ),
    "leaving ahead of its maintenance": (AHEAD, seen(), [Cordon, Requeue]),
    "leaving": (LET_GO, seen(), [Heartbeat, Cordon, LeaveLoadBalancers, Requeue]),
    "leaving, and nobody else serves": (
        LET_GO,
        seen(healthy_targets=frozenset({ONE})),
        [Heartbeat, Cordon, Requeue],
    ),
    "leaving, and who serves is unknown": (
        LET_GO,
        seen(healthy_targets=UNKNOWN),
        [Heartbeat, Cordon, Requeue],
    ),
    "retained when its hook ran out": (
        a_control_plane(listed="Terminating:Retained", node=DRAINED),
        seen(),
        [MoveEtcdLeader, RemoveEtcdMember, Requeue],
    ),
    "leaving, drained": (
        LEAVING,
        seen(),
        [Heartbeat, MoveEtcdLeader, RemoveEtcdMember, CompleteHook, Requeue],
    ),
    "leaving, drained, another leads": (
        LEAVING,
        seen(etcd_member(1), etcd_member(2, is_leader=True), etcd_member(3)),
        [Heartbeat, RemoveEtcdMember, CompleteHook, Requeue],
    ),
    "leaving, no quorum without it": (
        LEAVING,
        seen(etcd_member(1), etcd_member(2, responds=False), etcd_member(3)),
        [Heartbeat, BlockedByEtcd],
    ),
    "leaving, its member is gone": (
        LEAVING,
        TWO_THREE,
        [Heartbeat, CompleteHook, Requeue],
    ),
    "leaving, etcd unknown": (LEAVING, replace(seen(), etcd=UNKNOWN), [Heartbeat, Requeue]),
    "ends by itself": (
        a_control_plane(InstanceState.SHUTTING_DOWN, "Terminating:Wait", node=DRAINED),
        seen(),
        [Heartbeat, Requeue, Requeue],
    ),
    "arriving": (ARRIVING, TWO_THREE, [*LET_IN, JoinLoadBalancers, Requeue]),
    "arriving, registered already": (
        ARRIVING,
        replace(TWO_THREE, registered_targets=frozenset({ONE, TWO, THREE})),
        [*LET_IN, Requeue],
    ),
    "arriving, etcd unknown": (
        ARRIVING,
        replace(TWO_THREE, etcd=UNKNOWN),
        [Heartbeat, Requeue],
    ),
    "joining": (
        JOINING,
        seen(LEARNER, etcd_member(2), etcd_member(3), **OF_ONE),
        [Heartbeat, ApproveCertificates, JoinLoadBalancers, Requeue],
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
            Heartbeat,
            ApproveCertificates,
            UploadJoinCertificates,
            IssueJoinToken,
            JoinLoadBalancers,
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
        [Heartbeat, ApproveCertificates, JoinLoadBalancers, Requeue],
    ),
    "Ready, not in etcd": (
        replace(JOINING, node=node(labels=LABELS)),
        replace(TWO_THREE, **OF_ONE),
        [Heartbeat, ApproveCertificates, JoinLoadBalancers, Requeue],
    ),
    "Ready and healthy, a voter": (
        replace(
            JOINING,
            node=node(labels=LABELS),
            stored=replace(HAS_TOKEN, approvals=(approval(client_approved_at=NOW),)),
        ),
        seen(**OF_ONE, healthy_targets=frozenset({ONE, TWO, THREE})),
        [
            CompleteHook,
            ApproveCertificates,
            RevokeJoinToken,
            DeleteJoinCertificates,
            Requeue,
        ],
    ),
}
