"""The steps of a plan. Each step says what it changes and why.

A plan passes through these modules:

1. `planner.py` and `plans/` make it, without any call.
2. `guards.py` may refuse it.
3. `execute.py` runs its steps, with the code in `steps/`.

Each step has a `reason`, which goes into the log and the history. A step with a `node_uid` changes
only the Node with that uid, never a newer one of that name.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import ClassVar, get_args

from functions.domain.alerts.messages import NodeEvent
from functions.domain.etcd.members import EtcdMember
from functions.domain.machine.facts import Unknown
from functions.domain.machine.pod_marks import PodMarks
from functions.domain.machine.unplaced_pods import DrainRecord
from functions.domain.objects.join_records import Admission
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import Instance, InstanceId, Pod, Role, Transition
from functions.domain.policy.drain_policy import DrainRemedy
from functions.domain.policy.repair_policy import RepairAction, RepairRecord

IMMEDIATELY = timedelta(0)
# Requests are rounded up to ticks of 2 s. So the next pass comes after 1 to 3 s.
SOON = timedelta(seconds=1)
LATER = timedelta(seconds=10)


class _Step:
    """What each step says about itself.

    - `NAME`: the name of its class, which histories, answers and logs show.
    - `WORDS`: completes "Regrow will …". A step that only keeps Regrow's records has none.
    - `JSON_FIELDS`: its fields in the answer to `explain`.
    """

    NAME: ClassVar[str]
    WORDS: ClassVar[str] = ""
    JSON_FIELDS: ClassVar[str]

    def __init_subclass__(cls) -> None:
        cls.NAME = cls.__name__

    def node_event(self) -> NodeEvent | None:
        """Return what `kubectl describe node` shows after this step."""
        return None


@dataclass(frozen=True)
class OpenCase(_Step):
    """Open a case for the dead machine. With `needs_slot`, take a slot for clean-ups too.

    `group` and `node_name` are None if the machine has no group or no Node. The `role` decides
    about the slot, because all control planes share one slot of their own.
    """

    JSON_FIELDS = "instance group node_name reason role"

    instance: InstanceId
    group: str | None
    node_name: str | None
    reason: str
    role: Role = Role.WORKER
    needs_slot: bool = True


@dataclass(frozen=True)
class Cordon(_Step):
    """Cordon a Node whose machine may still run, and record on it what AWS has announced.

    If it `starts_drain`, the Node also gets the start time. Load balancers that Kubernetes
    controllers manage no longer use it then. `before_reboot` means that the drain is the first
    part of a repair, so it needs a slot for repairs. That repair is a replacement if it `replaces`.
    """

    WORDS = "cordon the Node"
    JSON_FIELDS = "node_name node_uid reason notice starts_drain before_reboot"

    node_name: str
    node_uid: str
    reason: str
    notice: Notice | None = None
    starts_drain: bool = True
    before_reboot: bool = False
    replaces: bool = False
    for_flapping: bool = False

    def node_event(self) -> NodeEvent:
        return NodeEvent("Draining" if self.starts_drain else "Cordoned", self.reason)


@dataclass(frozen=True)
class CordonUnreachable(_Step):
    """Cordon the Node of an unreachable host, and record on it since when it is so."""

    WORDS = "cordon the Node"
    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("Unreachable", self.reason, is_warning=True)


@dataclass(frozen=True)
class MovePods(_Step):
    """Delete the stateless pods of an unreachable host, each with its own grace period."""

    WORDS = "delete its stateless pods, so that they start elsewhere"
    JSON_FIELDS = "node_name pods reason"

    node_name: str
    pods: tuple[Pod, ...]
    reason: str

    def node_event(self) -> NodeEvent:
        note = f"Regrow has deleted {len(self.pods)} of its pods: {self.reason}"
        return NodeEvent("PodsMoved", note, is_warning=True)


@dataclass(frozen=True)
class MarkPods(_Step):
    """Set the condition Ready of these pods to False, so that Services no longer use them."""

    WORDS = "mark its pods as not Ready"
    JSON_FIELDS = "node_name node_uid pods reason"

    node_name: str
    node_uid: str
    pods: tuple[Pod, ...]
    reason: str
    marks: PodMarks

    def node_event(self) -> NodeEvent:
        note = f"Regrow has marked {len(self.pods)} of its pods as not Ready: {self.reason}"
        return NodeEvent("PodsMarked", note, is_warning=True)


@dataclass(frozen=True)
class NoteKubeletReturn(_Step):
    """Record that the kubelet is back. `was_wrong` means that its host was only briefly away."""

    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str
    marks: PodMarks
    was_wrong: bool


@dataclass(frozen=True)
class UnmarkPods(_Step):
    """Take back the marks that the kubelet has not undone, and the Node's annotation."""

    WORDS = "take the marks off its pods"
    JSON_FIELDS = "node_name node_uid pods reason"

    node_name: str
    node_uid: str
    pods: tuple[Pod, ...]
    reason: str


