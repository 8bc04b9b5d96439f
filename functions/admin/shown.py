"""The fields that the answers to `report` and `explain` contain."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import is_dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import Any, get_args

from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd, EtcdMember, MemberLink, StaticPod
from functions.domain.machine.facts import (
    Absent,
    Case,
    Facts,
    FailedLaunch,
    InstanceRecord,
    ManagedGroups,
    Pause,
    StoredState,
    Unknown,
)
from functions.domain.machine.machine_evidence import MachineEvidence
from functions.domain.machine.observation import Observation
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.objects.notice import Notice, ScheduledEvent
from functions.domain.objects.resources import (
    Condition,
    Group,
    GroupInstance,
    Instance,
    Node,
    Pod,
    Taint,
    Target,
)
from functions.domain.policy.circuit_breaker import CircuitBreaker, ClusterHealth
from functions.domain.policy.repair_policy import FailedStatusCheck, RepairAttempt, RepairRecord
from functions.reconcile.plan import Step

FACTS: Mapping[type, str] = {
    Case: "instance opened_at phase group node_name role",
    JoinRecord: (
        "instance launched_at group role node_name zone image token_id state issued_at "
        "token_expires_at busy_until secret_uid end_reason keep_until "
        "profile vpc subnet"
    ),
    Facts: (
        "cluster instance_id observed_at instance fleet stored node pods "
        "attachments targets announced notice scheduled_events nodes_ready "
        "lease_renewed_at failed_status_checks cluster_health "
        "other_workers invitation annotation_pause_since"
    ),
    Instance: (
        "id state address launched_at tags is_spot zone image private_addresses "
        "ipv6_addresses public_address private_dns_name public_dns_name profile vpc subnet "
        "metadata_tokens metadata_hops instance_type"
    ),
    MachineEvidence: "at occasion cause cause_in parts unread journals",
    Observation: "instance group verdict reason steps since until drained_by_others",
    Absent: "",
    Unknown: "reason",
    ManagedGroups: "groups ec2_knows_others",
    Group: (
        "name cluster role desired members target_groups classic_load_balancers "
        "suspended_processes launch_suspended_until api_target_group tags"
    ),
    GroupInstance: ("id lifecycle_state health scale_in_protected weight returns"),
    StoredState: (
        "case record pauses in_flight joins approvals failed_launches repair_record admission"
    ),
    InstanceRecord: ("instance group role node_name node_uid first_seen is_terminated"),
    Pause: "subject until reason source",
    Approval: (
        "instance launched_at client_uid client_key_sha256 client_approved_at "
        "serving_uid serving_key_sha256 serving_approved_at denial_reason "
        "earlier_client_keys certificates certified_at certified_until"
    ),
    FailedLaunch: "group instance",
    RepairRecord: "instance group since attempts healthy_since condition",
    RepairAttempt: "action at",
    Admission: "instance deadline updated_at",
    Node: (
        "name uid resource_version provider_id addresses ready unschedulable taints labels "
        "annotations created_at conditions"
    ),
    Taint: "key effect value time_added",
    Condition: "type status reason message since heartbeat_at",
    Pod: (
        "namespace name uid finished is_terminating is_static is_daemonset "
        "owner labels priority local_data opt_out_annotation deletion_deadline "
        "created_at"
    ),
    Target: "load_balancer draining",
    Notice: "cause action received_at until",
    ScheduledEvent: "code not_before description",
    FailedStatusCheck: "check since",
    ClusterHealth: ("open_breakers repair_records instance_refresh_running"),
    CircuitBreaker: "scope reason until",
    Invitation: "instance launched_at until",
    ControlPlaneState: (
        "at etcd queried_instance member_links static_pods joined standby "
        "joining registered_targets healthy_targets snapshot_at admission"
    ),
    Etcd: "queried_instance members cluster_id linearizable stray_alarms",
    EtcdMember: (
        "id name peer_urls client_urls is_learner is_leader responds "
        "alarms raft_index size_bytes version"
    ),
    MemberLink: "member instance node_name reason is_orphan",
    StaticPod: "component node_name uid ready client_url",
}
STEPS: Mapping[type, str] = {kind: kind.JSON_FIELDS for kind in get_args(Step)}
_FIELDS = {kind: text.split() for kind, text in {**FACTS, **STEPS}.items()}


def to_json_data(value: Any) -> Any:
    """Turn Regrow's data classes into data for JSON.

    A class without fields becomes its name. For example, Absent becomes `absent`.
    """
    if is_dataclass(value) and not isinstance(value, type):
        data = {name: to_json_data(getattr(value, name)) for name in _FIELDS[type(value)]}
        return data or type(value).__name__.lower()
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Mapping):
        return {str(key): to_json_data(item) for key, item in value.items()}
    if isinstance(value, (tuple, list, frozenset)):
        return [to_json_data(item) for item in value]
    return value
