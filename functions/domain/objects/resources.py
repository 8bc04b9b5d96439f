"""The objects of AWS and Kubernetes that Regrow reads, and the names of its tags and annotations.

A machine is an EC2 instance with its Node.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum
from typing import NewType

from functions.domain.objects.node_selectors import NodeSelector
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.pod_needs import AntiAffinity, HostPort, Resources
from functions.domain.objects.timestamps import parse_timestamp

InstanceId = NewType("InstanceId", str)
_INSTANCE_ID = re.compile(r"i-[0-9a-f]{8}(?:[0-9a-f]{9})?")
# The last part of the path counts. With ?, # or %, a parser of URLs would find another last part.
_PROVIDER_ID = re.compile(f"(?:[^?#%]*/)?(?P<instance>{_INSTANCE_ID.pattern})/*")

CLUSTER_TAG = "regrow:cluster"
ROLE_TAG = "regrow:role"
# Auto Scaling itself sets this tag.
GROUP_TAG = "aws:autoscaling:groupName"
# EKS sets this tag on the groups and the instances that it manages.
MANAGED_NODE_GROUP_TAG = "eks:nodegroup-name"
# Records have this instead of a group's name if the operator started the machine without a group.
STANDALONE = ""

OUT_OF_SERVICE_TAINT = "node.kubernetes.io/out-of-service"
# A renewal sets this taint with the effect PreferNoSchedule. Its value says what is outdated.
OUTDATED_TAINT = "regrow.dev/outdated"
UNSCHEDULABLE_TAINT = "node.kubernetes.io/unschedulable"
UNINITIALIZED_TAINT = "node.cloudprovider.kubernetes.io/uninitialized"
_TAINTS_OF_NEW_NODES = (UNINITIALIZED_TAINT, "node.kubernetes.io/not-ready")
# Regrow's agent on the machine reports this condition (infra/node/agent).
STATIC_POD_UNHEALTHY = "StaticPodUnhealthy"
# Only Regrow's agent reports these conditions, so they show when it last reported.
AGENT_CONDITIONS = frozenset({"DiskAlmostFull", "ClockSkewed", "CertificateExpiring"})
# The sweep finds this condition, and keeps it in the table; see sandboxes.py.
NO_SANDBOX = "NoPodSandbox"
# Regrow's agent reports this if the machine differs from its state after the join.
DRIFT = "ConfigurationDrift"
# The rules for these apply only where the sweep has confirmed them; see confirmed_conditions.py.
NEEDS_CONFIRMATION = frozenset({NO_SANDBOX, DRIFT})
CONTROL_PLANE_LABEL = "node-role.kubernetes.io/control-plane"
# k3s and RKE2 give this label to their servers. Some of these only run etcd.
ETCD_LABEL = "node-role.kubernetes.io/etcd"
EXCLUDED_LABEL = "node.kubernetes.io/exclude-from-external-load-balancers"
CORDONED_ANNOTATION = "regrow.dev/cordoned-at"
DRAINING_ANNOTATION = "regrow.dev/draining-since"
EXCLUDED_ANNOTATION = "regrow.dev/excluded-at"
FENCED_ANNOTATION = "regrow.dev/fenced-at"
NOTICE_ANNOTATION = "regrow.dev/notice"
# A drain for a repair has a start of its own, so that it does not use up the time of a later drain.
REBOOT_DRAIN_ANNOTATION = "regrow.dev/draining-for-reboot-since"
# Since then, the Node's Lease has not changed, and its machine has answered no connection.
UNREACHABLE_ANNOTATION = "regrow.dev/unreachable-since"
# Since then, the operator or AWS has shifted the Node's group away from its zone.
SHIFTED_ANNOTATION = "regrow.dev/shifted-since"
# The Cluster Autoscaler does not remove a Node with this annotation (its FAQ).
NO_SCALE_DOWN_ANNOTATION = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
# Regrow has set that annotation, because the Node waits for a renewal.
HELD_ANNOTATION = "regrow.dev/held-for-renewal"
SCALE_DOWN_ANNOTATIONS = (NO_SCALE_DOWN_ANNOTATION, HELD_ANNOTATION)
DO_NOT_EVICT_ANNOTATION = "regrow.dev/do-not-evict"
# AWS's cloud controller deletes the Node of a terminated instance. This keeps the Node for Regrow.
VOLUMES_FINALIZER = "regrow.dev/detach-volumes"

# These are processes of an Auto Scaling group (user guide, suspend and resume processes).
REGISTER_PROCESS = "AddToLoadBalancer"
LAUNCH_PROCESS = "Launch"
REFRESH_PROCESS = "InstanceRefresh"
REBALANCE_PROCESS = "AZRebalance"
# Regrow completes only lifecycle hooks with this prefix, because a group may have other hooks.
OWN_HOOK_PREFIX = "regrow-"
SUSPENDED_UNTIL_TAG = "regrow:launch-suspended-until"
SUSPENDED_BECAUSE_TAG = "regrow:launch-suspended-because"
# A group of control planes has the ARN of the API's target group in this tag.
API_TARGET_GROUP_TAG = "regrow:api-target-group"
# With this tag, the zonal shifts of a group of control planes include the API's load balancer.
API_LOAD_BALANCER_TAG = "regrow:api-load-balancer"
# With the value `yes`, Regrow may shift the group, and put its workers into standby.
SURVIVE_ZONES_TAG = "regrow:survive-zones"
# The operator sets this tag on a group or an instance.
PAUSE_TAG = "regrow:pause-until"
# Anyone who may change the Node can set this annotation, also root on its machine.
PAUSE_ANNOTATION = "regrow.dev/pause-until"
# The value of this tag of a group is `heal`, or `observe` if Regrow only reports.
MODE_TAG = "regrow:mode"
# Groups have this tag on a cluster that Regrow did not create.
# With the value `by-itself`, their machines join without Regrow.
JOINS_TAG = "regrow:joins"
# This tag of an image has the version of its kubeadm and kubelet, such as v1.36.3.
VERSION_TAG = "regrow:kubernetes-version"
# A bare metal instance may need 20 minutes until it is reachable (EC2 user guide, instance types).
METAL_BOOTS_WITHIN = timedelta(minutes=30)
# A taint that comes later than this after Regrow's cordon belongs to a newer cordon.
# The time is long, because the controller that sets the taint may have been down.
_TAINTED_WITHIN = timedelta(minutes=10)
_SYSTEM_CRITICAL_PRIORITY = 2_000_000_000


REGROW_ANNOTATIONS = frozenset({
    CORDONED_ANNOTATION, DRAINING_ANNOTATION, EXCLUDED_ANNOTATION, FENCED_ANNOTATION,
    NOTICE_ANNOTATION, REBOOT_DRAIN_ANNOTATION, SHIFTED_ANNOTATION, UNREACHABLE_ANNOTATION,
})  # fmt: skip


def instance_id(text: object) -> InstanceId | None:
    """Return the text as an instance id, None if it is anything else."""
    if isinstance(text, str) and _INSTANCE_ID.fullmatch(text):
        return InstanceId(text)
    return None


def instance_of_provider_id(provider_id: str) -> InstanceId | None:
    """Return the instance in a Node's providerID, None if it names none.

    AWS's cloud controller reads `aws:///ZONE/ID`, `aws:////ID`, the bare id and others
    (cloud-provider-aws, `MapToAWSInstanceID`).
    """
    match = _PROVIDER_ID.fullmatch(provider_id)
    return InstanceId(match["instance"]) if match else None


class Role(Enum):
    """The role of a managed machine."""

    WORKER = "worker"
    CONTROL_PLANE = "control-plane"


class InstanceState(Enum):
    """EC2's instance states (EC2 API reference, InstanceState)."""

    PENDING = "pending"
    RUNNING = "running"
    SHUTTING_DOWN = "shutting-down"
    TERMINATED = "terminated"
    STOPPING = "stopping"
    STOPPED = "stopped"