@dataclass(frozen=True)
class RecordRebalanceNotice(_Step):
    """Record on a Node that AWS recommends to leave its machine.

    Passes for other machines read it, so that at least half of the workers stay schedulable.
    """

    JSON_FIELDS = "node_name node_uid reason notice"

    node_name: str
    node_uid: str
    reason: str
    notice: Notice


@dataclass(frozen=True)
class Fence(_Step):
    """Cordon a dead machine's Node and taint it out of service."""

    WORDS = "taint the Node out of service"
    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("Fenced", self.reason, is_warning=True)


@dataclass(frozen=True)
class AddFinalizer(_Step):
    """Keep the Node of an ending machine, even if a cloud controller deletes it.

    Only a Node with the out-of-service taint loses its volumes at once. If this step fails, the
    others do not wait for it.
    """

    WORDS = "keep the Node until its volumes are detached"
    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str


@dataclass(frozen=True)
class RemoveMarks(_Step):
    """Undo Regrow's changes to the Node of a machine that runs again.

    These are its cordon, taint, label, annotations and finalizer.
    """

    WORDS = "uncordon the Node"
    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("Restored", self.reason)


@dataclass(frozen=True)
class DeletePods(_Step):
    """Delete a dead machine's pods by uid, without a grace period.

    No kubelet is left that could end them.
    """

    WORDS = "delete its pods, so that they start elsewhere"
    JSON_FIELDS = "node_name pods reason"

    node_name: str
    pods: tuple[Pod, ...]
    reason: str


@dataclass(frozen=True)
class Evict(_Step):
    """Evict running pods by their uids, within their disruption budgets.

    Pods that have to stay are tried again after `retry_after`. None means that the drain does not
    wait for them. `ends_at` is when the machine ends even with these pods, if that is known.
    """

    WORDS = "evict its pods"
    JSON_FIELDS = "node_name pods reason retry_after"

    node_name: str
    pods: tuple[Pod, ...]
    reason: str
    retry_after: timedelta | None = SOON
    ends_at: datetime | None = field(default=None, compare=False)
    # They have no place, so they go only if nothing stands before the reboot.
    before_reboot: bool = False


@dataclass(frozen=True)
class StopDrain(_Step):
    """Record that no drain of the machine may begin for a while, and send an alert."""

    WORDS = "stop its drain"
    JSON_FIELDS = "reason"

    record: DrainRecord
    reason: str


@dataclass(frozen=True)
class AlertNoPlace(_Step):
    """Send an alert that pods stay on the machine, because no other Node can run them."""

    WORDS = "report the pods that stay"
    JSON_FIELDS = "reason"

    reason: str


@dataclass(frozen=True)
class DeleteRemainingPods(_Step):
    """Delete the pods that are left when the time of a drain is nearly over.

    Each pod keeps its own grace period, unless the settings replace it. With `if_refused`, this
    deletes only the pods that the step before could not evict, and sends an alert about them.
    """

    WORDS = "delete the pods that are left"
    JSON_FIELDS = "node_name pods reason"

    node_name: str
    pods: tuple[Pod, ...]
    reason: str
    if_refused: bool = False


@dataclass(frozen=True)
class LeaveLoadBalancers(_Step):
    """Deregister the instance from these load balancers of its group.

    A target group is named by its ARN, a classic load balancer by its name. If a load balancer does
    not answer, the plan waits only for a machine that `may_still_serve`.
    """

    WORDS = "deregister it from its load balancers"
    JSON_FIELDS = "instance load_balancers reason may_still_serve"

    instance: InstanceId
    load_balancers: tuple[str, ...]
    reason: str
    may_still_serve: bool = True


