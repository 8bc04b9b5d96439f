"""The interfaces that the functions `remediate` and `sweep` use. Clients implement them.

Tests use small models instead. Each method raises one of these errors if it fails:

- RetryableError: the service does not answer.
- ConflictError: a precondition is not met.
- ConfigurationError: the operator must correct something.

No method retries for long.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Protocol

from functions.domain.alerts.messages import (
    WARNING,
    AlertAttributes,
    AlertMessage,
    NodeEvent,
    PendingAlert,
    Recurrence,
)
from functions.domain.disruption.outdated import Launches
from functions.domain.disruption.saved_volumes import Disk, DiskSnapshot, SavedVolumes
from functions.domain.disruption.volumes import Volume
from functions.domain.disruption.zones import ZonalShift, ZoneRecord
from functions.domain.etcd.members import (
    Etcd,
    EtcdMember,
    RunningSnapshot,
    Snapshot,
    StaticPod,
    StoredSnapshot,
)
from functions.domain.etcd.membership import Membership
from functions.domain.etcd.rehearsal import Rehearsal, RehearsalReport, Rehearsals
from functions.domain.etcd.restore import Action, MachineState, Restore, RestoreRequest
from functions.domain.etcd.upkeep import Report, Task, Upkeep
from functions.domain.incidents.records import IncidentRecord, News, OpenRecords
from functions.domain.machine.confirmed_conditions import ConditionRecord
from functions.domain.machine.facts import (
    Absent,
    Case,
    FailedLaunch,
    InstanceRecord,
    Pause,
    StoredState,
)
from functions.domain.machine.machine_evidence import MachineEvidence
from functions.domain.machine.observation import Observation
from functions.domain.machine.pod_marks import Sibling, SilentHosts, Undone
from functions.domain.machine.sandboxes import PodEvent
from functions.domain.machine.silent_hosts import PROBE_TIMEOUT_S, Host, Probe
from functions.domain.machine.unplaced_pods import DrainRecord
from functions.domain.objects.history import Entry
from functions.domain.objects.join_records import Admission, Invitation, JoinRecord
from functions.domain.objects.leases import Lease, LeaseReading
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.notice import Notice, ScheduledEvent
from functions.domain.objects.pod_needs import AntiAffinity
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import (
    Group,
    Instance,
    InstanceId,
    Node,
    Pod,
    Role,
    Target,
    Transition,
)
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.drain_policy import Obstacle
from functions.domain.policy.known_groups import KnownGroups
from functions.domain.policy.renewal import Evicted, Refresh, Renewal, RenewalRequest
from functions.domain.policy.repair_policy import FailedStatusCheck, RepairRecord


@dataclass(frozen=True)
class JoinResult:
    """The answer of the function `mint` or `approve`.

    `did` is one word, such as `minted`. See functions/join for all words.
    """

    did: str
    reason: str


@dataclass(frozen=True)
class BlockedPod:
    """A pod that cannot be evicted now, and the reason. Without an `obstacle`, waiting may help."""

    pod: Pod
    reason: str
    obstacle: Obstacle | None = None


class Ec2(Protocol):
    """EC2: the instances, and what AWS reports about them."""

    def instance(self, instance: InstanceId) -> Instance | Absent:
        """Return the instance, or Absent if EC2 does not know its id."""

    def instances(self, cluster: str, role: Role | None = None) -> tuple[Instance, ...]:
        """Return every instance with the cluster's tag, in any state that EC2 still lists.

        With a `role`, return only those whose tag names it.
        """

    def listed(self, instances: Sequence[InstanceId]) -> tuple[Instance, ...]:
        """Return those instances that EC2 still knows, whatever their tags are."""

    def at_addresses(self, addresses: Iterable[str]) -> tuple[Instance, ...]:
        """Return the instances of the account that have one of these addresses now, in any VPC."""

    def scheduled_events(self, instance: InstanceId) -> tuple[ScheduledEvent, ...]:
        """Return the scheduled events of the instance, including those that have ended."""

    def all_scheduled_events(self) -> Mapping[InstanceId, tuple[ScheduledEvent, ...]]:
        """Return the scheduled events of all instances of the account, with one paged call.

        Instances without events are left out.
        """

    def spot_interruptions(self, *, now: datetime) -> Mapping[InstanceId, Notice]:
        """Return the Spot instances of the account that AWS will interrupt, with one paged call."""

    def failed_status_checks(
        self, instances: Iterable[InstanceId]
    ) -> Mapping[InstanceId, tuple[FailedStatusCheck, ...]]:
        """Return the failed status checks of these instances. Healthy instances are left out."""

    def failed_ebs_checks(self) -> Mapping[InstanceId, datetime | None]:
        """Return the instances of the account that cannot reach an attached EBS volume.

        This takes one paged call. The value is since when, or None if EC2 does not report that.
        """

    def reboot(self, instance: InstanceId) -> None:
        """Ask EC2 to reboot the instance, which stays in the state `running`.

        EC2 does not report whether the reboot happens.
        """

    def terminate_without_shutdown(self, instance: InstanceId) -> None:
        """Terminate the instance without a shutdown of its system, whatever hooks hold it."""

    def stop_without_shutdown(self, instance: InstanceId) -> None:
        """Stop a control plane by force, without a shutdown of its system."""

    def start(self, instance: InstanceId) -> None:
        """Start a stopped control plane. EC2 renews its launch time."""

    def disks(self, instance: InstanceId) -> tuple[Disk, ...]:
        """Return the EBS volumes that are attached to the instance."""

    def has_instance_store(self, instance_type: str) -> bool: ...

    def start_snapshots(
        self, instance: Instance, without: Sequence[Disk], tags: Mapping[str, str]
    ) -> tuple[str, ...]:
        """Start snapshots of the instance's other disks, and return their ids."""

    def disk_snapshots(self, tags: Mapping[str, str]) -> tuple[DiskSnapshot, ...]:
        """Return the account's own EBS snapshots that have these tags."""

    def delete_snapshot(self, snapshot: str) -> None:
        """Delete the EBS snapshot. It is success if it is gone."""

    def console_output(self, instance: InstanceId) -> str:
        """Return the end of the instance's boot log. It is empty if EC2 has none yet."""

    def image_tags(self, image: str) -> dict[str, str] | Absent:
        """Return the tags of an image, or Absent if EC2 does not have the image."""

    def image_dates(self, images: Sequence[str]) -> Mapping[str, datetime]:
        """Return when each image was made, if EC2 still has it. `images` must not be empty."""


