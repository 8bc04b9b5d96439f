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
from dataclasses import dataclass
from datetime import timedelta

from functions.domain.etcd import EtcdMember
from functions.domain.join_records import Admission
from functions.domain.notice import Cause, Notice
from functions.domain.repair_policy import RepairAction, RepairRecord
from functions.domain.resources import InstanceId, Pod, Role, Transition

IMMEDIATELY = timedelta(0)
# Requests are rounded up to ticks of 2 s. So the next pass comes after 1 to 3 s.
SOON = timedelta(seconds=1)
LATER = timedelta(seconds=10)


@dataclass(frozen=True)
class OpenCase:
    """Open a case for the dead machine, and take one of the cluster's slots for clean-ups.

    `group` and `node_name` are None if the machine has no group or no Node. The `role` decides
    about the slot, because all control planes share one slot of their own.
    """

    instance: InstanceId
    group: str | None
    node_name: str | None
    reason: str
    role: Role = Role.WORKER


@dataclass(frozen=True)
class Cordon:
    """Cordon a Node whose machine may still run, and record on it what AWS has announced.

    If it `starts_drain`, the Node also gets the start time. Load balancers that Kubernetes
    controllers manage no longer use it then.
    """

    node_name: str
    node_uid: str
    reason: str
    notice: Notice | None = None
    starts_drain: bool = True


@dataclass(frozen=True)
class RecordRebalanceNotice:
    """Record on a Node that AWS recommends to leave its machine.

    Passes for other machines read it, so that at least half of the workers stay schedulable.
    """

    node_name: str
    node_uid: str
    reason: str
    notice: Notice


@dataclass(frozen=True)
class TaintOutOfService:
    """Cordon a dead machine's Node and taint it out of service."""

    node_name: str
    node_uid: str
    reason: str


@dataclass(frozen=True)
class RemoveMarks:
    """Undo Regrow's changes to the Node of a machine that runs again.

    These are its cordon, taint, label and annotations.
    """

    node_name: str
    node_uid: str
    reason: str


@dataclass(frozen=True)
class DeletePods:
    """Delete a dead machine's pods by uid, without a grace period.

    No kubelet is left that could end them.
    """

    node_name: str
    pods: tuple[Pod, ...]
    reason: str


@dataclass(frozen=True)
class EvictPods:
    """Evict running pods by their uids, within their disruption budgets.

    Pods that have to stay are tried again after `retry_after`. None means that the drain does not
    wait for them.
    """

    node_name: str
    pods: tuple[Pod, ...]
    reason: str
    retry_after: timedelta | None = SOON


@dataclass(frozen=True)
class DeleteRemainingPods:
    """Delete the pods that are left when the time of a drain is nearly over.

    Each pod keeps its own grace period, unless the settings replace it.
    """

    node_name: str
    pods: tuple[Pod, ...]
    reason: str


@dataclass(frozen=True)
class DeregisterTargets:
    """Deregister the instance from these load balancers of its group.

    A target group is named by its ARN, a classic load balancer by its name. If a load balancer does
    not answer, the plan waits only for a machine that `may_still_serve`.
    """

    instance: InstanceId
    load_balancers: tuple[str, ...]
    reason: str
    may_still_serve: bool = True


@dataclass(frozen=True)
class RegisterTargets:
    """Register the instance with these load balancers of its group."""

    instance: InstanceId
    load_balancers: tuple[str, ...]
    reason: str


@dataclass(frozen=True)
class WaitForDetach:
    """Wait until no VolumeAttachment names the Node."""

    node_name: str
    reason: str


@dataclass(frozen=True)
class DeleteNode:
    """Delete the Node if it still has this uid."""

    node_name: str
    node_uid: str
    reason: str


@dataclass(frozen=True)
class CompleteLifecycleAction:
    """Complete the lifecycle hook that holds the instance, so that Auto Scaling goes on.

    `abandon` gives up a launch.
    """

    instance: InstanceId
    group: str
    transition: Transition
    reason: str
    abandon: bool = False