@dataclass(frozen=True)
class JoinLoadBalancers(_Step):
    """Register the instance with these load balancers of its group."""

    WORDS = "register it with its load balancers"
    JSON_FIELDS = "instance load_balancers reason"

    instance: InstanceId
    load_balancers: tuple[str, ...]
    reason: str


@dataclass(frozen=True)
class ReportTermination(_Step):
    """Let the group replace a terminated instance now, before its health check notices the end.

    If this fails, the other steps do not wait for it.
    """

    WORDS = "tell its group that it is terminated"
    JSON_FIELDS = "instance group reason"

    instance: InstanceId
    group: str
    reason: str


@dataclass(frozen=True)
class LaunchSuccessor(_Step):
    """Let the group begin to terminate an interrupted Spot instance, so that it launches another.

    The terminate hook holds the instance. If this fails, the other steps do not wait for it.
    """

    WORDS = "let its group launch a successor"
    JSON_FIELDS = "instance group reason"

    instance: InstanceId
    group: str
    reason: str


@dataclass(frozen=True)
class WaitForVolumes(_Step):
    """Wait up to a minute until a drained Node has only the volumes of the claims that stay.

    If they cannot be read, wait only if the Node `reports_volumes`.
    """

    WORDS = "wait until the volumes of the evicted pods are detached"
    JSON_FIELDS = "node_name reason"

    node_name: str
    staying_claims: tuple[str, ...]
    reports_volumes: bool
    reason: str


@dataclass(frozen=True)
class AlertNoSuccessor(_Step):
    """Page, because pods wait on a worker that Regrow replaces, and no successor takes them."""

    WORDS = "report that no successor takes its pods"
    JSON_FIELDS = "reason"

    ends_at: datetime
    reason: str


@dataclass(frozen=True)
class WaitForTargets(_Step):
    """Wait while another load balancer of the VPC than those of its group uses the instance.

    A registration that is not draining by `deregistered_by` has no controller, and does not count.
    """

    WORDS = "wait until no load balancer sends it requests"
    JSON_FIELDS = "instance vpc deregistered_by reason"

    instance: InstanceId
    vpc: str
    of_group: tuple[str, ...]
    deregistered_by: datetime
    reason: str


@dataclass(frozen=True)
class AwaitDetach(_Step):
    """Wait until no VolumeAttachment names the Node."""

    WORDS = "wait until its volumes are detached"
    JSON_FIELDS = "node_name reason"

    node_name: str
    reason: str


@dataclass(frozen=True)
class DeleteNode(_Step):
    """Delete the Node if it still has this uid. `has_finalizer` is about Regrow's finalizer."""

    WORDS = "delete the Node"
    JSON_FIELDS = "node_name node_uid reason"

    node_name: str
    node_uid: str
    reason: str
    has_finalizer: bool = False


@dataclass(frozen=True)
class CompleteHook(_Step):
    """Complete the lifecycle hook that holds the instance, so that Auto Scaling goes on.

    `abandon` gives up a launch. `is_drained` means that a drain has emptied the machine in time.
    """

    WORDS = "let Auto Scaling continue"
    JSON_FIELDS = "instance group transition reason abandon"

    instance: InstanceId
    group: str
    transition: Transition
    reason: str
    abandon: bool = False
    is_drained: bool = False
    # It gives a control plane its turn to join.
    begins_join: bool = False

    def node_event(self) -> NodeEvent | None:
        return NodeEvent("Drained", self.reason) if self.is_drained else None


@dataclass(frozen=True)
class SaveLocalVolumes(_Step):
    """Start snapshots of the EBS volumes that are deleted with the worker, and send an alert.

    `claims` is empty if PersistentVolumes could not be read. Snapshots from before `since` lack the
    last writes. The instance may be gone after `until`. Unless the step `is_awaited`, its failure
    delays no other step.
    """

    WORDS = "take snapshots of its disks"
    JSON_FIELDS = "group claims reason"

    instance: Instance
    group: str
    claims: tuple[str, ...]
    reason: str
    since: datetime
    until: datetime | None = None
    is_awaited: bool = True