class LaunchTemplates(Protocol):
    def launches(self, group: Group) -> Launches:
        """Return what the group would launch now."""


class AutoScaling(Protocol):
    """Auto Scaling: the cluster's groups, their lifecycle hooks and their launches."""

    def groups(self, cluster: str) -> tuple[Group, ...]:
        """Return the groups that have the cluster's tag."""

    def named(self, names: Sequence[str], cluster: str) -> tuple[Group, ...]:
        """Return the groups with these names, even if they lack the cluster's tag."""

    def complete_hooks(
        self, instance: InstanceId, group: str, transition: Transition, *, abandon: bool = False
    ) -> bool:
        """Complete Regrow's lifecycle hooks that hold the instance now.

        `abandon` gives up a launch. Return whether there was a hook to complete.
        """

    def holds(self, instance: InstanceId, group: str, transition: Transition) -> bool:
        """Return whether a lifecycle hook of Regrow may hold the instance now."""

    def heartbeat(self, instance: InstanceId, group: str, transition: Transition) -> None:
        """Extend Regrow's lifecycle hooks that hold the instance now. There may be none."""

    def terminate_for_replacement(self, instance: InstanceId, group: str) -> bool:
        """Terminate the instance, so that its group starts a new one.

        Return False if the instance is not in service.
        """

    def terminate(self, instance: InstanceId, group: str, *, shrinks: bool) -> None:
        """Terminate an instance in service or in standby. `shrinks` lowers the desired capacity."""

    def enter_standby(self, group: str, instances: Sequence[InstanceId]) -> None:
        """The desired capacity stays, so the group launches replacements."""

    def exit_standby(self, group: str, instance: InstanceId) -> None:
        """This raises the desired capacity."""

    def set_desired_capacity(self, group: str, capacity: int) -> None:
        """Below the capacity that the group has, this lets it terminate an instance."""

    def own_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        """Return the group's lifecycle hooks that Regrow completes."""

    def other_hooks(self, group: str) -> tuple[LifecycleHook, ...]:
        """Return the group's lifecycle hooks that belong to other tools."""

    def is_refreshing(self, group: str) -> bool:
        """Return whether an instance refresh of the group is running."""

    def latest_refresh(self, group: str) -> Refresh | None: ...

    def start_refresh(self, group: str, *, extra_percent: int, skips_matching: bool) -> str:
        """Start a refresh that launches first and ignores protected machines. Return its id."""

    def cancel_refresh(self, group: str) -> None:
        """It stays active while hooks hold its machines. It is success if none is active."""

    def protect(self, group: str, instances: Sequence[InstanceId], *, protected: bool) -> None:
        """Set the protection from scale-in. All instances must be in service or in standby."""

    def launch_error(self, group: str, *, since: datetime) -> str | None:
        """Return the error of the newest finished launch, if it began since then and has failed."""

    def suspend_process(self, group: str, process: str) -> None: ...

    def resume_process(self, group: str, process: str) -> None: ...

    def suspend_launch(self, group: str, reason: str, *, until: datetime) -> None:
        """Tag the group with the reason and the end, then suspend its process Launch."""

    def resume_launch(self, group: str) -> None:
        """Resume the process Launch, then delete the tags of the suspension."""


class ZonalShifts(Protocol):
    """The Application Recovery Controller. `lasting` counts from now."""

    def of(self, resources: Collection[str]) -> tuple[ZonalShift, ...]:
        """Return the active shifts of these ARNs, whoever has started them."""

    def start(self, shift: ZonalShift, *, lasting: timedelta) -> None: ...

    def extend(self, shift: ZonalShift, *, lasting: timedelta) -> None: ...

    def cancel(self, shift: ZonalShift) -> None:
        """It is success if the shift has ended."""


