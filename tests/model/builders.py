"""Small builders of facts, so that a test states only the values that matter to it."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Unpack

from functions.domain.machine.facts import (
    Case,
    Facts,
    InstanceRecord,
    ManagedGroups,
    Pause,
    Phase,
    StoredState,
)
from functions.domain.objects.join_records import Approval, JoinRecord, JoinState
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    CONTROL_PLANE_LABEL,
    CORDONED_ANNOTATION,
    FENCED_ANNOTATION,
    GROUP_TAG,
    OUT_OF_SERVICE_TAINT,
    ROLE_TAG,
    Condition,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Role,
    Taint,
)
from functions.domain.policy.circuit_breaker import ClusterHealth
from functions.settings import Settings
from tests.model.changes import (
    ApprovalChanges,
    CaseChanges,
    FactsChanges,
    GroupChanges,
    InstanceChanges,
    JoinRecordChanges,
    MemoryChanges,
    NodeChanges,
    RecordChanges,
)

CLUSTER = "drill"
WORKERS = "drill-worker"
TARGET_GROUP = (
    "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/web/0123456789abcdef"
)
NOW = datetime(2026, 11, 21, 12, 0, tzinfo=UTC)
OUT_OF_SERVICE = Taint(OUT_OF_SERVICE_TAINT, "NoExecute", "nodeshutdown")

REQUIRED_VARIABLES = {
    "REGROW_CLUSTER": CLUSTER,
    "REGROW_PASS_QUEUE_URL": "http://queues.test/regrow-drill-pass.fifo",
    "REGROW_SNAPSHOT_BUCKET": "regrow-drill-123456789012-snapshots",
    "REGROW_INBOX_QUEUE_URL": "http://queues.test/regrow-drill-inbox",
    "REGROW_TABLE": "regrow-drill",
    "REGROW_TOPIC_ARN": "arn:aws:sns:us-east-1:123456789012:regrow-drill",
    "REGROW_KUBECONFIG_PATH": "/regrow/drill/kubeconfig",
}
# `regrow create` records this for a new cluster.
OWN_PROFILES = {
    "REGROW_CONTROL_PLANE_PROFILES": "regrow-drill-control-plane",
    "REGROW_WORKER_PROFILES": "regrow-drill-worker",
}
_SAVES_NO_CAS = {"REGROW_BACK_UP_AUTHORITIES": "no"}
# Only the worlds of the restore tests simulate the timer that takes these snapshots.
_NO_TIMER = {"REGROW_FREQUENT_SNAPSHOT_S": "none"}
ENVIRONMENT = REQUIRED_VARIABLES | OWN_PROFILES | _SAVES_NO_CAS | _NO_TIMER
SETTINGS = Settings.from_env(ENVIRONMENT)
ANY_PROFILE = Settings.from_env(
    REQUIRED_VARIABLES | _SAVES_NO_CAS | _NO_TIMER | {"REGROW_ENFORCE_PROFILES": "off"}
)
# Regrow restores nothing, and replaces no broken control plane, unless the operator asks.
ONLY_ASKED = Settings.from_env(ENVIRONMENT | {"REGROW_RESTORE": "ask"})
WAITS_FOR_PDBS = Settings.from_env(ENVIRONMENT | {"REGROW_RENEW_DRAIN_FIRST": "no"})
# With these settings, every clean-up needs one of two slots.
LIMITED = Settings.from_env({**ENVIRONMENT, "REGROW_MAX_IN_FLIGHT": "2"})


def machine(number: int) -> InstanceId:
    return InstanceId(f"i-{number:017x}")


ONE, TWO, THREE = machine(1), machine(2), machine(3)


def profile(name: str) -> str:
    return f"arn:aws:iam::123456789012:instance-profile/{name}"


def instance(
    id_: InstanceId = ONE,
    state: InstanceState = InstanceState.RUNNING,
    **changes: Unpack[InstanceChanges],
) -> Instance:
    tags = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker", GROUP_TAG: WORKERS}
    address = None if state is InstanceState.TERMINATED else f"10.77.1.{int(id_[2:], 16)}"
    launched_at = NOW - timedelta(days=1)
    whole = Instance(
        id_, state, address, launched_at, tags, zone="us-east-1a", image="ami-0123456789abcdef0"
    )
    role = changes.get("tags", tags).get(ROLE_TAG, "worker")
    return replace(replace(whole, profile=profile(f"regrow-{CLUSTER}-{role}")), **changes)


def launched(
    id_: InstanceId = ONE,
    age: timedelta = timedelta(seconds=30),
    **changes: Unpack[InstanceChanges],
) -> Instance:
    """Return an instance that has just been launched."""
    usual: InstanceChanges = {"launched_at": NOW - age}
    return instance(id_, **usual | changes)


def join(
    id_: InstanceId = ONE, state: JoinState = JoinState.ISSUED, **changes: Unpack[JoinRecordChanges]
) -> JoinRecord:
    """Return the join record of `launched(id_)`."""
    issued_at = changes.get("issued_at", NOW)
    whole = JoinRecord(
        instance=id_,
        launched_at=NOW - timedelta(seconds=30),
        group=WORKERS,
        role=Role.WORKER,
        node_name=id_,
        zone="us-east-1a",
        image="ami-0123456789abcdef0",
        token_id="abc123",
        state=state,
        issued_at=issued_at,
        token_expires_at=issued_at + timedelta(minutes=15),
        busy_until=issued_at + timedelta(seconds=25),
    )
    return replace(whole, **changes)


def approval(id_: InstanceId = ONE, **changes: Unpack[ApprovalChanges]) -> Approval:
    return replace(Approval(id_, NOW - timedelta(seconds=30)), **changes)


def member(id_: InstanceId = ONE, lifecycle_state: str = "InService") -> GroupInstance:
    return GroupInstance(id_, lifecycle_state, "Healthy")


def group(*members: GroupInstance, **changes: Unpack[GroupChanges]) -> Group:
    whole = Group(
        name=WORKERS,
        cluster=CLUSTER,
        role=Role.WORKER,
        desired=2,
        members=members,
        target_groups=(TARGET_GROUP,),
    )
    return replace(whole, **changes)


def node(id_: InstanceId = ONE, **changes: Unpack[NodeChanges]) -> Node:
    """Return a worker's Ready Node. Its `uid` distinguishes it from other Nodes of that name."""
    whole = Node(
        name=id_,
        uid=f"uid-of-{id_}",
        resource_version="1",
        provider_id=f"aws:///us-east-1a/{id_}",
        addresses=(f"10.77.1.{int(id_[2:], 16)}", id_),
        ready=True,
        unschedulable=False,
        taints=(),
        labels={},
        annotations={},
    )
    return replace(whole, **changes)


