"""The fields that the answers to `report` and `explain` contain.

Programs read these answers. So a field keeps its name in the answers when it is renamed in the
code. `old=new` means that the answer has the field `old`, and the code has `new`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import is_dataclass
from datetime import datetime, timedelta
from enum import Enum
from typing import Any, get_args

from functions.domain.circuit_breaker import CircuitBreaker, ClusterHealth
from functions.domain.control_plane import ControlPlaneState
from functions.domain.etcd import Etcd, EtcdMember, MemberLink, StaticPod
from functions.domain.facts import (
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
from functions.domain.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.machine_evidence import MachineEvidence
from functions.domain.notice import Notice, ScheduledEvent
from functions.domain.observation import Observation
from functions.domain.repair_policy import FailedStatusCheck, RepairAttempt, RepairRecord
from functions.domain.resources import (
    Condition,
    Group,
    GroupInstance,
    Instance,
    Node,
    Pod,
    Taint,
    Target,
)
from functions.reconcile.plan import Step

FACTS: Mapping[type, str] = {
    Case: "instance opened_at phase group node_name role",
    JoinRecord: (
        "instance launched_at group role node_name zone image token_id state issued_at "
        "expires_at=token_expires_at busy_until secret_uid ended_because=end_reason keep_until "
        "profile vpc subnet"
    ),
    Facts: (
        "cluster id=instance_id at=observed_at instance fleet memory=stored node pods "
        "attachments targets told=announced notice scheduled=scheduled_events nodes_ready "
        "renewed_at=lease_renewed_at impairments=failed_status_checks around=cluster_health "
        "elsewhere=other_workers invitation annotation_holds_since=annotation_pause_since"
    ),
    Instance: (
        "id state address launched_at tags spot=is_spot zone image private_addresses "
        "ipv6_addresses public_address private_dns_name public_dns_name profile vpc subnet "
        "metadata_tokens metadata_hops instance_type"
    ),
    MachineEvidence: "at occasion cause cause_in parts unread journals",
    Observation: "instance group verdict reason steps since until",
    Absent: "",
    Unknown: "reason",
    ManagedGroups: "groups others_known=ec2_knows_others",
    Group: (
        "name cluster role desired members target_groups classic_load_balancers "
        "suspended=suspended_processes launch_suspended_until api_target_group tags"
    ),
    GroupInstance: ("id lifecycle_state health protected=scale_in_protected weight returns"),
    StoredState: (
        "case record pauses in_flight joins approvals abandoned=failed_launches "
        "doubt=repair_record admission"
    ),
    InstanceRecord: ("instance group role node_name node_uid first_seen ended=is_terminated"),
    Pause: "of=subject until reason source",
    Approval: (
        "instance launched_at client_uid client_key_sha256 client_at=client_approved_at "
        "serving_uid serving_key_sha256 serving_at=serving_approved_at denied=denial_reason "
        "earlier_client_keys certificates certified_at certified_until"
    ),
    FailedLaunch: "group instance",
    RepairRecord: "instance group since tried=attempts calm_since=healthy_since condition",
    RepairAttempt: "rung=action at",
    Admission: "instance until=deadline written_at=updated_at",
    Node: (
        "name uid resource_version provider_id addresses ready unschedulable taints labels "
        "annotations created_at conditions"
    ),
    Taint: "key effect value time_added",
    Condition: "type status reason message since said_at=heartbeat_at",
    Pod: (
        "namespace name uid finished ending=is_terminating mirror=is_static daemon=is_daemonset "
        "owner labels priority local_data opts_out=opt_out_annotation gone_by=deletion_deadline "
        "created_at"
    ),
    Target: "of=load_balancer draining",
    Notice: "cause what=action heard_at=received_at until",
    ScheduledEvent: "code not_before description",
    FailedStatusCheck: "check since",
    ClusterHealth: (
        "brakes=open_breakers doubts=repair_records refreshing=instance_refresh_running"
    ),
    CircuitBreaker: "scope reason until",
    Invitation: "instance launched_at until",
    ControlPlaneState: (
        "at etcd asked=queried_instance ties=member_links static_pods joined apart=standby "
        "joining registered=registered_targets serving=healthy_targets snapshot_at admission"
    ),
    Etcd: "asked=queried_instance members cluster_id linearizable stray_alarms",
    EtcdMember: (
        "id name peer_urls client_urls learner=is_learner leads=is_leader answers=responds "
        "alarms raft_index size_bytes version"
    ),
    MemberLink: "member instance node_name reason orphan=is_orphan",
    StaticPod: "component node_name uid ready client_url",
}
STEPS: Mapping[type, str] = {kind: kind.JSON_FIELDS for kind in get_args(Step)}


def _fields(text: str) -> tuple[tuple[str, str], ...]:
    """Return the name of each field in the answers and in the code.

    For example, "id at=observed_at" gives (("id", "id"), ("at", "observed_at")).
    """
    pairs = [field.partition("=") for field in text.split()]
    return tuple((shown, name or shown) for shown, _, name in pairs)


_FIELDS = {kind: _fields(text) for kind, text in {**FACTS, **STEPS}.items()}


def to_json_data(value: Any) -> Any:
    """Turn Regrow's data classes into data for JSON.

    A class without fields becomes its name. For example, Absent becomes `absent`.
    """
    if is_dataclass(value) and not isinstance(value, type):
        fields = _FIELDS[type(value)]
        data = {shown: to_json_data(getattr(value, name)) for shown, name in fields}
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