class Joining(Protocol):
    """The functions `mint` and `approve`.

    Each one gets only an instance id, and reads everything else itself.
    """

    def mint(self, instance: InstanceId) -> JoinResult:
        """Create or delete the machine's join token and its bundle.

        They exist only while the machine may join.
        """

    def check_cluster(self, role: Role) -> JoinResult:
        """Ask `mint` whether it would refuse every new machine of this role. Nothing changes."""

    def revoke_again(self) -> JoinResult:
        """Let `mint` delete the tokens of ended joins, which a restore of etcd brings back."""

    def approve(self, instance: InstanceId | None) -> JoinResult:
        """Decide the pending certificate requests of one machine, or of all machines."""


class LoadBalancing(Protocol):
    """Elastic Load Balancing: target groups and classic load balancers."""

    def targets(self, instance: InstanceId, load_balancers: Iterable[str]) -> tuple[Target, ...]:
        """Return which of these load balancers still have the instance as a target.

        A target group is named by its ARN, a classic load balancer by its name.
        """

    def targets_in_vpc(
        self, instance: InstanceId, vpc: str, *, besides: Collection[str]
    ) -> Iterator[Target]:
        """Yield where the instance is a target in this VPC. Each load balancer costs a call."""

    def seconds_until_unhealthy(self) -> Mapping[str, int]:
        """Return how long each target group in use may need to notice a dead target, by its ARN."""

    def tags(self, load_balancer: str) -> Mapping[str, str] | None:
        """Return the tags of the load balancer, or None if it is gone."""

    def register(self, instance: InstanceId, load_balancer: str) -> None:
        """Register the instance with the load balancer.

        It is success if it is registered already, or if the load balancer is gone.
        """

    def deregister(self, instance: InstanceId, load_balancer: str) -> None:
        """Deregister the instance from the load balancer.

        It is success if it is not registered, or if the load balancer is gone.
        """

    def health(self, target_group: str) -> Mapping[InstanceId, str]:
        """Return the state of each registered instance, such as `healthy` or `draining`."""