RUNNING_STATES = frozenset({InstanceState.PENDING, InstanceState.RUNNING})
STOPPING_STATES = frozenset({InstanceState.SHUTTING_DOWN, InstanceState.STOPPING})


class Transition(Enum):
    """The transition that a lifecycle hook holds."""

    LAUNCHING = "autoscaling:EC2_INSTANCE_LAUNCHING"
    TERMINATING = "autoscaling:EC2_INSTANCE_TERMINATING"


@dataclass(frozen=True)
class Instance:
    """An EC2 instance as DescribeInstances returned it."""

    id: InstanceId
    state: InstanceState
    # The private address. It is None for a terminated instance, which has lost it.
    address: str | None
    launched_at: datetime
    tags: dict[str, str]
    # Also true in an interruptible Capacity Reservation, because AWS may interrupt both.
    is_spot: bool = False
    zone: str = ""
    image: str = ""
    # The primary and secondary IPv4 addresses of all network interfaces.
    private_addresses: tuple[str, ...] = ()
    # The first IPv6 address of each network interface.
    ipv6_addresses: tuple[str, ...] = ()
    public_address: str | None = None
    # EC2 may set this name only some time after the launch.
    private_dns_name: str | None = None
    public_dns_name: str | None = None
    # The ARN of the instance profile.
    profile: str = ""
    vpc: str = ""
    subnet: str = ""
    # EC2's setting HttpTokens. `required` means that version 1 of the metadata service is off.
    metadata_tokens: str = "required"
    # EC2's setting HttpPutResponseHopLimit. With 1, answers do not reach pods, which need 2 hops.
    metadata_hops: int = 1
    instance_type: str = ""
    # Why it has stopped or ended, such as "Server.SpotInstanceTermination: …".
    state_reason: str = ""
    # It runs in an interruptible Capacity Reservation, so it has no Spot request.
    in_capacity_reservation: bool = False
    root_device: str = field(default="", compare=False)

    @property
    def is_metal(self) -> bool:
        """Return whether it is a bare metal instance, such as m5.metal or m7i.metal-24xl."""
        return ".metal" in self.instance_type

    @property
    def cluster(self) -> str | None:
        """Return the cluster in the instance's tag, None without this tag."""
        return self.tags.get(CLUSTER_TAG)

    @property
    def runs_without_tag(self) -> bool:
        """Return whether it lacks the tag of a cluster. A terminated one may have lost its tags."""
        return self.cluster is None and self.state in RUNNING_STATES

    @property
    def group(self) -> str | None:
        """Return the Auto Scaling group in the instance's tag, None without this tag."""
        return self.tags.get(GROUP_TAG)

    @property
    def role(self) -> Role | None:
        """Return the role in the instance's tag, None if it is missing or unknown."""
        return role_of(self.tags)

    @property
    def node_addresses(self) -> frozenset[str]:
        """Return the addresses by which its Node is found.

        In some clusters, Nodes report only IPv6 addresses.
        """
        addresses = (self.address, *self.ipv6_addresses)
        return frozenset(address for address in addresses if address)

    def is_user_provisioned_for(self, cluster: str) -> bool:
        """Return whether its tags name this cluster and a role, but no group."""
        return self.cluster == cluster and self.role is not None and self.group is None

    def can_be_admitted_to(self, cluster: str) -> bool:
        """Return whether `regrow admit` may let it join.

        A control plane always needs a group, because control planes join one after another.
        """
        return self.is_user_provisioned_for(cluster) and self.role is Role.WORKER