@dataclass(frozen=True)
class SendHeartbeat:
    """Extend the lifecycle hook that holds the instance."""

    instance: InstanceId
    group: str
    transition: Transition
    reason: str


@dataclass(frozen=True)
class AlertDrainTimedOut:
    """Send an alert that the time of a drain is over, with what is left on the machine.

    `in_lifecycle_hook` means that a lifecycle hook held the machine.
    """

    instance: InstanceId
    reason: str
    in_lifecycle_hook: bool


@dataclass(frozen=True)
class ExtendJoinDeadline:
    """Store until when the machine may join, and when a pass last saw it joining.

    The `role` says where it is stored. A worker has its own admission, and control planes share
    one.
    """

    admission: Admission
    role: Role
    reason: str


@dataclass(frozen=True)
class IssueJoinToken:
    """Ask the function `mint` for the machine's token and bundle. It decides whether to issue them.

    `deadline_extensions` run only after `mint` has answered. So the machine does not lose the time
    in which `mint` fails.
    """

    instance: InstanceId
    reason: str
    deadline_extensions: tuple[ExtendJoinDeadline, ...] = ()


@dataclass(frozen=True)
class RevokeJoinToken:
    """Ask the function `mint` to delete the machine's token and bundle.

    If this fails, a later pass repeats it. The other steps do not wait for it.
    """

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class ApproveCertificates:
    """Ask the function `approve` to decide the machine's pending certificate requests.

    If this fails, a later pass repeats it. The other steps do not wait for it.
    `deadline_extensions` are as in `IssueJoinToken`.
    """

    instance: InstanceId
    reason: str
    deadline_extensions: tuple[ExtendJoinDeadline, ...] = ()


@dataclass(frozen=True)
class AdmitToEtcd:
    """Record that only this machine may join etcd now. `executor` is asked about etcd first.

    With the machine, etcd has `voters_after_join` voters. If the machine is `already_admitted`, it
    keeps its deadline, and only the state of etcd is checked again.
    """

    instance: InstanceId
    executor: InstanceId
    voters_after_join: int
    reason: str
    already_admitted: bool = False


@dataclass(frozen=True)
class UploadJoinCertificates:
    """Let a healthy control plane upload the cluster's certificates for one admitted machine.

    `instance` is the machine that joins, and `asked` is the control plane that uploads them.
    """

    instance: InstanceId
    asked: InstanceId
    reason: str


@dataclass(frozen=True)
class DeleteJoinCertificates:
    """Delete the uploaded certificates, and let the next machine be admitted.

    If this fails, a later pass repeats it. The other steps do not wait for it.

    `instance` is the machine that was admitted, and `asked` is the control plane that deletes the
    certificates. If `asked` is None, the certificates and the admission stay for now.
    """

    instance: InstanceId
    asked: InstanceId | None
    reason: str


@dataclass(frozen=True)
class TakeSnapshot:
    """Take a snapshot of etcd, or check the one that is running.

    A failure delays no other step. It causes an alert if the snapshot is `overdue`. With
    `wait_for_result`, a later pass checks a snapshot that takes long.
    """

    executor: InstanceId
    reason: str
    overdue: bool = False
    wait_for_result: bool = False


@dataclass(frozen=True)
class MoveEtcdLeader:
    """Move the leadership of etcd to another member before this one leaves.

    If that fails, the members elect a new leader.
    """

    executor: InstanceId
    new_leader: EtcdMember
    reason: str


@dataclass(frozen=True)
class RemoveEtcdMember:
    """Let another control plane, the `executor`, remove this member from etcd.

    It refuses if the quorum does not hold at that moment.

    `dead` means that the member's machine is dead or missing, or that the member does not answer.
    """

    member: EtcdMember
    executor: InstanceId
    dead: bool
    reason: str