class Kubernetes(Protocol):
    """The cluster's API server.

    A method that patches a Node raises ConflictError if the Node has changed since it was read. A
    Node that is gone is success.
    """

    def credentials_lifetime_left(self, *, now: datetime) -> float | None:
        """Return which share of their lifetime the credentials have left, None if unknown."""

    def node(self, name: str) -> Node | Absent:
        """Return the Node, or Absent if the API server says that there is none."""

    def nodes(self) -> tuple[Node, ...]:
        """Return all Nodes, including those of machines that Regrow does not manage."""

    def control_plane_nodes(self) -> tuple[Node, ...]:
        """Return the Nodes that have the label of a control plane."""

    def pods_on(self, node_name: str) -> tuple[Pod, ...]:
        """Return the pods of all namespaces that are bound to this Node, in any phase."""

    def pods_in(self, namespace: str) -> tuple[Pod, ...]: ...

    def pods_with(self, namespace: str, selector: str, *, most: int) -> tuple[Pod, ...]:
        """Return the first pods that a label selector matches. An empty one matches all."""

    def events_about(self, namespace: str, uid: str) -> tuple[PodEvent, ...]:
        """Return the warnings about any object, such as a Job."""

    def node_events(self, node_name: str) -> list[str]:
        """Return a line for each Event about the Node, oldest first."""

    def exhausted_budgets(self) -> Mapping[str, frozenset[str]]:
        """Return each disruption budget that allows no eviction, with the Nodes of its pods."""

    def pods_selected_by(self, term: AntiAffinity) -> tuple[Pod, ...]:
        """Return the first pods that the term selects."""

    def budget_obstacle(self, pods: Collection[Pod]) -> str | None:
        """Return why the PDBs would not let all these pods be evicted together."""

    def with_budget(self, pods: Iterable[Pod]) -> frozenset[str]:
        """Return the uids of those pods that a PDB selects."""

    def may_list_volumes(self) -> bool:
        """Return whether this identity may list PersistentVolumes. This is one small call."""

    def version(self) -> str:
        """Return the version of the API server, such as v1.36.3."""

    def volumes(self) -> tuple[Volume, ...]:
        """Return the bound PersistentVolumes with a node affinity.

        Raises ConfigurationError without the permission.
        """

    def may_list_events(self) -> bool:
        """Return whether this identity may list the events of all namespaces."""

    def events_of(self, pod: Pod) -> tuple[PodEvent, ...]: ...

    def pending_pods(self) -> tuple[Pod, ...]:
        """Return the first 500 pods whose phase is Pending."""

    def publish_metrics(self, figures: Mapping[str, float], *, at: datetime) -> None:
        """Write the figures of a sweep to the cluster. They replace those of the last sweep."""

    def attachments_of(self, node_name: str, besides: Collection[str] = ()) -> tuple[str, ...]:
        """Return the names of the Node's VolumeAttachments, `besides` those of these claims."""

    def lease_renewed_at(self, node_name: str) -> datetime | Absent:
        """Return when the kubelet last renewed the lease of its Node."""

    def lease_renewals(self) -> Mapping[str, datetime]:
        """Return when each kubelet last renewed its lease, by the name of its Node."""

    def leases(self) -> tuple[Lease, ...]:
        """Return the valid Leases of all Nodes, as they were at one moment."""

    def probe_kubelets(
        self, addresses: Collection[str], timeout_s: float = PROBE_TIMEOUT_S
    ) -> Mapping[str, Probe]:
        """Connect to the kubelet's port at all these addresses at once. This raises no error."""

    def ready_elsewhere(self, siblings: Set[Sibling], silent: Set[str]) -> frozenset[Sibling]:
        """Return the siblings that are Ready on another Node than the silent ones."""

    def siblings_elsewhere(
        self, siblings: Set[Sibling], node_name: str
    ) -> Mapping[str, tuple[Pod, ...]]:
        """Return each owner's live pods that are not on this Node, up to the first Ready one."""

    def set_pods_ready(self, pods: Iterable[Pod], *, ready: bool, at: datetime) -> None:
        """Set the condition Ready, except on pods that have changed since they were read."""

    def lasting_claims(self, claims: Collection[str]) -> frozenset[str]:
        """Return those claims that exist, and are not deleted with a pod as ephemeral ones are."""

    def shared_claims(self, claims: Collection[str]) -> frozenset[str]:
        """Return those PersistentVolumeClaims that several Nodes can use at once."""

    def static_pods(self) -> tuple[StaticPod, ...]:
        """Return the static pods of the control planes, as the API server mirrors them."""

    def cordon(self, node: Node, notice: Notice | None, *, drains: bool, at: datetime) -> None:
        """Cordon the Node, and record the notice on it.

        If it `drains`, also record since when, and exclude the Node from external load balancers.
        """

    def cordon_for_reboot(self, node: Node, *, at: datetime) -> None:
        """Cordon the Node as for a drain, and record since when it is drained for a repair."""

    def cordon_unreachable(self, node: Node, *, at: datetime) -> None:
        """Cordon the Node, and record since when its host is unreachable."""

    def cordon_for_shift(self, node: Node, *, at: datetime) -> None:
        """Cordon the Node, and record since when its group avoids its zone."""

    def annotate(self, node: Node, key: str, value: str | None) -> None:
        """Set one annotation of the Node. None deletes it."""

    def fence(self, node: Node, *, at: datetime) -> None:
        """Cordon the Node and taint it out of service. Use this only for a dead machine."""

    def remove_marks(self, node: Node) -> None:
        """Undo Regrow's cordon, taint, label, annotations and finalizer. Keep those of others."""

    def set_outdated_taint(self, node: Node, value: str | None) -> None:
        """Give the Node the taint of a renewal with this value. None removes the taint."""

    def forbid_scale_down(self, node: Node, *, forbidden: bool) -> None:
        """Set or remove the annotation that keeps the Cluster Autoscaler from removing the Node."""

    def add_finalizer(self, node: Node) -> None:
        """Add Regrow's finalizer. The API server refuses that once the Node is being deleted."""

    def remove_finalizer(self, node: Node) -> None:
        """Remove Regrow's finalizer. A Node that is being deleted may then be gone."""

    def delete_pods(self, pods: Iterable[Pod], *, grace_s: int | None) -> None:
        """Delete each pod by its uid. A pod that is gone or was replaced is success.

        Use `grace_s=0` only for a dead machine. None keeps each pod's own grace period.
        """

    def evict(
        self, pods: Iterable[Pod], *, grace_s: int | None = None, briefly: bool = False
    ) -> tuple[BlockedPod, ...]:
        """Evict pods by their uids, in parallel. Return the pods that have to stay for now.

        Mostly a disruption budget holds them. A pod that is gone or was replaced is success.
        `grace_s` replaces the pods' own grace periods. With `briefly`, requests start only for a
        moment, and the other pods count as blocked.
        """

    def create_event(self, node: Node, event: NodeEvent, *, at: datetime) -> None:
        """Create an event about the Node. It is not an error if the Node is gone."""

    def delete_node(self, name: str, uid: str) -> None:
        """Delete the Node if it still has this uid. A Node that is gone is success."""


