"""The names and types of the fields that a test may change in each builder."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import TypedDict

from functions.domain.machine.facts import (
    Absent,
    Case,
    FailedLaunch,
    InstanceRecord,
    ManagedGroups,
    Pause,
    StoredState,
    Unknown,
)
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.objects.notice import Notice, ScheduledEvent
from functions.domain.objects.resources import (
    Condition,
    Instance,
    InstanceId,
    Node,
    Pod,
    Role,
    Taint,
    Target,
)
from functions.domain.policy.circuit_breaker import ClusterHealth
from functions.domain.policy.repair_policy import FailedStatusCheck, RepairRecord


class InstanceChanges(TypedDict, total=False):
    address: str | None
    launched_at: datetime
    tags: dict[str, str]
    is_spot: bool
    zone: str
    image: str
    private_addresses: tuple[str, ...]
    ipv6_addresses: tuple[str, ...]
    public_address: str | None
    private_dns_name: str | None
    public_dns_name: str | None
    profile: str
    vpc: str
    subnet: str
    metadata_tokens: str
    metadata_hops: int


class NodeChanges(TypedDict, total=False):
    name: str
    uid: str
    resource_version: str
    provider_id: str
    addresses: tuple[str, ...]
    ready: bool
    unschedulable: bool
    taints: tuple[Taint, ...]
    labels: dict[str, str]
    annotations: dict[str, str]
    created_at: datetime | None
    conditions: tuple[Condition, ...]


class GroupChanges(TypedDict, total=False):
    name: str
    cluster: str
    role: Role | None
    desired: int
    target_groups: tuple[str, ...]
    classic_load_balancers: tuple[str, ...]
    suspended_processes: frozenset[str]
    launch_suspended_until: datetime | None
    api_target_group: str | None
    tags: Mapping[str, str]


class JoinRecordChanges(TypedDict, total=False):
    launched_at: datetime
    group: str
    role: Role
    node_name: str
    zone: str
    image: str
    token_id: str
    issued_at: datetime
    token_expires_at: datetime
    busy_until: datetime
    secret_uid: str | None
    end_reason: str | None
    keep_until: datetime | None
    profile: str
    vpc: str
    subnet: str


class ApprovalChanges(TypedDict, total=False):
    instance: InstanceId
    launched_at: datetime
    client_uid: str | None
    client_key_sha256: str | None
    client_approved_at: datetime | None
    serving_uid: str | None
    serving_key_sha256: str | None
    serving_approved_at: datetime | None
    denial_reason: str | None
    earlier_client_keys: tuple[str, ...]
    certificates: tuple[str, ...]
    certified_at: datetime | None
    certified_until: datetime | None


class CaseChanges(TypedDict, total=False):
    opened_at: datetime
    group: str | None
    node_name: str | None
    role: Role


class RecordChanges(TypedDict, total=False):
    instance: InstanceId
    group: str
    role: Role
    node_name: str
    node_uid: str
    first_seen: datetime
    is_terminated: bool


class MemoryChanges(TypedDict, total=False):
    case: Case | None
    record: InstanceRecord | None
    pauses: tuple[Pause, ...]
    in_flight: frozenset[InstanceId]
    joins: tuple[JoinRecord, ...]
    approvals: tuple[Approval, ...]
    failed_launches: tuple[FailedLaunch, ...]
    repair_record: RepairRecord | None
    admission: Admission | None


class FactsChanges(TypedDict, total=False):
    cluster: str
    instance_id: InstanceId
    observed_at: datetime
    instance: Instance | Absent | Unknown
    fleet: ManagedGroups | Unknown
    stored: StoredState | Unknown
    node: Node | Absent | Unknown
    pods: tuple[Pod, ...] | Unknown
    attachments: tuple[str, ...] | Unknown
    targets: tuple[Target, ...] | Unknown
    announced: Notice | None
    notice: Notice | None
    scheduled_events: tuple[ScheduledEvent, ...] | Unknown
    nodes_ready: Mapping[InstanceId, bool] | Unknown
    lease_renewed_at: datetime | Absent | Unknown
    failed_status_checks: tuple[FailedStatusCheck, ...] | Unknown
    cluster_health: ClusterHealth | Unknown
    other_workers: frozenset[InstanceId] | Unknown
    invitation: Invitation | Absent | Unknown
    annotation_pause_since: datetime | Unknown | None