def role_of(tags: dict[str, str]) -> Role | None:
    """Return the role in these tags, None if it is missing or unknown."""
    try:
        return Role(tags.get(ROLE_TAG))
    except ValueError:
        return None


INTO_WARM_POOL = "Warmed:Pending:Wait"
WAIT_STATES = {
    Transition.LAUNCHING: frozenset({"Pending:Wait", INTO_WARM_POOL}),
    Transition.TERMINATING: frozenset(
        {"Terminating:Wait", "Warmed:Terminating:Wait", INTO_WARM_POOL}
    ),
}
"""The lifecycle states in which a hook may hold an instance.

One state is in both sets. `GroupInstance.returns` says which transition it then means.
"""

HANDLED_STATES = (
    "Pending", "InService", "Terminating", "Terminated",
    "EnteringStandby", "Standby", "Detaching", "Detached", "Warmed",
)  # fmt: skip
"""The lifecycle states that Regrow knows, without the part after the colon."""


@dataclass(frozen=True)
class TemplateVersion:
    """A launch template by its id, its name or both. `version` may be `$Latest` or `$Default`."""

    id: str
    name: str
    version: str


@dataclass(frozen=True)
class LaunchOption:
    """A group's launch template, or one override of its mixed instances policy."""

    template: TemplateVersion
    instance_type: str = ""
    image: str = ""
    is_override: bool = False