@dataclass(frozen=True)
class KeepWorker(_Step):
    """Send an alert, and raise the desired capacity so that a withdrawn worker can stay."""

    WORDS = "raise the desired capacity of its group"
    JSON_FIELDS = "instance group capacity reason"

    instance: InstanceId
    group: str
    capacity: int
    reason: str


@dataclass(frozen=True)
class Heartbeat(_Step):
    """Extend the lifecycle hook that holds the instance."""

    JSON_FIELDS = "instance group transition reason"

    instance: InstanceId
    group: str
    transition: Transition
    reason: str


@dataclass(frozen=True)
class AlertDrainTimedOut(_Step):
    """Send an alert that the time of a drain is over, with what is left on the machine.

    `in_lifecycle_hook` means that a lifecycle hook held the machine. `would_help` is what could
    have saved the pods, None if nothing in Regrow's settings could.
    """

    WORDS = "report that the time for the drain is over"
    JSON_FIELDS = "instance reason in_lifecycle_hook"

    instance: InstanceId
    reason: str
    in_lifecycle_hook: bool
    would_help: DrainRemedy | None = None

    def node_event(self) -> NodeEvent:
        return NodeEvent("NotDrained", self.reason, is_warning=True)


@dataclass(frozen=True)
class ExtendJoinDeadline(_Step):
    """Store until when the machine may join, and when a pass last saw it joining.

    The `role` says where it is stored. A worker has its own admission, and control planes share
    one.
    """

    JSON_FIELDS = "admission role reason"

    admission: Admission
    role: Role
    reason: str


@dataclass(frozen=True)
class IssueJoinToken(_Step):
    """Ask the function `mint` for the machine's token and bundle. It decides whether to issue them.

    `deadline_extensions` run only after `mint` has answered. So the machine does not lose the time
    in which `mint` fails. If `mint` refuses the machine, the step `if_refused` replaces the alert.
    """

    WORDS = "issue a join token"
    JSON_FIELDS = "instance reason deadline_extensions"

    instance: InstanceId
    reason: str
    deadline_extensions: tuple[ExtendJoinDeadline, ...] = ()
    if_refused: CompleteHook | None = field(default=None, compare=False)


@dataclass(frozen=True)
class RevokeJoinToken(_Step):
    """Ask the function `mint` to delete the machine's token and bundle.

    If this fails, a later pass repeats it. The other steps do not wait for it.
    """

    WORDS = "revoke its join token"
    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class ApproveCertificates(_Step):
    """Ask the function `approve` to decide the machine's pending certificate requests.

    If this fails, a later pass repeats it. The other steps do not wait for it.
    `deadline_extensions` are as in `IssueJoinToken`.
    """

    WORDS = "approve its certificates"
    JSON_FIELDS = "instance reason deadline_extensions"

    instance: InstanceId
    reason: str
    deadline_extensions: tuple[ExtendJoinDeadline, ...] = ()


@dataclass(frozen=True)
class AdmitToEtcd(_Step):
    """Record that only this machine may join etcd now. `executor` is asked about etcd first.

    With the machine, etcd has `voters_after_join` voters. If the machine is `already_admitted`, it
    keeps its deadline, and only the state of etcd is checked again.
    """

    WORDS = "admit it to etcd"
    JSON_FIELDS = (
        "instance asked=executor wanted=voters_after_join reason admitted=already_admitted"
    )

    instance: InstanceId
    executor: InstanceId
    voters_after_join: int
    reason: str
    already_admitted: bool = False


@dataclass(frozen=True)
class UploadJoinCertificates(_Step):
    """Let a healthy control plane upload the cluster's certificates for one admitted machine.

    `instance` is the machine that joins, and `asked` is the control plane that uploads them.
    """

    WORDS = "upload the certificates for its join"
    JSON_FIELDS = "instance asked reason"

    instance: InstanceId
    asked: InstanceId
    reason: str


@dataclass(frozen=True)
class DeleteJoinCertificates(_Step):
    """Delete the uploaded certificates, and let the next machine be admitted.

    If this fails, a later pass repeats it. The other steps do not wait for it.

    `instance` is the machine that was admitted, and `asked` is the control plane that deletes the
    certificates. If `asked` is None, the certificates and the admission stay for now.
    """

    WORDS = "delete the certificates of its join"
    JSON_FIELDS = "instance asked reason"

    instance: InstanceId
    asked: InstanceId | None
    reason: str