class Commands(Protocol):
    """Commands that run on a machine.

    Never ask a dead or leaving machine about etcd and kubeadm.
    """

    def restart(self, on: InstanceId, service: str) -> None:
        """Restart the `kubelet` or the container `runtime` there.

        Raises RetryableError if the machine does not confirm the restart.
        """

    def restart_kubelets(self, on: Sequence[InstanceId]) -> tuple[InstanceId, ...]:
        """Send the command without waiting. Return the machines that SSM cannot reach."""

    def journals_key(self, on: InstanceId, name: str) -> str:
        """Return a key to which this machine may write, and no other."""

    def save_journals(self, on: InstanceId, bucket: str, key: str) -> str:
        """Return the key of CAUSES that the machine has found in them, or nothing."""

    def deliver_programs(self, on: InstanceId) -> None:
        """Send Regrow's programs to a control plane whose image lacks them, without waiting."""

    def etcd(self, on: InstanceId) -> Etcd:
        """Return the members of etcd, with the state that each one reports about itself.

        `Etcd.linearizable` says whether a quorum has confirmed the list.
        """

    def remove_member(self, on: InstanceId, member: EtcdMember) -> str | None:
        """Remove the member. Return None if it is gone now, else why the machine has refused.

        The machine reads the members again before it decides.
        """

    def move_leader(self, on: InstanceId, to: EtcdMember) -> None:
        """Make this member the leader. It is success if it leads already."""

    def start_snapshot(self, on: InstanceId, *, bucket: str, key: str) -> str:
        """Start a snapshot. Return the id of the command, by which `snapshot` finds the result."""

    def snapshot(self, running: RunningSnapshot, *, wait: bool) -> Snapshot | None:
        """Return a verified snapshot, or None while it is running.

        With `wait`, wait for some seconds. Raises PermanentError if the snapshot has failed.
        """

    def upload_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> datetime:
        """Upload the control plane certificates for one machine. Return when they expire.

        Only that machine can read the key.
        """

    def delete_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> None:
        """Delete the certificates, and the key that was left for that machine.

        It is success if there are none.
        """

    def back_up_authorities(self, on: InstanceId, *, kms_key: str) -> tuple[str, ...]:
        """Save the cluster's key pairs, unless they are saved. Return their sorted fingerprints."""

    def upkeep(self, on: InstanceId) -> Report: ...

    def start_upkeep(self, on: InstanceId, task: Task, *, not_after: datetime) -> None:
        """The machine works in the background. It refuses a command that comes too late."""

    def inspect(self, on: InstanceId) -> MachineState:
        """Return the state of a control plane. This needs no running etcd."""

    def run_restore_action(
        self, on: InstanceId, action: Action, number: int, *, bucket: str = "", key: str = ""
    ) -> MachineState:
        """Begin or resume the action, and return the machine's state.

        Raises RetryableError if the machine does not answer within seconds. The action may then
        still run. Only RESTORE_SNAPSHOT takes `bucket` and `key`.
        """

    def rehearse(self, rehearsal: Rehearsal, *, bucket: str) -> RehearsalReport:
        """Begin it on its machine unless it has begun, and return how far it is."""

    def stop_rehearsal(self, rehearsal: Rehearsal) -> None:
        """Send the command without waiting."""


class Backups(Protocol):
    """What the machines have stored in AWS for a restore. No function can read a backup."""

    def first_control_plane(self) -> InstanceId | None:
        """Return the machine in the parameter `initialised-by`, None if that does not exist."""

    def has(self, snapshot: StoredSnapshot) -> bool:
        """Return whether the bucket has the snapshot, with its description if it had one."""

    def saved_authorities(self) -> frozenset[str]:
        """Return the fingerprints of the key pairs whose parameters exist."""

    def key_state(self, key: str) -> str:
        """Return the KeyState of a KMS key, or `Deleted`."""

    def snapshots_until(self, until: datetime, *, count: int) -> list[StoredSnapshot]:
        """Search the bucket for the last snapshots with a description, the newest first."""

    def grant(self, snapshot: StoredSnapshot, machine: InstanceId, *, authorities: bool) -> None:
        """Let only this machine read the snapshot, and with `authorities` also the saved keys.

        Raises PermanentError if one of them is gone.
        """

    def revoke(self, snapshot: StoredSnapshot, *, authorities: bool) -> None:
        """Undo `grant`. It is success if nothing was granted."""


class IncidentRecords(Protocol):
    """The records of incidents and their workloads. No decision about a machine reads them."""

    def open_incidents(self) -> OpenRecords: ...

    def begin_incident_records(self, at: datetime) -> None:
        """Note from when on the records are complete, unless that is noted already."""

    def save_incident_news(self, news: News) -> None: ...

    def delete_incident_news(self, news: News) -> None:
        """Delete the news, unless a pass has written later ones."""

    def save_open_incident(self, record: IncidentRecord) -> None: ...

    def delete_open_incident(self, record: IncidentRecord) -> None: ...

    def save_finished_incident(self, record: IncidentRecord) -> None: ...

    def finished_incident(self, key: str) -> IncidentRecord | None: ...

    def finished_incidents(self) -> Iterator[IncidentRecord]:
        """Yield them by their start, newest first. The pages are read during the iteration."""