@dataclass(frozen=True)
class GroupInstance:
    """An instance as its Auto Scaling group lists it."""

    id: InstanceId
    # For example InService or Terminating:Wait (Auto Scaling user guide, instance lifecycle).
    lifecycle_state: str
    # Healthy or Unhealthy, as Auto Scaling sees it.
    health: str
    scale_in_protected: bool = False
    # How many units of the group's capacity the instance provides.
    weight: int = 1
    returns: bool = False
    """Whether the instance was in service before it returned to its warm pool.

    The terminate hook then holds it there, but Auto Scaling lists it like a new instance.
    Source: Auto Scaling user guide, "Use lifecycle hooks with a warm pool".
    """
    template: TemplateVersion | None = None
    launch_configuration: str = ""

    @property
    def in_service(self) -> bool:
        return self.lifecycle_state == "InService"

    @property
    def in_standby(self) -> bool:
        return self.lifecycle_state in ("EnteringStandby", "Standby")

    def waits_in_hook(self, transition: Transition) -> bool:
        """Return whether a hook of this transition holds the instance."""
        if self.lifecycle_state == INTO_WARM_POOL:
            return transition is (Transition.TERMINATING if self.returns else Transition.LAUNCHING)
        return self.lifecycle_state in WAIT_STATES[transition]

    @property
    def handled(self) -> bool:
        """Return whether Regrow knows the lifecycle state."""
        return self.lifecycle_state.partition(":")[0] in HANDLED_STATES

    @property
    def waits_in_any_hook(self) -> bool:
        """Return whether a launch hook or a terminate hook holds the instance."""
        return any(self.waits_in_hook(transition) for transition in Transition)

    @property
    def pending(self) -> bool:
        """Return whether it enters service. An instance that enters a warm pool does not."""
        return self.lifecycle_state == "Pending" or self.lifecycle_state.startswith("Pending:")

    @property
    def terminating(self) -> bool:
        """Return whether it is leaving service, also if it returns to the warm pool."""
        return self.returns or self.lifecycle_state.startswith("Terminating")

    @property
    def retained(self) -> bool:
        """Return whether the group keeps it running after its terminate hook has timed out.

        An instance lifecycle policy can say so.
        """
        return self.lifecycle_state == "Terminating:Retained"

    @property
    def in_warm_pool(self) -> bool:
        """Return whether it is in the warm pool, enters it, or is terminated from there."""
        return self.lifecycle_state.startswith("Warmed:")

    @property
    def out_of_rotation(self) -> bool:
        """Return whether it is out of service on purpose, such as in standby or in a warm pool."""
        if self.terminating:
            return False
        is_detached = self.lifecycle_state in ("Detaching", "Detached")
        return self.in_warm_pool or self.in_standby or is_detached