@dataclass(frozen=True)
class EndAdmission(_Step):
    """End the turn of a control plane that joins by itself, so that the next one may join."""

    WORDS = "let the next control plane join"
    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class TakeSnapshot(_Step):
    """Take a snapshot of etcd, or check the one that is running.

    A failure delays no other step. It causes an alert if the snapshot is `overdue`. With
    `wait_for_result`, a later pass checks a snapshot that takes long. For a lasting snapshot,
    `lasting_of` is etcd's cluster id. With `only_starts`, even a quick result is left to later.
    `is_extra` means that no regular snapshot is due. If its command fails on a control plane, the
    next of the `candidates` takes the snapshot. Only the failure of the last one counts.
    """

    WORDS = "take a snapshot of etcd"
    JSON_FIELDS = "executor reason overdue wait_for_result"

    executor: InstanceId
    reason: str
    overdue: bool = False
    wait_for_result: bool = False
    lasting_of: str = ""
    only_starts: bool = False
    is_extra: bool = False
    candidates: tuple[InstanceId, ...] = field(default=(), compare=False)


@dataclass(frozen=True)
class MoveEtcdLeader(_Step):
    """Move the leadership of etcd to another member before this one leaves.

    If that fails, the members elect a new leader.
    """

    WORDS = "move the leadership of etcd"
    JSON_FIELDS = "executor new_leader reason"

    executor: InstanceId
    new_leader: EtcdMember
    reason: str


@dataclass(frozen=True)
class RemoveEtcdMember(_Step):
    """Let another control plane, the `executor`, remove this member from etcd.

    It refuses if the quorum does not hold at that moment.

    `dead` means that the member's machine is dead or missing, or that the member does not answer.
    """

    WORDS = "remove its etcd member"
    JSON_FIELDS = "member executor dead reason"

    member: EtcdMember
    executor: InstanceId
    dead: bool
    reason: str


@dataclass(frozen=True)
class BlockedByEtcd(_Step):
    """Wait, because the members of etcd must not change now.

    `sends_alert` is false if the wait will probably be over in a moment.

    `subject` is the machine or the etcd member that has to wait.
    """

    WORDS = "wait until etcd can spare it"
    JSON_FIELDS = "subject reason sends_alert"

    subject: str
    reason: str
    sends_alert: bool = True


@dataclass(frozen=True)
class AlertLaunchFailed(_Step):
    """Store the boot log, and send an alert about the failed launch."""

    WORDS = "report the failed launch"
    JSON_FIELDS = "instance group reason"

    instance: InstanceId
    group: str
    reason: str
    # The alert about the failed renewal reports this launch.
    is_silent: bool = False


@dataclass(frozen=True)
class RecordFailedLaunch(_Step):
    """Add the launch to the failed launches in a row of its group."""

    JSON_FIELDS = "instance group reason"

    instance: InstanceId
    group: str
    reason: str
    zone: str = field(default="", compare=False)


@dataclass(frozen=True)
class ShiftLaunches(_Step):
    """Shift the group away from the zone in which its launches fail, and send an alert.

    If AWS refuses the shift, take the step `otherwise`.
    """

    WORDS = "keep launches of its group out of its zone"
    JSON_FIELDS = "zone reason"

    group_arn: str
    zone: str
    reason: str
    otherwise: SuspendLaunches


@dataclass(frozen=True)
class SuspendLaunches(_Step):
    """Suspend the launches of the group for a while, and send an alert.

    `instance` is the last launch that has failed, and `zones` are those of all failures.
    `group_arn` is set if Regrow may have shifted the group.
    """

    WORDS = "suspend launches of its group"
    JSON_FIELDS = "group reason"

    instance: InstanceId
    group: str
    reason: str
    zones: frozenset[str] = field(default=frozenset(), compare=False)
    group_arn: str = field(default="", compare=False)


@dataclass(frozen=True)
class ResetFailedLaunches(_Step):
    """Forget the failed launches of the group, because a later one has joined."""

    JSON_FIELDS = "group reason"

    group: str
    reason: str