class Table(IncidentRecords, Protocol):
    """Regrow's own records, which hold what AWS and Kubernetes do not know.

    functions/clients/table/state_store.py lists the items and their keys.
    """

    def reading_ahead(self, instances: Sequence[InstanceId]) -> Table:
        """Return a table for `load_instance_state` that has read these machines' items at once."""

    def load_instance_state(
        self,
        instance: InstanceId,
        *,
        now: datetime,
        cases: Sequence[Case] | None = None,
        pauses: Sequence[Pause] | None = None,
    ) -> StoredState:
        """Return what the table has about one machine, with the cluster's pauses and slots.

        `cases` and `pauses` save their reads, if the caller has them already.
        """

    def cases(self) -> tuple[Case, ...]:
        """Return all open cases of the cluster."""

    def pauses(self) -> tuple[Pause, ...]:
        """Return the stored pauses, which may have ended. Tags and annotations are not read."""

    def open_case(self, case: Case, *, max_in_flight: int | None) -> None:
        """Store the case, and take a slot for it. An open case of this machine is success.

        Raises RefusedError if every slot is in use. None means that workers have no limit.
        """

    def save_slot_waiter(self, instance: InstanceId, *, at: datetime) -> None:
        """Note that the machine waits for a slot, until it has a case or is taken."""

    def take_slot_waiter(self) -> InstanceId | None:
        """Remove one of the machines that wait for a slot, and return it."""

    def reserve_repair_slot(
        self, instance: InstanceId, *, max_in_flight: int, now: datetime, until: datetime
    ) -> None:
        """Take a slot for an unhealthy machine that will be rebooted or replaced.

        The slot is free again at `until`. Raises RefusedError if every slot is in use.
        """

    def free_cleanup_slot(self, instance: InstanceId) -> None:
        """Move the case to the phase REPLACING, and free the machine's slot."""

    def close_case(self, instance: InstanceId) -> None:
        """Delete the case and free its slot. It is success if the case is closed already."""

    def joins(self) -> tuple[JoinRecord, ...]:
        """Return the join records of all machines, including joins that have ended."""

    def failed_launches(self, *, now: datetime) -> tuple[FailedLaunch, ...]:
        """Return the failed launches of all groups."""

    def record_failed_launch(self, launch: FailedLaunch, *, at: datetime) -> None:
        """Store a failed launch of a group. The same instance counts only once."""

    def reset_failed_launches(self, group: str) -> None:
        """Delete the failed launches of this group."""

    def records(self) -> tuple[InstanceRecord, ...]:
        """Return the records of machines that were healthy once, without archived records."""

    def archive_instance(self, instance: InstanceId, *, at: datetime) -> None:
        """Archive the record of a machine that has ended."""

    def save_instance(self, record: InstanceRecord) -> None:
        """Store the record of a healthy machine.

        An existing record is replaced only if the Node still has the same name.
        """

    def invitation(self, instance: InstanceId) -> Invitation | Absent:
        """Return the operator's permission to join for a machine without a group."""

    def invitations(self) -> tuple[Invitation, ...]:
        """Return all permissions to join. Some of them may have expired."""

    def acquire_once(self, key: str, *, now: datetime, within: timedelta) -> bool:
        """Return whether `key` is new, and record it for the time `within`.

        A key is new again when its time is over.
        """

    def set_flag(self, key: str, *, now: datetime, within: timedelta) -> None:
        """Record `key` for the time `within`, even if it is recorded already."""

    def set_flags(self, keys: Sequence[str], *, now: datetime, within: timedelta) -> None:
        """Do `set_flag` for many different keys. After an error, only some may be recorded."""

    def flag_set_at(self, key: str, *, now: datetime) -> datetime | None:
        """Return when `key` was recorded. None means that it is new, see `acquire_once`."""

    def clear_flag(self, key: str) -> None:
        """Delete the record of `key`, so that it is new again."""

    def save_pending_alert(self, alert: PendingAlert, *, at: datetime) -> None:
        """Store an alert, so that the sweep can send it together with others."""

    def save_active_alert(
        self, message: AlertMessage, recurrence: Recurrence, *, at: datetime
    ) -> None:
        """Keep an alert whose cause was seen at this time, until it should have recurred."""

    def active_alerts(self, *, now: datetime) -> tuple[AlertMessage, ...]:
        """Return the kept alerts, each with its `recurrence`."""

    def save_first_seen(
        self, times: Mapping[str, datetime], *, now: datetime, within: timedelta
    ) -> None:
        """Replace the times at which the sweep first saw each current problem."""

    def first_seen(self, *, now: datetime) -> Mapping[str, datetime]:
        """Return what was last saved, or nothing if its time is over."""

    def known_groups(self) -> KnownGroups: ...

    def save_known_groups(self, groups: KnownGroups) -> None: ...

    def lease_readings(self) -> tuple[LeaseReading, ...]: ...

    def save_lease_readings(self, readings: Sequence[LeaseReading]) -> None: ...

    def hosts(self, *, now: datetime) -> tuple[Host, ...]:
        """Return what a sweep has last saved, or nothing if its time is over."""

    def save_hosts(self, hosts: Iterable[Host], *, now: datetime, within: timedelta) -> None: ...

    def silent_hosts(self, *, now: datetime) -> SilentHosts | None:
        """Return what a check has last saved, or None if its time is over."""

    def save_silent_hosts(self, found: SilentHosts) -> None: ...

    def undone_marks(self, *, now: datetime) -> tuple[Undone, ...]:
        """Return those of the last hour."""

    def save_undone_mark(self, machine: InstanceId, marked_at: datetime) -> None: ...

    def pending_alerts(self) -> tuple[PendingAlert, ...]:
        """Return the alerts that wait for the sweep to send them."""

    def delete_pending_alerts(self, alerts: Iterable[PendingAlert]) -> None: ...

    def save_worker_admission(self, admission: Admission) -> None:
        """Store until when a worker may join. The function `mint` reads this too."""

    def admission(self) -> Admission | Absent:
        """Return which machine may join as a control plane, and until when."""

    def admit_control_plane(self, admission: Admission, *, now: datetime) -> bool:
        """Store the admission of a control plane, unless another machine has a valid one.

        Return whether it was stored.
        """

    def end_admission(self, instance: InstanceId) -> None:
        """End the admission of this control plane. The admission of another machine stays."""

    def acquire_lease(self, holder: str, *, now: datetime, until: datetime) -> bool:
        """Take the lock on etcd's membership. Return False if another holder has it."""

    def release_lease(self, holder: str) -> None:
        """Release the lock on etcd's membership, unless another holder has it by now."""

    def last_control_plane_pass(self) -> datetime | None:
        """Return when the last complete pass over all control planes began.

        It has answered every request up to that time.
        """

    def set_last_control_plane_pass(self, at: datetime) -> None:
        """Store when a complete pass over all control planes began."""

    def stored_snapshot(self) -> StoredSnapshot | None:
        """Return the last snapshot of etcd that was verified and stored."""

    def save_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        """Record a verified snapshot of etcd. `at` is when it began."""

    def regular_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        """Return the last ones up to this second, the newest first. They may have expired."""

    def frequent_snapshots(self, *, until: datetime, count: int) -> tuple[StoredSnapshot, ...]:
        """The same for those of the machines' timers. They never have `authorities_saved`."""

    def schedule_snapshots(self, every: timedelta, bucket: str, *, until: datetime) -> None:
        """Let the control planes take frequent snapshots."""

    def frequent_snapshot_error(self) -> str:
        """Return the machine and the error of the last attempt, if that has failed."""

    def lasting_snapshot(self) -> StoredSnapshot | None:
        """Return the last good snapshot that never expires."""

    def save_lasting_snapshot(self, snapshot: Snapshot, *, at: datetime) -> None:
        """`at` is when the snapshot began."""

    def restore(self) -> Restore | None:
        """Return the open restore, or else the last one."""

    def save_restore(self, restore: Restore) -> None:
        """Raises ConflictError unless the table has the version before, or none for version 1."""

    def ended_instances(self, *, since: datetime) -> tuple[tuple[InstanceRecord, datetime], ...]:
        """Return the machines that have ended since this time, and when, oldest first."""

    def drain(self, instance: InstanceId, *, now: datetime) -> DrainRecord | None: ...

    def save_drain(self, record: DrainRecord, *, now: datetime) -> None: ...

    def saved_volumes(self, instance: str = "") -> tuple[SavedVolumes, ...]:
        """Return the records about the snapshots of one worker's disks, or of all workers."""

    def put_saved_volumes(self, saved: SavedVolumes) -> None: ...

    def delete_saved_volumes(self, saved: SavedVolumes) -> None: ...

    def rehearsals(self) -> Rehearsals: ...

    def save_rehearsals(self, rehearsals: Rehearsals) -> None:
        """Raises ConflictError unless the table has the version before, or none for version 1."""

    def rehearsal_requested_at(self) -> datetime | None: ...

    def upkeep(self) -> Upkeep | None: ...

    def save_upkeep(self, upkeep: Upkeep) -> None: ...

    def membership(self) -> Membership | None:
        """Return etcd's members, as a pass has last seen them with a quorum."""

    def save_membership(self, membership: Membership) -> None: ...

    def restore_to_stop(self) -> int | None:
        """Return the number of the last restore that the operator has asked to stop."""

    def restore_request(self) -> RestoreRequest | None:
        """Return the operator's last request. It may be old or answered."""

    def repair_records(self, *, now: datetime) -> tuple[RepairRecord, ...]:
        """Return the records of machines that are unhealthy, or were so lately."""

    def save_repair_record(self, record: RepairRecord, *, at: datetime) -> None:
        """Store the record, or replace the machine's earlier one. Its lifetime begins `at`."""

    def delete_repair_record(self, instance: InstanceId) -> None: ...

    def breakers_and_work(
        self, *, now: datetime
    ) -> tuple[tuple[CircuitBreaker, ...], bool, ZoneRecord, ConditionRecord]:
        """Return the open circuit breakers, `set_renewing` and the next two records in one call."""

    def condition_record(self) -> ConditionRecord: ...

    def save_condition_record(self, record: ConditionRecord) -> None: ...

    def zone_record(self) -> ZoneRecord: ...

    def save_zone_record(self, record: ZoneRecord) -> None:
        """Raises ConflictError unless the table has the version before, or none for version 1."""

    def set_renewing(self, is_renewing: bool) -> None:
        """Tell the sweep whether any renewal needs a pass."""

    def renewals(self) -> tuple[Renewal, ...]:
        """Return the latest renewal of each group that has had one."""

    def renewal(self, group: str) -> Renewal | None: ...

    def save_renewal(self, renewal: Renewal) -> None: ...

    def renewal_requests(self) -> tuple[RenewalRequest, ...]:
        """Return the operator's last request for each group. It may be old or answered."""

    def save_renewal_request(self, request: RenewalRequest) -> None: ...

    def evicted(self) -> tuple[Evicted, ...]: ...

    def save_evicted(self, evicted: Evicted) -> None:
        """An earlier record of the machine stays, because it has counted more pods."""

    def delete_evicted(self, instance: InstanceId) -> None: ...

    def save_open_breaker(self, breaker: CircuitBreaker) -> None:
        """Store an open circuit breaker. It replaces an earlier one of the same scope."""

    def observations(self) -> tuple[Observation, ...]:
        """Return what Regrow would have done in groups that it only observes."""

    def save_observation(self, observation: Observation) -> None:
        """Store an observation. It replaces one with the same machine and the same start."""

    def snapshot_begun(self) -> RunningSnapshot | Absent:
        """Return the snapshot that has begun and has no result yet. It may be long over."""

    def begin_snapshot(self, snapshot: RunningSnapshot, *, now: datetime, until: datetime) -> bool:
        """Record a snapshot that begins. Return False if a previous one may still be running.

        The second call for a snapshot adds its command to the record.
        """

    def end_snapshot(self, snapshot: RunningSnapshot) -> None:
        """Delete the record that this snapshot has begun, so that the next one may begin."""

    def history(self, instance: InstanceId) -> tuple[Entry, ...]:
        """Return the history of one machine, oldest first.

        In each entry, `then` is what the pass waited for at its end.
        """

    def save_evidence(self, machine: InstanceId, evidence: MachineEvidence) -> None: ...

    def evidence(self, machine: InstanceId, *, now: datetime) -> tuple[MachineEvidence, ...]:
        """Return the latest that have not expired, oldest first."""

    def write_history(self, instance: InstanceId, at: datetime, entry: Entry) -> None:
        """Add an entry to the machine's history. It must be data that JSON can hold."""


