"""The in-memory state of a small fake world, with checks for events that must never happen.

Every call is numbered and goes through `before` and `after`. A test uses them to fail a call, to
kill the function (`Crash`), or to inject another event. `effects` lists the changes that calls
really made. `violations` records each forbidden event at the moment when it happens.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from threading import RLock
from typing import Any

from functions.admin.dead_letters import DeadLetter
from functions.domain.alerts.messages import AlertAttributes, AlertMessage, PendingAlert
from functions.domain.disruption.outdated import Launches
from functions.domain.disruption.saved_volumes import Disk, DiskSnapshot, SavedVolumes
from functions.domain.disruption.volumes import Volume
from functions.domain.etcd.members import (
    EtcdMember,
    RunningSnapshot,
    Snapshot,
    StaticPod,
    StoredSnapshot,
)
from functions.domain.etcd.restore import Restore, RestoreRequest
from functions.domain.incidents.records import IncidentRecord, News
from functions.domain.machine.confirmed_conditions import ConditionRecord
from functions.domain.machine.facts import Absent, Case, FailedLaunch, InstanceRecord, Pause
from functions.domain.machine.health import problem_conditions
from functions.domain.machine.machine_evidence import MachineEvidence
from functions.domain.machine.observation import Observation
from functions.domain.machine.pod_marks import SilentHosts, Undone
from functions.domain.machine.sandboxes import PodEvent
from functions.domain.machine.silent_hosts import Host
from functions.domain.machine.unplaced_pods import DrainRecord
from functions.domain.objects.join_records import Admission, Approval, Invitation, JoinRecord
from functions.domain.objects.leases import LeaseReading
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.notice import Notice, ScheduledEvent
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    NO_SANDBOX,
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Role,
    Transition,
)
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.drain_policy import Obstacle
from functions.domain.policy.known_groups import KnownGroup
from functions.domain.policy.renewal import Evicted, Renewal, RenewalRequest
from functions.domain.policy.repair_policy import REPAIR_AT_FAILURES, RepairAction, RepairRecord
from tests.model.builders import NOW, SETTINGS
from tests.model.disks import Disks
from tests.model.upkeep import Upkeeps
from tests.model.zones import Zones

NO_NODE = ""
"""Where `World.pods` has a pod that the scheduler cannot place."""
_ENDED = frozenset({InstanceState.TERMINATED, InstanceState.STOPPED})
_RUNS = frozenset({InstanceState.PENDING, InstanceState.RUNNING})
_PLANNED = SETTINGS.policy.maintenance_lead_time + timedelta(minutes=1)


class Crash(BaseException):
    """The function is killed here; nothing after this point happens."""


@dataclass(slots=True)
class Call:
    """One call to an external service. `number` counts from 1.

    `items` is how many things it handles, where only the arguments show that.
    """

    number: int
    service: str
    method: str
    items: int = 0


@dataclass
class InstanceRefresh:
    """`old` has the machines that it replaces, unless they are protected when their turn comes."""

    id: str
    old: set[InstanceId]
    extra_percent: int = 0
    status: str = "InProgress"


def _nothing(call: Call) -> None:
    """Leave the call unchanged."""


@dataclass
class World:
    """The state of every fake service.

    Tests set it up and read it directly. Functions reach it through `outside_of` in fakes/.
    """

    now: datetime = NOW
    instances: dict[InstanceId, Instance] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    targets: set[tuple[InstanceId, str]] = field(default_factory=set)
    # The time at which the open requests of each deregistered target end.
    requests_end: dict[tuple[InstanceId, str], datetime] = field(default_factory=dict)
    requests_take: timedelta = timedelta(0)
    scheduled: dict[InstanceId, tuple[ScheduledEvent, ...]] = field(default_factory=dict)
    interrupted: dict[InstanceId, Notice] = field(default_factory=dict)
    nodes: dict[str, Node] = field(default_factory=dict)
    pods: dict[Pod, str] = field(default_factory=dict)
    # The remaining fraction of the identity's lifetime.
    identity_left: float | None = 0.8
    # The metrics that were published in the cluster itself.
    shown: dict[str, float] = field(default_factory=dict)
    # For each further pod that no machine runs yet, the time since which it has been pending.
    pending_since: list[datetime] = field(default_factory=list)
    attachments: dict[str, str] = field(default_factory=dict)
    # These stay attached after a drain.
    stuck_attachments: set[str] = field(default_factory=set)
    volumes: list[Volume] = field(default_factory=list)
    # An instance without an entry has only a root volume.
    ebs_volumes: dict[InstanceId, tuple[Disk, ...]] = field(default_factory=dict)
    # Each EBS snapshot with its tags.
    disk_snapshots: dict[DiskSnapshot, dict[str, str]] = field(default_factory=dict)
    saved_volumes: dict[tuple[InstanceId, datetime], SavedVolumes] = field(default_factory=dict)
    may_read_volumes: bool = True
    may_read_events: bool = True
    # The warnings of each pod, by its uid.
    warnings: dict[str, tuple[PodEvent, ...]] = field(default_factory=dict)
    conditions: ConditionRecord = field(default_factory=ConditionRecord)
    # The Nodes that can create no sandboxes.
    without_sandboxes: set[str] = field(default_factory=set)
    # Nodes on which only the start of a pod would show that they work, and none has started.
    unproven: set[str] = field(default_factory=set)
    # The etcd members by ID. Each member is named after its machine.
    etcd: dict[str, EtcdMember] = field(default_factory=dict)
    # The names that machines give their members instead, if they join by the operator's script.
    host_names: dict[str, str] = field(default_factory=dict)
    # The machines that have Regrow's programs. None means that all images have them.
    programs: set[InstanceId] | None = None
    # Until this time, etcd elects no new leader and keeps the one that the test has set.
    elected_at: datetime = NOW
    # If true, the etcd pods are Ready regardless of the state of etcd inside them.
    etcd_pods_look_ready: bool = False
    # Mirror pods that kubeadm has not made.
    other_static_pods: list[StaticPod] = field(default_factory=list)
    # The control plane components that keep crashing.
    never_ready: set[tuple[InstanceId, str]] = field(default_factory=set)
    # The holder and the expiry time of the lease for changing etcd's membership.
    lease: tuple[str, datetime] | None = None
    admission: Admission | None = None
    # The admissions of workers.
    admissions: dict[InstanceId, Admission] = field(default_factory=dict)
    invitations: dict[InstanceId, Invitation] = field(default_factory=dict)
    control_plane_seen_at: datetime | None = None
    snapshots: list[tuple[datetime, str]] = field(default_factory=list)
    # What the table knows about each snapshot besides its time. Older versions stored nothing.
    snapshot_details: dict[str, Snapshot] = field(default_factory=dict)
    upkeep: Upkeeps = field(default_factory=Upkeeps)
    zones: Zones = field(default_factory=Zones)
    disks: Disks = field(default_factory=Disks)
    restore: Restore | None = None
    restore_request: RestoreRequest | None = None
    lasting_snapshot: StoredSnapshot | None = None
    snapshot_begun: RunningSnapshot | None = None
    snapshot_begun_until: datetime = NOW
    snapshot_takes: timedelta = timedelta(0)
    # Control planes on which each snapshot fails.
    full_disks: set[InstanceId] = field(default_factory=set)
    # The end time and the snapshot key of each command.
    snapshot_commands: dict[str, tuple[datetime, str]] = field(default_factory=dict)
    # The machine for which kubeadm's upload-certs has stored the certificates.
    certificates_for: InstanceId | None = None
    # Machines whose join is stuck. On a control plane, kubeadm makes no progress in etcd. A worker
    # requests no certificate.
    stuck: set[InstanceId] = field(default_factory=set)
    # Machines whose kubelets never request a certificate.
    mute: set[InstanceId] = field(default_factory=set)
    # The names of etcd members that run on none of our machines.
    runs_elsewhere: set[str] = field(default_factory=set)
    # The healthy targets of the API's load balancer.
    serving: set[InstanceId] = field(default_factory=set)
    # The names of pods that a disruption budget protects.
    budgeted: set[str] = field(default_factory=set)
    # The names of pods with a PDB that allows their eviction.
    with_open_budget: set[str] = field(default_factory=set)
    # How many pods of each owner may be evicted now, if its PDB counts them.
    allowed_evictions: dict[str, int] = field(default_factory=dict)
    # Why the eviction of a pod with this name is refused, if waiting does not help.
    unevictable: dict[str, tuple[str, Obstacle]] = field(default_factory=dict)
    # Machines with a rebalance recommendation, and the time until which it is valid.
    advised: dict[InstanceId, datetime] = field(default_factory=dict)
    drains_on_advice: bool = False
    # The UIDs of Nodes that the operator has cordoned.
    cordoned_by_people: set[str] = field(default_factory=set)
    # Machines that wait in a lifecycle hook that is not Regrow's.
    held_by_others: set[InstanceId] = field(default_factory=set)
    # Machines that return from service to their warm pool.
    reused: set[InstanceId] = field(default_factory=set)
    # The names of pods that were still running when AWS interrupted their machine.
    lost: list[str] = field(default_factory=list)
    joins: dict[InstanceId, JoinRecord] = field(default_factory=dict)
    approvals: dict[InstanceId, Approval] = field(default_factory=dict)
    # Machines to which `mint` always refuses a token, each with the reason.
    refused: dict[InstanceId, str] = field(default_factory=dict)
    refused_roles: dict[Role, str] = field(default_factory=dict)
    abandoned: set[FailedLaunch] = field(default_factory=set)
    heartbeats: list[tuple[InstanceId, Transition]] = field(default_factory=list)
    # The time at which each lifecycle hook times out with its default result.
    hooks_end: dict[tuple[InstanceId, Transition], datetime] = field(default_factory=dict)
    evidence: list[tuple[InstanceId, MachineEvidence]] = field(default_factory=list)
    journal_causes: dict[InstanceId, str] = field(default_factory=dict)
    image_dates: dict[str, datetime] = field(default_factory=dict)
    consoles: dict[InstanceId, str] = field(default_factory=dict)
    cases: dict[InstanceId, Case] = field(default_factory=dict)
    places: dict[int, InstanceId] = field(default_factory=dict)
    slot_waiters: list[InstanceId] = field(default_factory=list)
    # Machines that were taken down for a repair, and the time until which each holds its slot.
    taken_down: dict[InstanceId, datetime] = field(default_factory=dict)
    records: dict[InstanceId, InstanceRecord] = field(default_factory=dict)
    ended: dict[InstanceId, InstanceRecord] = field(default_factory=dict)
    ended_at: dict[InstanceId, datetime] = field(default_factory=dict)
    expires_at: dict[FailedLaunch | RepairRecord | None, datetime] = field(default_factory=dict)
    pauses: dict[str, Pause] = field(default_factory=dict)
    # Machines with a silent kubelet, and the time of its last report.
    silent: dict[InstanceId, datetime] = field(default_factory=dict)
    # `kubelets` gives the machine behind each Node that is not named after its instance. `leases`
    # gives the time at which each lease was last renewed.
    kubelets: dict[str, InstanceId] = field(default_factory=dict)
    leases: dict[str, datetime] = field(default_factory=dict)
    # Control planes whose own API server is dead, and since when.
    unserved: dict[InstanceId, datetime] = field(default_factory=dict)
    # Machines whose status checks fail, and since when.
    impaired: dict[InstanceId, datetime] = field(default_factory=dict)
    # Machines that fail the status check of their volumes.
    fails_ebs_check: set[InstanceId] = field(default_factory=set)
    # Running machines that answer no probe, although their status checks may pass.
    unreachable: set[InstanceId] = field(default_factory=set)
    # Machines that answer a probe even while their status checks fail.
    reachable: set[InstanceId] = field(default_factory=set)
    lease_readings: tuple[LeaseReading, ...] = ()
    # The hosts that the sweep has stored, and until when.
    hosts: tuple[tuple[Host, ...], datetime] = ((), NOW)
    silent_hosts: SilentHosts | None = None
    undone_marks: set[Undone] = field(default_factory=set)
    # The uids of pods that Regrow has marked as not Ready, and since when.
    marked: dict[str, datetime] = field(default_factory=dict)
    # If this is set, kubelets renew their Leases only every ten seconds, at this second.
    lease_phase_s: int | None = None
    kubelets_undo_marks: bool = True
    # Whether a probe lets time pass while a host is silent.
    probes_take_time: bool = False
    health_checks_s: dict[str, int] = field(default_factory=dict)
    ephemeral_claims: set[str] = field(default_factory=set)
    shared_claims: set[str] = field(default_factory=set)
    # The members in the latest answer from etcd.
    etcd_seen: tuple[EtcdMember, ...] = ()
    # Running machines that cannot reach one of their EBS volumes.
    without_volumes: dict[InstanceId, datetime | None] = field(default_factory=dict)
    # The repair step that brings each silent machine back. Without an entry, no step helps.
    mended_by: dict[InstanceId, RepairAction] = field(default_factory=dict)
    # Machines that no load balancer reaches.
    shut_off: set[InstanceId] = field(default_factory=set)
    # Machines whose clocks are wrong, each with its offset.
    clocks_off: dict[InstanceId, timedelta] = field(default_factory=dict)
    # The time at which each machine recovers after a successful repair step.
    mends_at: dict[InstanceId, datetime] = field(default_factory=dict)
    repair_records: dict[InstanceId, RepairRecord] = field(default_factory=dict)
    breakers: dict[str, CircuitBreaker] = field(default_factory=dict)
    observations: dict[tuple[InstanceId, datetime], Observation] = field(default_factory=dict)
    # The records of incidents by their keys, and since when the sweep keeps them.
    open_records: dict[str, IncidentRecord] = field(default_factory=dict)
    finished_records: dict[str, IncidentRecord] = field(default_factory=dict)
    incident_news: dict[InstanceId, News] = field(default_factory=dict)
    records_since: datetime | None = None
    # Groups with an instance refresh.
    refreshing: set[str] = field(default_factory=set)
    refreshing_since: datetime | None = None
    # The latest instance refresh that Regrow has started in each group.
    refreshes: dict[str, InstanceRefresh] = field(default_factory=dict)
    # What each group would launch. Without an entry, that is not known.
    launches: dict[str, Launches] = field(default_factory=dict)
    # Images without an entry have the version of the API server.
    image_tags: dict[str, dict[str, str] | Absent] = field(default_factory=dict)
    version: str = "v1.36.3"
    # The minor version in the image of each kind of static pod.
    running_minors: dict[str, str] = field(default_factory=dict)
    renewals: dict[str, Renewal] = field(default_factory=dict)
    renewal_requests: dict[str, RenewalRequest] = field(default_factory=dict)
    evicted: dict[InstanceId, Evicted] = field(default_factory=dict)
    # Each record with the time at which it was stored.
    drains: dict[InstanceId, tuple[DrainRecord, datetime]] = field(default_factory=dict)
    is_renewing: bool = False
    # If true, EC2 has no capacity for new instances.
    sold_out: bool = False
    # When the newest finished launch began, if it was cancelled.
    cancelled_launch: datetime | None = None
    # The UIDs of Nodes that remain after they are deleted.
    finalized: set[str] = field(default_factory=set)
    # The expiry time of each flag, such as the flag that an alert was already sent.
    said: dict[str, datetime] = field(default_factory=dict)
    said_at: dict[str, datetime] = field(default_factory=dict)
    history: list[tuple[InstanceId, dict[str, object]]] = field(default_factory=list)
    passes: list[ReconcileRequest] = field(default_factory=list)
    later: list[ReconcileRequest] = field(default_factory=list)
    dead_letters: list[DeadLetter] = field(default_factory=list)
    # The messages that were put back into the inbox.
    inbox: list[str] = field(default_factory=list)
    deduplication: dict[str, datetime] = field(default_factory=dict)
    alerts: list[tuple[str, str]] = field(default_factory=list)
    # The attributes of each alert.
    alerts_about: list[AlertAttributes] = field(default_factory=list)
    # The pager: each incident that was ever opened, and those that are open.
    incidents: list[str] = field(default_factory=list)
    open_incidents: set[str] = field(default_factory=set)
    # The subject and the text of each alert.
    alerts_in_words: list[tuple[str, str]] = field(default_factory=list)
    # The Node name and the reason of each Kubernetes event.
    events: list[tuple[str, str]] = field(default_factory=list)
    # The alerts whose cause recurs, each with its expiry time.
    active_alerts: dict[tuple[str, str], tuple[AlertMessage, datetime]] = field(
        default_factory=dict
    )
    first_seen: dict[str, datetime] = field(default_factory=dict)
    known_groups: dict[str, KnownGroup] = field(default_factory=dict)
    first_seen_until: datetime = NOW
    # Groups without an entry have the hooks that `regrow create` gives them.
    hooks: dict[str, tuple[LifecycleHook, ...]] = field(default_factory=dict)
    load_balancer_tags: dict[str, dict[str, str] | None] = field(default_factory=dict)
    aside: list[PendingAlert] = field(default_factory=list)
    told: list[tuple[str, dict[str, object]]] = field(default_factory=list)
    calls: list[Call] = field(default_factory=list)
    effects: list[tuple[str, str]] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    most_in_flight: int = 0
    most_control_planes_in_flight: int = 0
    before: Callable[[Call], None] = _nothing
    after: Callable[[Call], None] = _nothing
    lock: Any = field(default_factory=RLock)

    def mend(self) -> None:
        """Let repaired machines report again, and record which API servers are dead.

        The API server of a control plane needs the etcd member beside it (kubeadm, stacked etcd).
        """
        for one in [one for one, at in self.mends_at.items() if at <= self.now]:
            for wrong in (self.silent, self.impaired, self.mends_at):
                wrong.pop(one, None)
        for pod, where in self.pods.items() if self.marked and self.kubelets_undo_marks else ():
            is_due = self.now - self.marked.get(pod.uid, self.now) >= timedelta(seconds=10)
            if is_due and self.heard_at(self.kubelet_of(where)) == self.now:
                del self.marked[pod.uid]
        self.upkeep.advance(self)
        if self.disks.is_active:
            self.disks.advance(self)
        silent_members = [member for member in self.etcd.values() if not member.responds]
        unserved = {InstanceId(member.name) for member in silent_members}
        unserved |= {machine for machine, pod in self.never_ready if pod == "kube-apiserver"}
        unserved |= {machine for machine in self.disks.of if self.disks.is_spare(self, machine)}
        self.unserved = {machine: self.unserved.get(machine, self.now) for machine in unserved}

    def heard_at(self, one: InstanceId) -> datetime:
        """Return when a kubelet last reached the API.

        The kubelet of a control plane talks only to its own API server, and falls silent with it
        (kubeadm 1.33, feature gate ControlPlaneKubeletLocalMode; KEP-4471).
        """
        return min(self.silent.get(one, self.now), self.unserved.get(one, self.now))

    def disks_of(self, one: InstanceId) -> tuple[Disk, ...]:
        return self.ebs_volumes.get(one, (Disk(f"vol-{one}", "/dev/xvda", True),))

    def answers_probes(self, one: InstanceId) -> bool:
        return one not in self.unreachable and (one not in self.impaired or one in self.reachable)

    def delete_node(self, name: str) -> None:
        node = self.nodes[name]
        if node.uid in self.finalized or node.has_volumes_finalizer:
            self.nodes[name] = replace(node, deleted_at=node.deleted_at or self.now)
        else:
            del self.nodes[name]

    def machine_of(self, node_name: str) -> Instance | None:
        return self.instances.get(self.kubelet_of(node_name))

    def kubelet_of(self, node_name: str) -> InstanceId:
        return self.kubelets.get(node_name, InstanceId(node_name))

    def node_of(self, one: InstanceId) -> Node | None:
        return next(
            (node for name, node in self.nodes.items() if self.kubelet_of(name) == one), None
        )

    def group_of(self, one: InstanceId) -> Group:
        return next(group for group in self.groups.values() if group.member(one))

    def zones_of(self, group: Group) -> tuple[str, ...]:
        """Unless a test names them, these are the zones in which the group has had machines."""
        found = {one.zone for one in self.instances.values() if one.group == group.name}
        return group.zones or tuple(sorted(found))

    def member(self, one: InstanceId) -> GroupInstance | None:
        return next((there for group in self.groups.values() if (there := group.member(one))), None)

    def role_of(self, one: InstanceId) -> Role | None:
        return next((group.role for group in self.groups.values() if group.member(one)), None)

    def is_control_plane(self, one: InstanceId) -> bool:
        return self.role_of(one) is Role.CONTROL_PLANE

    def reports_a_fault(self, one: InstanceId) -> bool:
        """Return whether its Node is not Ready by its own word, or has a listed condition."""
        node = self.node_of(one)
        listed = str(self.group_of(one).tags) if self.member(one) else ""
        is_unready = node is not None and node.readiness and node.readiness.status == "False"
        has_rule = NO_SANDBOX in listed or self.role_of(one) is Role.WORKER
        if node and node.name in self.without_sandboxes | self.unproven and has_rule:
            return True
        return is_unready or any(fault.type in listed for fault in problem_conditions(node))

    def is_flapping(self, one: InstanceId) -> bool:
        record = self.repair_records.get(one)
        return bool(record and record.flapping and record.flapping.failures >= REPAIR_AT_FAILURES)

    def why_it_leaves(self, one: InstanceId) -> str | None:
        """Return the reason that justifies draining a machine now, or None.

        Only the information that AWS itself gives about the machine counts.
        """
        machine = self.instances.get(one)
        if machine is None or machine.state not in _RUNS:
            return "it has ended, or ends"
        if one in self.repair_records and any(
            there.action is RepairAction.REPLACE for there in self.repair_records[one].attempts
        ):
            return "it is replaced"
        there = self.member(one)
        if there and there.pending and self.group_of(one).is_complete and self.renewals:
            return "its group does not need it"
        if self.reports_a_fault(one) or self.is_flapping(one):
            return "it is rebooted"
        if any(
            ours.attempt and ours.attempt.drained_first == one for ours in self.renewals.values()
        ):
            return "it is renewed"
        if one in self.reused or any(
            there.terminating for group in self.groups.values() if (there := group.member(one))
        ):
            return "its group lets it go"
        if (notice := self.interrupted.get(one)) and machine.is_spot and notice.in_effect(self.now):
            return "Spot"
        if any(
            not event.is_over and event.not_before <= self.now + _PLANNED
            for event in self.scheduled.get(one, ())
        ):
            return "maintenance"
        return "advice" if machine.is_spot and self.now < self.advised.get(one, self.now) else None

    def did(
        self, what: str, to: str, *, machine: Instance | None, only_if_ended: bool = True
    ) -> None:
        """Record an effect, and record a violation if it took something from a running machine."""
        self.effects.append((what, to))
        if only_if_ended and machine and machine.state not in _ENDED:
            self.violations.append(f"{what} {to} while its machine is {machine.state.value}")