@dataclass(frozen=True)
class AwaitReplacement(_Step):
    """End the clean-up, because nothing else has to be removed. This frees a slot, if any."""

    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class AlertNotReplaced(_Step):
    """Send an alert that a machine without a group is gone, and that nothing replaces it."""

    WORDS = "report that no replacement came"
    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class CloseCase(_Step):
    """Close the case, because nothing is left to do for the machine.

    `archives_instance` also archives its record, because the instance will never run again.
    """

    JSON_FIELDS = "instance reason archives_instance"

    instance: InstanceId
    reason: str
    archives_instance: bool = False


@dataclass(frozen=True)
class RecordUnhealthy(_Step):
    """Record that the machine is unhealthy, or since when it is healthy again."""

    JSON_FIELDS = "record reason"

    record: RepairRecord
    reason: str


@dataclass(frozen=True)
class DeleteRepairRecord(_Step):
    """Delete the repair record, because the machine has been healthy for long enough."""

    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class RestartService(_Step):
    """Let the machine restart its kubelet or its container runtime.

    The attempt counts even if the machine cannot be reached.

    `service` is `kubelet` or `runtime`. `record` is the repair record without this attempt.
    """

    WORDS = "restart its kubelet or containerd"
    JSON_FIELDS = "record service reason"

    record: RepairRecord
    service: str
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("RestartTried", f"{self.service}: {self.reason}", is_warning=True)


@dataclass(frozen=True)
class RebootInstance(_Step):
    """Send an alert, and let EC2 reboot the instance."""

    WORDS = "reboot it"
    JSON_FIELDS = "record reason"

    record: RepairRecord
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("Rebooted", self.reason, is_warning=True)


@dataclass(frozen=True)
class ReplaceInstance(_Step):
    """Let Auto Scaling terminate the instance and start a new one.

    This happens only if the instance is in service at that moment. With `skips_shutdown`, EC2
    then ends it without a shutdown of its system.
    """

    WORDS = "replace it"
    JSON_FIELDS = "record reason skips_shutdown"

    record: RepairRecord
    reason: str
    skips_shutdown: bool = False

    def node_event(self) -> NodeEvent:
        return NodeEvent("Replaced", self.reason, is_warning=True)


@dataclass(frozen=True)
class AlertUnrepairable(_Step):
    """Send an alert once a day that the machine is unhealthy and no repair step is left.

    The reason also says what the operator can do.
    """

    WORDS = "report that it cannot be repaired"
    JSON_FIELDS = "instance reason"

    instance: InstanceId
    reason: str

    def node_event(self) -> NodeEvent:
        return NodeEvent("NotRepaired", self.reason, is_warning=True)


@dataclass(frozen=True)
class Requeue(_Step):
    """End the pass here, and order the next one. Nothing else can be done now.

    `after` is the time until the next pass, such as IMMEDIATELY, SOON or LATER. Steps after a
    Requeue never run. `unread` is the fact that it waits for, if there is one.
    """

    JSON_FIELDS = "after reason"

    after: timedelta
    reason: str
    unread: Unknown | None = field(default=None, compare=False)


Step = (
    OpenCase
    | Cordon
    | CordonUnreachable
    | MovePods
    | MarkPods
    | NoteKubeletReturn
    | UnmarkPods
    | Fence
    | AddFinalizer
    | RemoveMarks
    | DeletePods
    | Evict
    | DeleteRemainingPods
    | LeaveLoadBalancers
    | JoinLoadBalancers
    | ReportTermination
    | LaunchSuccessor
    | WaitForVolumes
    | AlertNoSuccessor
    | WaitForTargets
    | AwaitDetach
    | DeleteNode
    | CompleteHook
    | SaveLocalVolumes
    | KeepWorker
    | StopDrain
    | AlertNoPlace
    | Heartbeat
    | AlertDrainTimedOut
    | IssueJoinToken
    | RevokeJoinToken
    | ApproveCertificates
    | AlertLaunchFailed
    | AdmitToEtcd
    | UploadJoinCertificates
    | DeleteJoinCertificates
    | EndAdmission
    | TakeSnapshot
    | MoveEtcdLeader
    | RemoveEtcdMember
    | BlockedByEtcd
    | ExtendJoinDeadline
    | RecordFailedLaunch
    | ShiftLaunches
    | SuspendLaunches
    | ResetFailedLaunches
    | AwaitReplacement
    | AlertNotReplaced
    | CloseCase
    | RecordRebalanceNotice
    | RecordUnhealthy
    | DeleteRepairRecord
    | RestartService
    | RebootInstance
    | ReplaceInstance
    | AlertUnrepairable
    | Requeue
)