def said(at: datetime) -> tuple[Condition, ...]:
    """Return the conditions of a Node whose kubelet reported Ready at the given time."""
    return (Condition("Ready", "True", heartbeat_at=at),)


def not_ready(
    id_: InstanceId = ONE,
    since: datetime = NOW,
    status: str = "Unknown",
    *others: Condition,
    reason: str = "NodeStatusUnknown",
    message: str = "",
    **changes: Unpack[NodeChanges],
) -> Node:
    """Return a Node that is not Ready.

    The status Unknown means that the controller manager found the kubelet silent. The status False
    means that the kubelet itself reported a problem.
    """
    usual: NodeChanges = {
        "ready": False,
        "conditions": (Condition("Ready", status, reason, message, since), *others),
    }
    return node(id_, **usual | changes)


def silent(seconds: float, **changes: Unpack[FactsChanges]) -> Facts:
    """Return the facts of a worker whose kubelet last reported `seconds` ago.

    The controller manager noticed the silence 40 s after that report.
    """
    heard_at = NOW - timedelta(seconds=seconds)
    return facts_but(
        changes,
        node=not_ready(since=heard_at + timedelta(seconds=40)),
        lease_renewed_at=heard_at,
        cluster_health=ClusterHealth(),
    )


def fenced(id_: InstanceId = ONE, **changes: Unpack[NodeChanges]) -> Node:
    since = (NOW - timedelta(minutes=1)).isoformat()
    marks = {CORDONED_ANNOTATION: since, FENCED_ANNOTATION: since}
    whole = node(id_, ready=False, unschedulable=True, taints=(OUT_OF_SERVICE,), annotations=marks)
    return replace(whole, **changes)


def control_plane_node(id_: InstanceId = ONE) -> Node:
    return node(id_, labels={CONTROL_PLANE_LABEL: ""})


def pod(name: str = "web-0", *, finished: bool = False) -> Pod:
    return Pod("default", name, f"uid-of-{name}", finished, owner=f"owner-of-{name}")


def case(
    id_: InstanceId = ONE, phase: Phase = Phase.CLEANING, **changes: Unpack[CaseChanges]
) -> Case:
    return replace(Case(id_, NOW, phase, WORKERS, id_), **changes)


def record(
    id_: InstanceId = ONE, age: timedelta = timedelta(days=1), **changes: Unpack[RecordChanges]
) -> InstanceRecord:
    whole = InstanceRecord(
        instance=id_,
        group=WORKERS,
        role=Role.WORKER,
        node_name=id_,
        node_uid=f"uid-of-{id_}",
        first_seen=NOW - age,
    )
    return replace(whole, **changes)


def pause(of: str = CLUSTER, minutes: int = 60) -> Pause:
    return Pause(of, NOW + timedelta(minutes=minutes), "the network is being rebuilt")


def memory(**changes: Unpack[MemoryChanges]) -> StoredState:
    return replace(StoredState(None, None, (), frozenset()), **changes)


def fleet(*groups: Group, others_known: bool = True) -> ManagedGroups:
    return ManagedGroups(groups or (group(member(ONE), member(TWO)),), others_known)


def facts(**changes: Unpack[FactsChanges]) -> Facts:
    """Return the facts of a healthy worker in a complete group, with the changes applied."""
    whole = Facts(
        cluster=CLUSTER,
        instance_id=ONE,
        observed_at=NOW,
        instance=instance(),
        fleet=fleet(),
        stored=memory(),
        node=node(),
        nodes_ready={ONE: True, TWO: True},
    )
    return replace(whole, **changes)


def facts_but(changes: FactsChanges, **usual: Unpack[FactsChanges]) -> Facts:
    """Return facts for a test's own builder. The caller's `changes` override `usual`."""
    return facts(**usual | changes)