class Queues(Protocol):
    """The queues through which passes are ordered."""

    def enqueue_now(self, *requests: QueuedRequest) -> None:
        """Send all requests. If one fails, the others are still sent."""

    def enqueue_later(self, request: ReconcileRequest, *, now: datetime, after: timedelta) -> None:
        """Order a pass for about `after` from now. `next_tick` gives the exact time."""

    def enqueue_when_due(self, *requests: ReconcileRequest, now: datetime) -> None:
        """Send at most ten requests, each delayed until its own `due_s`."""


class Messages(Protocol):
    """The messages of one batch, by their message groups.

    SQS delivers no other message of a group while one of these is hidden.
    """

    def hide(self, groups: Collection[InstanceId], *, lasting: timedelta) -> None:
        """Let the visibility timeout of their messages end this long from now."""

    def delete(self, groups: Collection[InstanceId]) -> None:
        """Delete their messages, so that SQS delivers their next ones."""


class Alerts(Protocol):
    """The way to the operator. `notify.py` makes sure that an alert is not repeated too often."""

    def send(self, name: str, subject: str, text: str, about: AlertAttributes = WARNING) -> None:
        """Send one alert. `name` identifies its kind, and stays when the wording changes."""

    def page(self, incident: str, message: AlertMessage, *, now: datetime) -> None:
        """Open this incident in the pager, or add the alert to it."""

    def resolve(self, incident: str, *, now: datetime) -> None:
        """Close this incident in the pager."""