STEP_WORDS: Mapping[str, str] = {kind.NAME: kind.WORDS for kind in get_args(Step) if kind.WORDS}
"""The words for each name in a history. Steps that only keep Regrow's records are left out."""


@dataclass(frozen=True)
class Plan:
    """The steps of a plan, in the order in which they must happen. A plan may be empty."""

    steps: tuple[Step, ...] = ()

    @property
    def opens_case(self) -> bool:
        """Return whether the plan begins the clean-up of a worker."""
        return any(isinstance(step, OpenCase) and step.role is Role.WORKER for step in self.steps)

    @property
    def needs_cleanup_slot(self) -> bool:
        openings = (step for step in self.steps if isinstance(step, OpenCase))
        return self.opens_case and any(step.needs_slot for step in openings)

    @property
    def drains_for_maintenance(self) -> bool:
        """Return whether the plan starts a drain ahead of scheduled maintenance.

        Regrow may postpone such a drain.
        """
        cordons = (step for step in self.steps if isinstance(step, Cordon) and step.starts_drain)
        return any(
            cordon.notice is not None and cordon.notice.cause is Cause.MAINTENANCE
            for cordon in cordons
        )

    @property
    def begins_optional_drain(self) -> bool:
        """Return whether it begins a drain although nothing has begun to end the machine."""
        hooks = (step for step in self.steps if isinstance(step, Heartbeat))
        cordons = [step for step in self.steps if isinstance(step, Cordon) and step.starts_drain]
        if not cordons or any(hook.transition is Transition.TERMINATING for hook in hooks):
            return False
        cordon = cordons[0]
        is_announced = cordon.notice is not None and cordon.notice.cause is not Cause.SPOT
        return cordon.before_reboot or is_announced or self.sends_heartbeats

    @property
    def ends_drain(self) -> bool:
        """Return whether the plan gives up remaining pods, or lets the machine itself end."""
        return any(
            isinstance(step, AlertDrainTimedOut | CompleteHook)
            or (isinstance(step, DeleteRemainingPods) and not step.if_refused)
            for step in self.steps
        )

    @property
    def repair_action(self) -> RepairAction | None:
        """Return the repair that the plan tries, None if it tries none."""
        for step in self.steps:
            match step:
                case RestartService():
                    return RepairAction.RESTART
                case ReplaceInstance() | Cordon(replaces=True):
                    return RepairAction.REPLACE
                case RebootInstance() | Cordon(before_reboot=True) | Evict(before_reboot=True):
                    return RepairAction.REBOOT
        return None

    @property
    def counts_failed_launch(self) -> bool:
        return any(isinstance(step, RecordFailedLaunch) for step in self.steps)

    @property
    def only_writes_records(self) -> bool:
        """Return whether the plan changes nothing except repair records."""
        harmless = RecordUnhealthy | DeleteRepairRecord | Requeue | Heartbeat | BlockedByEtcd
        return all(isinstance(step, harmless) for step in self.steps)

    @property
    def only_revokes_token(self) -> bool:
        """Return whether the plan only deletes the token and the bundle of a machine."""
        return all(isinstance(step, RevokeJoinToken | Requeue) for step in self.steps)

    @property
    def only_takes_snapshot(self) -> bool:
        return all(isinstance(step, TakeSnapshot) for step in self.steps)

    @property
    def sends_heartbeats(self) -> bool:
        """Return whether the plan extends a lifecycle hook."""
        return any(isinstance(step, Heartbeat) for step in self.steps)

    @property
    def has_side_effects(self) -> bool:
        """Return whether any step changes something. A heartbeat only keeps the current state."""
        return any(not isinstance(step, Requeue | Heartbeat | BlockedByEtcd) for step in self.steps)