@dataclass(frozen=True)
class BlockedByEtcd:
    """Wait, because the members of etcd must not change now.

    `sends_alert` is false if the wait will probably be over in a moment.

    `subject` is the machine or the etcd member that has to wait.
    """

    subject: str
    reason: str
    sends_alert: bool = True


@dataclass(frozen=True)
class AlertLaunchFailed:
    """Store the boot log, and send an alert about the failed launch."""

    instance: InstanceId
    group: str
    reason: str


@dataclass(frozen=True)
class RecordFailedLaunch:
    """Add the launch to the failed launches in a row of its group."""

    instance: InstanceId
    group: str
    reason: str


@dataclass(frozen=True)
class SuspendLaunches:
    """Suspend the launches of the group for a while, and send an alert.

    `instance` is the last launch that has failed.
    """

    instance: InstanceId
    group: str
    reason: str


@dataclass(frozen=True)
class ResetFailedLaunches:
    """Forget the failed launches of the group, because a later one has joined."""

    group: str
    reason: str


@dataclass(frozen=True)
class FreeCleanupSlot:
    """Free the machine's slot, because nothing else has to be removed from the cluster."""

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class AlertNotReplaced:
    """Send an alert that a machine without a group is gone, and that nothing replaces it."""

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class CloseCase:
    """Close the case, because nothing is left to do for the machine.

    `archives_instance` also archives its record, because the instance will never run again.
    """

    instance: InstanceId
    reason: str
    archives_instance: bool = False


@dataclass(frozen=True)
class RecordUnhealthy:
    """Record that the machine is unhealthy, or since when it is healthy again."""

    record: RepairRecord
    reason: str


@dataclass(frozen=True)
class DeleteRepairRecord:
    """Delete the repair record, because the machine has been healthy for long enough."""

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class RestartService:
    """Let the machine restart its kubelet or its container runtime.

    The attempt counts even if the machine cannot be reached.

    `service` is `kubelet` or `runtime`. `record` is the repair record without this attempt.
    """

    record: RepairRecord
    service: str
    reason: str


@dataclass(frozen=True)
class RebootInstance:
    """Let EC2 reboot the instance."""

    record: RepairRecord
    reason: str


@dataclass(frozen=True)
class ReplaceInstance:
    """Let Auto Scaling terminate the instance and start a new one.

    This happens only if the instance is in service at that moment.
    """

    record: RepairRecord
    reason: str


@dataclass(frozen=True)
class AlertUnrepairable:
    """Send an alert once a day that the machine is unhealthy and no repair step is left.

    The reason also says what the operator can do.
    """

    instance: InstanceId
    reason: str


@dataclass(frozen=True)
class Requeue:
    """End the pass here, and order the next one. Nothing else can be done now.

    `after` is the time until the next pass, such as IMMEDIATELY, SOON or LATER. Steps after a
    Requeue never run.
    """

    after: timedelta
    reason: str