@dataclass(frozen=True)
class Group:
    """An Auto Scaling group of the cluster, found by its tags."""

    name: str
    cluster: str
    role: Role | None
    desired: int
    members: tuple[GroupInstance, ...]
    target_groups: tuple[str, ...]
    classic_load_balancers: tuple[str, ...] = ()  # names
    # Names of Auto Scaling processes, such as Launch.
    suspended_processes: frozenset[str] = frozenset()
    # Set if Regrow itself has suspended launches. It comes from SUSPENDED_UNTIL_TAG.
    launch_suspended_until: datetime | None = None
    # The ARN of the API's target group. Only groups of control planes have it.
    api_target_group: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    launch_options: tuple[LaunchOption, ...] = ()
    launch_configuration: str = ""
    # Its instance lifecycle policy says so. Older models of the API do not show that policy.
    terminates_abandoned: bool = False
    has_max_instance_lifetime: bool = False
    max_size: int = 0
    min_size: int = 0
    arn: str = ""
    zones: tuple[str, ...] = ()
    # Its setting ZonalShiftEnabled. `survives_zones` also needs SURVIVE_ZONES_TAG.
    allows_zonal_shift: bool = False
    survives_zones: bool = False

    def may_avoid(self, zone: str) -> bool:
        """Return whether Regrow may shift the group away from this zone."""
        return self.survives_zones and zone in self.zones and len(self.zones) > 1

    @property
    def may_join_by_kubeadm_token(self) -> bool:
        """Return whether machines may still join with a token that kubeadm made.

        `regrow secure-joins --finish` ends this.
        """
        return JOINS_TAG in self.tags

    @property
    def joins_by_itself(self) -> bool:
        """Return whether its machines join by the operator's own script. Regrow makes no token."""
        return self.tags.get(JOINS_TAG) == "by-itself"

    @property
    def in_service(self) -> int:
        """Return the capacity that is in service, in the units of `desired`."""
        return sum(member.weight for member in self.members if member.in_service)

    @property
    def is_complete(self) -> bool:
        """Return whether it needs none of its pending machines, as during an instance refresh."""
        return self.in_service >= self.desired

    @property
    def desired_machines(self) -> int:
        """Return `desired` in machines. With weights, Auto Scaling counts it in other units."""
        return self._machines_for(self.desired)

    @property
    def machines_not_in_service(self) -> int:
        """Return how many of the desired machines are not in service."""
        return self._machines_for(self.desired - self.in_service)

    @property
    def missing_count(self) -> int:
        """Return how many more instances the group needs.

        Instances that are starting or terminating still count as present.
        """
        return self._machines_for(self.desired - sum(self._weights))

    @property
    def _weights(self) -> list[int]:
        return [member.weight for member in self.members if not member.out_of_rotation]

    def _machines_for(self, capacity: int) -> int:
        """Return how many machines of the group's mean weight give this capacity, rounded up."""
        weights = self._weights or [1]
        return max(0, math.ceil(capacity * len(weights) / sum(weights)))

    @property
    def load_balancers(self) -> tuple[str, ...]:
        """Return every load balancer that should list its machines; see `Target.load_balancer`."""
        load_balancers = (*self.target_groups, *self.classic_load_balancers)
        if not self.api_target_group or self.registers_with_api_lb:
            return load_balancers
        return (self.api_target_group, *load_balancers)

    @property
    def registers_with_api_lb(self) -> bool:
        """Return whether Auto Scaling registers its machines with the API's load balancer.

        Otherwise Regrow does.
        """
        return self.api_target_group in self.target_groups

    def member(self, instance: InstanceId) -> GroupInstance | None:
        """Return the group's entry for this instance, None if the group does not list it."""
        matching = (member for member in self.members if member.id == instance)
        return next(matching, None)


@dataclass(frozen=True)
class Target:
    """The registration of a machine with a load balancer.

    `load_balancer` is the ARN of a target group, or the name of a classic load balancer.
    """

    load_balancer: str
    # The target gets no new requests, and its open requests may still end.
    draining: bool = False

    @property
    def name(self) -> str:
        """Return the end of a target group's ARN, or the whole name of a classic load balancer."""
        return self.load_balancer.rpartition("targetgroup/")[2]


@dataclass(frozen=True)
class Taint:
    """A taint of a Node with all its fields.

    Regrow needs all fields, because the API server only accepts the whole list of taints.
    """

    key: str
    effect: str
    value: str | None = None
    time_added: str | None = None


@dataclass(frozen=True)
class Toleration:
    """A toleration of a pod. An empty key or effect matches every taint."""

    key: str
    effect: str = ""
    # None means for ever.
    seconds: int | None = None
    # None means any value.
    value: str | None = None

    def may_match(self, taint: Taint) -> bool:
        """Return whether it matches the taint, whatever their values are."""
        return self.key in ("", taint.key) and self.effect in ("", taint.effect)

    def matches(self, taint: Taint) -> bool:
        return self.may_match(taint) and self.value in (None, taint.value or "")


@dataclass(frozen=True)
class Condition:
    """A condition of a Node.

    `since` is when its status last changed, and `heartbeat_at` when it was last reported.
    """

    type: str
    status: str  # True, False or Unknown
    reason: str = ""
    message: str = ""
    since: datetime | None = None
    heartbeat_at: datetime | None = None
    is_confirmed: bool = False