class Journal(Protocol):
    """Structured log and metrics. `what` is a short fixed name, and the fields have the details."""

    def info(self, what: str, **fields: object) -> None: ...

    def count(self, what: str) -> None:
        """Record the value 1 for this metric."""

    def gauge(self, what: str, value: float) -> None:
        """Record a value for this metric. Use only fixed names, because each name costs money."""

    def machine_values(
        self, group: str, reports: Sequence[Mapping[str, float]], *, at: datetime
    ) -> None:
        """Record the values of machines of this group, in the metrics that agents send."""


@dataclass(frozen=True)
class Ports:
    """All interfaces that a pass may need."""

    ec2: Ec2
    autoscaling: AutoScaling
    load_balancing: LoadBalancing
    kubernetes: Kubernetes
    joining: Joining
    store: Table
    commands: Commands
    queues: Queues
    alerts: Alerts
    log: Journal
    backups: Backups
    launch_templates: LaunchTemplates
    zonal_shifts: ZonalShifts
    thread_pool: Callable[[int], Executor] = ThreadPoolExecutor
    """Makes a thread pool, so that a pass can make several calls at the same time."""
    sleep: Callable[[float], None] = time.sleep
    """Waits for so many seconds. A model moves its own time instead."""
    timer: Callable[[], float] = time.monotonic
    """Returns seconds since some start, for work that must end in time."""

    def clock_from(self, now: datetime) -> Callable[[], datetime]:
        """Return a clock that shows `now` at this moment."""
        began_s = self.timer()
        return lambda: now + timedelta(seconds=self.timer() - began_s)