Step = (
    OpenCase
    | Cordon
    | TaintOutOfService
    | RemoveMarks
    | DeletePods
    | EvictPods
    | DeleteRemainingPods
    | DeregisterTargets
    | RegisterTargets
    | WaitForDetach
    | DeleteNode
    | CompleteLifecycleAction
    | SendHeartbeat
    | AlertDrainTimedOut
    | IssueJoinToken
    | RevokeJoinToken
    | ApproveCertificates
    | AlertLaunchFailed
    | AdmitToEtcd
    | UploadJoinCertificates
    | DeleteJoinCertificates
    | TakeSnapshot
    | MoveEtcdLeader
    | RemoveEtcdMember
    | BlockedByEtcd
    | ExtendJoinDeadline
    | RecordFailedLaunch
    | SuspendLaunches
    | ResetFailedLaunches
    | FreeCleanupSlot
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

_NAMES: Mapping[type, str] = {
    RecordRebalanceNotice: "NoteAdvice",
    TaintOutOfService: "Fence",
    RemoveMarks: "Restore",
    DeleteRemainingPods: "DeleteOverdue",
    DeregisterTargets: "LeaveLoadBalancers",
    RegisterTargets: "JoinLoadBalancers",
    WaitForDetach: "AwaitDetach",
    CompleteLifecycleAction: "CompleteHook",
    SendHeartbeat: "Heartbeat",
    AlertDrainTimedOut: "Release",
    ExtendJoinDeadline: "KeepAdmitted",
    IssueJoinToken: "Mint",
    RevokeJoinToken: "Revoke",
    ApproveCertificates: "Approve",
    AdmitToEtcd: "Admit",
    UploadJoinCertificates: "UploadCertificates",
    DeleteJoinCertificates: "ForgetCertificates",
    RemoveEtcdMember: "RemoveMember",
    MoveEtcdLeader: "MoveLeader",
    BlockedByEtcd: "AwaitQuorum",
    AlertLaunchFailed: "GiveUpLaunch",
    RecordFailedLaunch: "CountAbandoned",
    SuspendLaunches: "SuspendLaunch",
    ResetFailedLaunches: "ForgetAbandoned",
    FreeCleanupSlot: "AwaitReplacement",
    AlertNotReplaced: "TellUnreplaced",
    RecordUnhealthy: "NoteDoubt",
    DeleteRepairRecord: "ForgetDoubt",
    AlertUnrepairable: "TellDoubt",
    Requeue: "LookAgain",
    EvictPods: "Evict",
    RebootInstance: "Reboot",
    ReplaceInstance: "Replace",
}


def name_of(step: Step) -> str:
    """Return the name of the step in histories, answers and logs.

    Programs read these names, so they never change.

    Many of them differ from the name of the class. For example, TaintOutOfService is `Fence`.
    """
    return _NAMES.get(type(step), type(step).__name__)


@dataclass(frozen=True)
class Plan:
    """The steps of a plan, in the order in which they must happen. A plan may be empty."""

    steps: tuple[Step, ...] = ()

    @property
    def opens_case(self) -> bool:
        """Return whether the plan takes one of the slots for the clean-up of workers."""
        return any(isinstance(step, OpenCase) and step.role is Role.WORKER for step in self.steps)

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
    def ends_drain(self) -> bool:
        """Return whether the plan gives up remaining pods, or lets the machine itself end."""
        return any(
            isinstance(step, DeleteRemainingPods | AlertDrainTimedOut | CompleteLifecycleAction)
            for step in self.steps
        )

    @property
    def repair_action(self) -> RepairAction | None:
        """Return the repair that the plan tries, None if it tries none."""
        for step in self.steps:
            match step:
                case RestartService():
                    return RepairAction.RESTART
                case RebootInstance():
                    return RepairAction.REBOOT
                case ReplaceInstance():
                    return RepairAction.REPLACE
        return None

    @property
    def only_writes_records(self) -> bool:
        """Return whether the plan changes nothing except repair records."""
        harmless = RecordUnhealthy | DeleteRepairRecord | Requeue | SendHeartbeat | BlockedByEtcd
        return all(isinstance(step, harmless) for step in self.steps)

    @property
    def only_revokes_token(self) -> bool:
        """Return whether the plan only deletes the token and the bundle of a machine."""
        return all(isinstance(step, RevokeJoinToken | Requeue) for step in self.steps)

    @property
    def sends_heartbeats(self) -> bool:
        """Return whether the plan extends a lifecycle hook."""
        return any(isinstance(step, SendHeartbeat) for step in self.steps)

    @property
    def has_side_effects(self) -> bool:
        """Return whether any step changes something. A heartbeat only keeps the current state."""
        return any(
            not isinstance(step, Requeue | SendHeartbeat | BlockedByEtcd) for step in self.steps
        )