@dataclass(frozen=True)
class Node:
    """A Node as the API server returned it.

    `provider_id` is empty if the Node has none. `addresses` has host names as well as IP addresses.
    """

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
    created_at: datetime | None = None
    conditions: tuple[Condition, ...] = ()
    # The kernel makes a new id at each boot.
    boot_id: str = ""
    has_volumes_attached: bool = False
    has_volumes_finalizer: bool = False
    # When its deletion was requested. The Node then stays only because of a finalizer.
    deleted_at: datetime | None = None
    # The UUID in the machine's firmware.
    system_uuid: str = ""
    # It is empty until the kubelet has reported.
    allocatable: Resources = field(default_factory=dict)

    @property
    def readiness(self) -> Condition | None:
        """Return the condition Ready.

        The kubelet writes it. If the kubelet is silent, the controller manager does. The result is
        None if the Node has no such condition.
        """
        matching = (condition for condition in self.conditions if condition.type == "Ready")
        return next(matching, None)

    @property
    def reported_at(self) -> datetime | None:
        """Return when the kubelet last reported the condition Ready."""
        return self.readiness.heartbeat_at if self.readiness else None

    @property
    def control_plane(self) -> bool:
        """Return whether the Node has the label of a control plane."""
        return CONTROL_PLANE_LABEL in self.labels

    @property
    def is_server(self) -> bool:
        """Return whether the Node is a control plane, or runs only etcd."""
        return self.control_plane or ETCD_LABEL in self.labels

    @property
    def zone(self) -> str | None:
        """Return the zone in the Node's label, which only a cloud provider or the user sets."""
        return self.labels.get("topology.kubernetes.io/zone")

    @property
    def managed_by_eks(self) -> bool:
        """Return whether EKS Auto Mode runs the instance. EC2 may hide such instances."""
        return self.labels.get("eks.amazonaws.com/compute-type") == "auto"

    @property
    def initialised(self) -> bool:
        """Return False while the Node waits for its cloud provider.

        A taint says so (Kubernetes, well-known taints).
        """
        return all(taint.key != UNINITIALIZED_TAINT for taint in self.taints)

    @property
    def out_of_service(self) -> bool:
        """Return whether the Node has the out-of-service taint, whoever has set it."""
        return any(taint.key == OUT_OF_SERVICE_TAINT for taint in self.taints)

    @property
    def outdated_taint(self) -> Taint | None:
        return next((taint for taint in self.taints if taint.key == OUTDATED_TAINT), None)

    @property
    def opt_out_annotation(self) -> str | None:
        """Return the annotation by which the operator keeps the Node, with its value."""
        keys = {DO_NOT_EVICT_ANNOTATION, NO_SCALE_DOWN_ANNOTATION}
        if HELD_ANNOTATION in self.annotations:
            keys.remove(NO_SCALE_DOWN_ANNOTATION)
        return min(
            (f"{key}=true" for key in keys if self.annotations.get(key) == "true"), default=None
        )

    @property
    def instance(self) -> InstanceId | None:
        """Return the instance that the Node names: in its name, or else in its providerID.

        The name comes first, because it is in the approved certificate. A machine can claim any
        providerID.
        """
        return instance_id(self.name) or instance_of_provider_id(self.provider_id)

    def draining_since(self, at: datetime) -> datetime | None:
        """Return when the drain began, None if no valid annotation says so."""
        return self._time(DRAINING_ANNOTATION, at)

    def fenced_since(self, at: datetime) -> datetime | None:
        return self._time(FENCED_ANNOTATION, at)

    def draining_for_reboot_since(self, at: datetime) -> datetime | None:
        """Return when the drain for a repair began, None if no valid annotation says so."""
        return self._time(REBOOT_DRAIN_ANNOTATION, at)

    @property
    def unreachable_since(self) -> datetime | None:
        """Return since when both the Lease and a probe have found the machine silent."""
        return parse_timestamp(self.annotations.get(UNREACHABLE_ANNOTATION))

    def cordoned_since(self, at: datetime) -> datetime | None:
        """Return since when Regrow keeps new pods away.

        This is the start of the drain or Regrow's last cordon, whichever came later.
        """
        marks = (DRAINING_ANNOTATION, REBOOT_DRAIN_ANNOTATION, CORDONED_ANNOTATION)
        times = [time for mark in marks if (time := self._time(mark, at))]
        return max(times, default=None)

    @property
    def cordoned_by_regrow(self) -> bool:
        """Return whether Regrow cordoned the Node, and not the operator later.

        The node lifecycle controller of Kubernetes taints a cordoned Node. The time of this taint
        shows when the Node was cordoned.
        """
        if not self.unschedulable or CORDONED_ANNOTATION not in self.annotations:
            return False
        cordoned_at = parse_timestamp(self.annotations[CORDONED_ANNOTATION])
        tainted_at = self.unschedulable_since
        if cordoned_at is None or tainted_at is None:
            return True
        return tainted_at - cordoned_at <= _TAINTED_WITHIN

    @property
    def cordoned_by_others(self) -> bool:
        return self.unschedulable and not self.cordoned_by_regrow

    def was_cordoned_by_others_before(self, at: datetime) -> bool:
        """Return whether a person or another program had cordoned the Node by then.

        If the Node does not say since when it is cordoned, the answer is yes.
        """
        if not self.cordoned_by_others:
            return False
        return self.unschedulable_since is None or self.unschedulable_since <= at

    @property
    def unschedulable_since(self) -> datetime | None:
        taints = [taint for taint in self.taints if taint.key == UNSCHEDULABLE_TAINT]
        return parse_timestamp(taints[0].time_added) if taints else None

    def _time(self, annotation: str, at: datetime) -> datetime | None:
        """Return the time in an annotation, None if it is invalid or more than a minute ahead."""
        time = parse_timestamp(self.annotations.get(annotation))
        latest_plausible = at + timedelta(minutes=1)
        return time if time and time <= latest_plausible else None

    @property
    def notice(self) -> Notice | None:
        """Return the notice of AWS that Regrow has written on the Node."""
        text = self.annotations.get(NOTICE_ANNOTATION)
        return Notice.from_json(text) if text else None

    def is_marked_for(self, notice: Notice | None, *, drains: bool, at: datetime) -> bool:
        """Return whether the Node already has the marks for this notice.

        For a drain, it must also be cordoned. Without a drain, one cordon in the past is enough, so
        that the operator can uncordon the Node again.
        """
        if notice and self.notice != notice:
            return False
        if drains:
            return self.unschedulable and self.draining_since(at) is not None
        return self.unschedulable or CORDONED_ANNOTATION in self.annotations

    @property
    def has_rebalance_notice_only(self) -> bool:
        """Return whether the Node has a rebalance recommendation but is not cordoned for it yet.

        Regrow may cordon such a Node at any moment.
        """
        if self.unschedulable or CORDONED_ANNOTATION in self.annotations:
            return False
        return self.notice is not None and self.notice.cause is Cause.REBALANCE

    @property
    def has_regrow_marks(self) -> bool:
        """Return whether Regrow has marked the Node because its machine was dead or leaving."""
        return self.has_volumes_finalizer or not REGROW_ANNOTATIONS.isdisjoint(self.annotations)

    @property
    def is_only_shifted(self) -> bool:
        """Return whether Regrow has cordoned the Node for a zonal shift, and for nothing else."""
        marks = REGROW_ANNOTATIONS.intersection(self.annotations) - {CORDONED_ANNOTATION}
        return marks == {SHIFTED_ANNOTATION} and not self.has_volumes_finalizer

    @property
    def may_be_deregistered(self) -> bool:
        """Return whether its marks show that Regrow has taken it off its load balancers."""
        marks = {FENCED_ANNOTATION, DRAINING_ANNOTATION, REBOOT_DRAIN_ANNOTATION}
        return not marks.isdisjoint(self.annotations)


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod on the machine's Node. `finished` means that its phase is Succeeded or Failed."""

    namespace: str
    name: str
    uid: str
    finished: bool
    # Kubernetes has begun to delete the pod.
    is_terminating: bool = False
    # The kubelet keeps a static pod running, even if the API server deletes its mirror pod.
    is_static: bool = False
    # A DaemonSet would create the pod again on the same Node.
    is_daemonset: bool = False
    # The uid of the pod's controller.
    owner: str | None = None
    # Its kind and name, such as ReplicaSet and web-5d9c7b; see workload.py.
    controller_kind: str = field(default="", compare=False, kw_only=True)
    controller_name: str = field(default="", compare=False, kw_only=True)
    labels: Mapping[str, str] = field(default_factory=dict, hash=False)
    priority: int = 0
    # The pod has an emptyDir volume, whose data is lost with the machine.
    local_data: bool = False
    # The annotation that forbids the eviction, with its value.
    opt_out_annotation: str | None = None
    # When the grace period of the deletion ends.
    deletion_deadline: datetime | None = None
    created_at: datetime | None = None
    grace_period: timedelta = timedelta(seconds=30)
    # Its containers are not always restarted, as in a Job.
    may_finish: bool = False
    tolerations: tuple[Toleration, ...] = ()
    # A ReplicaSet starts another pod as soon as this one is being deleted.
    is_replica: bool = False
    # Its PersistentVolumeClaims, each as NAMESPACE/NAME.
    claims: tuple[str, ...] = ()
    # Besides its claims, it has a volume that perhaps only one Node can attach.
    has_exclusive_volume: bool = False
    # NAMESPACE/NAME of the Deployment, StatefulSet or the like that replaces it on any Node.
    workload: str | None = field(default=None, compare=False)
    ready: bool = field(default=False, compare=False)
    # Its annotation allows a mark on probes alone; see pod_marks.py.
    marks_quickly: bool = False
    is_marked: bool = field(default=False, compare=False)
    # Its containers and its readiness gates are ready.
    containers_ready: bool = field(default=False, compare=False)
    resource_version: str = field(default="", compare=False)
    # Its nodeSelector and its required node affinity. A Node must match each.
    selectors: tuple[NodeSelector, ...] = ()
    # The claims of its generic ephemeral volumes, which are deleted with the pod.
    ephemeral_claims: tuple[str, ...] = ()
    is_scheduled: bool = field(default=True, compare=False)
    node_name: str = field(default="", compare=False)
    # It is Pending on its Node, which has not created its sandbox yet.
    lacks_sandbox: bool = field(default=False, compare=False)
    # When it got its sandbox, by its Node's clock. None also if it uses the host's network.
    networked_at: datetime | None = field(default=None, compare=False)
    has_runtime_class: bool = field(default=False, compare=False)
    # All its emptyDirs are in memory, so a reboot loses their data too.
    local_data_in_memory: bool = False
    # A PDB selects it. This is read only for a pod with an emptyDir, in a drain before a reboot.
    has_budget: bool = field(default=False, compare=False)
    requests: Resources = field(default_factory=dict, compare=False)
    host_ports: tuple[HostPort, ...] = field(default=(), compare=False)
    anti_affinity: tuple[AntiAffinity, ...] = field(default=(), compare=False)
    # It has a topology spread, an affinity to pods or a claim of devices that must be met.
    has_other_rules: bool = field(default=False, compare=False)
    # Its condition PodScheduled, if the scheduler has found no Node for it.
    unschedulable: Condition | None = field(default=None, compare=False)
    unready_since: datetime | None = field(default=None, compare=False)
    ready_since: datetime | None = field(default=None, compare=False, kw_only=True)
    # When its deletion was requested.
    deleted_at: datetime | None = field(default=None, compare=False, kw_only=True)
    # It was Ready until a moment ago, as after a reboot. Only a drain asks that.
    is_restarting: bool = field(default=False, compare=False)
    # It ends because somebody has called the eviction API.
    is_evicted: bool = field(default=False, compare=False)

    @property
    def serves(self) -> bool:
        """Return whether an eviction would cost it anything.

        After a silence of its kubelet, the pod is not Ready for some seconds, although it works.
        """
        works = self.ready or self.containers_ready or self.is_restarting
        return works and not (self.finished or self.is_terminating)

    @property
    def is_system_critical(self) -> bool:
        """Return whether its class is `system-cluster-critical` or `system-node-critical`."""
        return self.priority >= _SYSTEM_CRITICAL_PRIORITY

    @property
    def is_node_critical(self) -> bool:
        return self.priority > _SYSTEM_CRITICAL_PRIORITY

    @property
    def is_pinned(self) -> bool:
        """Return whether it asks for its Node by name, so that no other Node can run it."""
        return any(selector.names_one_node for selector in self.selectors)

    def may_run_on(self, node: Node) -> bool:
        """Return False if a cordon or a lasting taint keeps the pod away from the Node."""
        lasting = (
            taint
            for taint in node.taints
            if taint.effect != "PreferNoSchedule" and taint.key not in _TAINTS_OF_NEW_NODES
        )
        return not node.unschedulable and all(
            any(toleration.may_match(taint) for toleration in self.tolerations) for taint in lasting
        )

    @property
    def blocks_drain(self) -> bool:
        """Return whether a drain has to wait until the pod is gone."""
        return not (self.finished or self.is_static or self.is_daemonset)

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"
