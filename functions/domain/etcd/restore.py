"""The facts and records of a recovery from a lost etcd quorum.

`restore_decision.py` chooses the remedy, and `restore_progress.py` decides its steps.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum

from functions.domain.etcd.members import StoredSnapshot, Versions
from functions.domain.etcd.membership import NEVER, Member, Membership
from functions.domain.etcd.snapshots import PassedOver
from functions.domain.machine.facts import Pause, Unknown
from functions.domain.objects.resources import (
    Group,
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
)

REQUEST_VALID_FOR = timedelta(minutes=2)
# The quorum may return by itself within this time, and the operator can pause Regrow.
AUTOMATIC_WAIT = timedelta(minutes=2)
# A group notices a death, and its new machine boots, within this time.
REPLACED_WITHIN = timedelta(minutes=5)
# A machine raises the revision by this times the restore's number (infra/node/etcd_data/).
REVISION_BUMP = 1_000_000_000


class Action(Enum):
    """The commands of a restore that change a machine. Each can be repeated."""

    FREEZE = "freeze"
    RESTORE = "restore"
    RESTORE_SNAPSHOT = "restore-snapshot"
    START = "start"
    THAW = "thaw"


class Phase(Enum):
    """How far one machine has come in a restore."""

    FREEZING = "freezing"
    FROZEN = "frozen"
    RESTORING = "restoring"
    # The new etcd runs, but no API server does.
    RESTORED = "restored"
    STARTING = "starting"
    STARTED = "started"
    THAWING = "thawing"
    THAWED = "thawed"


@dataclass(frozen=True)
class Database:
    """The result of `etcdutl snapshot status` for a member's own database."""

    intact: bool
    revision: int
    written_at: datetime
    problem: str = ""


@dataclass(frozen=True)
class MachineProgress:
    """A machine's own record of its latest restore. `failures` are those of the present step."""

    number: int
    phase: Phase
    error: str = ""
    failures: int = 0
    database: Database | None = None
    cluster_id: str = ""
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True)
class MemberData:
    """What a member's files say. `last_write` is the time of the newest Lease in its database."""

    cluster_id: str
    member_id: str
    revision: int
    last_write: datetime | None
    members: tuple[Member, ...] = ()


@dataclass(frozen=True)
class MachineState:
    """What a control plane reads from its files.

    `versions` is None while the machine is still being prepared. `refused` says why it has ignored
    the action that it answers. `data` is None if etcd's files are missing or cannot be read.
    """

    has_data: bool
    joined: bool
    etcd_runs: bool
    versions: Versions | None = None
    progress: MachineProgress | None = None
    refused: str = ""
    data: MemberData | None = None
    reads_zstd: bool = False


@dataclass(frozen=True)
class ControlPlane:
    """A control plane that is not proven to be terminated.

    - `instance`: None if EC2 does not know it.
    - `member`: its entry in its Auto Scaling group.
    - `was_admitted`: it got a join token, was in service, or has created the cluster.
    - `host_failed_since`: since when EC2's system status check fails.
    - `is_retired`: its data is of a replaced cluster. It is never thawed or restored.
    - `joins_by_itself`: it needs no token of Regrow, so only its own answer shows if it has data.
    - `recorded`: its member in the stored membership.
    - `ends_with_hook`: its group terminates it, and does not retain it when the hook times out.
    - `refusal`: why Regrow does not ask it, if its instance profile is not allowed.
    - `is_outsider`: it has such a refusal, and never was a member of etcd.
    """

    id: InstanceId
    instance: Instance | None
    member: GroupInstance | None
    was_admitted: bool
    state: MachineState | Unknown
    host_failed_since: datetime | None = None
    is_retired: bool = False
    joins_by_itself: bool = False
    recorded: Member | None = None
    ends_with_hook: bool = False
    refusal: str = ""
    is_outsider: bool = False

    def is_in(self, *states: InstanceState) -> bool:
        return self.instance is not None and self.instance.state in states

    @property
    def is_replacement(self) -> bool:
        """Return whether it has not begun to join, so that it cannot have etcd's data."""
        if self.is_outsider:
            return True
        state = self.state
        has_etcd = isinstance(state, MachineState) and (state.has_data or state.etcd_runs)
        if self.joins_by_itself:
            return isinstance(state, MachineState) and not has_etcd
        is_pending = self.member is not None and self.member.pending
        return is_pending and not self.was_admitted and not has_etcd

    @property
    def is_survivor(self) -> bool:
        """Return whether it answers, has finished joining, and has this cluster's data."""
        state = self.state
        has_data = isinstance(state, MachineState) and state.has_data and state.joined
        return has_data and not self.is_retired

    @property
    def is_leaving(self) -> bool:
        return self.member is not None and self.member.terminating

    @property
    def data(self) -> MemberData | None:
        return self.state.data if isinstance(self.state, MachineState) else None

    @property
    def current_at(self) -> datetime:
        """Return a time until which its data is known to have every write."""
        if self.data and self.data.last_write:
            return self.data.last_write
        return self.recorded.current_at if self.recorded else NEVER

    @property
    def unstarted_restore(self) -> int | None:
        """Return the number of a restore whose etcd runs here, but whose API was not started."""
        state = self.state
        if not isinstance(state, MachineState) or not state.etcd_runs or not state.progress:
            return None
        is_unstarted = state.progress.phase in (Phase.RESTORING, Phase.RESTORED)
        return state.progress.number if is_unstarted else None

    def runs(self, member: Member) -> bool:
        if self.data:
            return self.data.member_id == member.id
        addresses = self.instance.node_addresses if self.instance else frozenset()
        return not addresses.isdisjoint(member.addresses)

    def progress_in(self, number: int) -> MachineProgress | None:
        """Return the machine's record of this restore, None if it is silent or has none."""
        progress = self.state.progress if isinstance(self.state, MachineState) else None
        return progress if progress and progress.number == number else None


class RemedyKind(Enum):
    START_INSTANCES = "start-instances"
    SURVIVOR = "survivor"
    SNAPSHOT = "snapshot"


@dataclass(frozen=True)
class Remedy:
    """A way to get a quorum again, with its reason and what it loses.

    - `machines`: the instances to start, or the machines to freeze. One frozen machine gets the new
      etcd, and the others are terminated.
    - `broken_hosts`: those instances to start that must be stopped first.
    - `survivors`: the machines whose databases may be restored.
    - `snapshot`: a snapshot that may be restored, unless a survivor has its revision.
    - `data_not_older_than`: no earlier write is lost. It is None if nothing is lost, and in a
      restore that an older version has stored.
    - `floor`: a snapshot whose revision the data must reach, even if it may not be restored.
    - `ending`: survivors that Auto Scaling terminates when their hook times out.
    - `keeps_instances`: Regrow terminates none of the others, but leaves that to the operator.
    - `is_chosen`: the operator wants this snapshot, although there may be newer ones.
    """

    kind: RemedyKind
    reason: str
    loss: str
    machines: tuple[InstanceId, ...]
    broken_hosts: tuple[InstanceId, ...] = ()
    survivors: tuple[InstanceId, ...] = ()
    snapshot: StoredSnapshot | None = None
    keeps_instances: bool = False
    data_not_older_than: datetime | None = None
    floor: StoredSnapshot | None = None
    ending: tuple[InstanceId, ...] = ()
    is_chosen: bool = False

    def keeps_writes_until(self, bound: datetime | None) -> bool:
        own = self.data_not_older_than
        return bound is None or own is None or own >= bound


class Obstacle(Enum):
    """The kinds of refusal."""

    HAS_QUORUM = "has-quorum"
    UNKNOWN = "unknown"
    NOT_CREATED = "not-created-by-regrow"
    OBSERVED = "observed"
    SILENT = "silent-machine"
    MAJORITY = "majority-has-data"
    HAS_DATA = "machine-has-data"
    NO_SNAPSHOT = "no-usable-snapshot"
    NO_HOST = "no-machine-for-the-snapshot"
    # Only an automatic restore meets the following ones.
    SETTING = "setting"
    PAUSED = "paused"
    TOO_SOON = "restored-lately"
    OLD_SNAPSHOT = "old-snapshot"
    OLD_DATA = "old-data"
    STOPPED = "stopped"


@dataclass(frozen=True)
class NoRemedy:
    """Why Regrow does nothing. `lifted_by` completes the sentence "This changes when …"."""

    obstacle: Obstacle
    reason: str
    lifted_by: str = ""


@dataclass(frozen=True)
class RestoreRequest:
    """The operator's consent to the remedy that `regrow restore` has shown."""

    at: datetime
    kind: RemedyKind
    survivors: tuple[InstanceId, ...] = ()
    broken_hosts: tuple[InstanceId, ...] = ()
    snapshot_at: datetime | None = None
    data_not_older_than: datetime | None = None
    chosen: StoredSnapshot | None = None

    @classmethod
    def of(cls, remedy: Remedy, at: datetime) -> RestoreRequest:
        snapshot_at = remedy.snapshot.at if remedy.snapshot else None
        bound = remedy.data_not_older_than
        chosen = remedy.snapshot if remedy.is_chosen else None
        return cls(
            at, remedy.kind, remedy.survivors, remedy.broken_hosts, snapshot_at, bound, chosen
        )

    def covers(self, remedy: Remedy) -> bool:
        """Return whether the remedy does and loses no more than the one that the operator saw."""
        if not remedy.keeps_writes_until(self.data_not_older_than):
            return False
        if remedy.kind is RemedyKind.SNAPSHOT and remedy.snapshot:
            is_as_new = self.snapshot_at is not None and remedy.snapshot.at >= self.snapshot_at
            beats_survivors = bool(self.survivors) and set(self.survivors) <= set(remedy.survivors)
            return is_as_new and (self.kind is remedy.kind or beats_survivors)
        return (
            self.kind is remedy.kind
            and set(self.survivors) <= set(remedy.survivors)
            and set(remedy.broken_hosts) <= set(self.broken_hosts)
        )


class Stage(Enum):
    """The stages of a stored restore. Each is stored before its first command is sent."""

    # No machine has been changed yet.
    WAITING = "waiting"
    STARTING_INSTANCES = "starting-instances"
    FREEZING = "freezing"
    RESTORING = "restoring"
    # From here on, Regrow goes back only if the chosen machine is terminated.
    STARTING_API = "starting-api"
    CLEANING = "cleaning"
    SAVING = "saving"
    THAWING = "thawing"
    DONE = "done"
    # It has ended before any machine was frozen.
    CANCELLED = "cancelled"
    FAILED = "failed"


@dataclass(frozen=True)
class RestoreStep:
    """The beginning of a stage, with a text for people."""

    stage: Stage
    at: datetime
    text: str


@dataclass(frozen=True)
class Source:
    """The machine that gets the new etcd, and its data. It never changes within one restore.

    `snapshot` is None if the data is the machine's own. `is_new_machine` means that the machine
    needs the saved authorities too.
    """

    machine: InstanceId
    revision: int
    written_at: datetime
    snapshot: StoredSnapshot | None = None
    is_new_machine: bool = False


@dataclass(frozen=True)
class Restore:
    """The latest recovery of the cluster, open or closed. The table keeps only this one.

    - `number`: rises with each restore. Machines refuse commands with an older one.
    - `version`: rises with each write, which succeeds only on the version before.
    - `requested_at`: the time of the operator's request, None for an automatic restore.
    - `begins_at`: no machine is changed before this time.
    - `waits_for`: what the last pass waited for.
    - `notes`: full sentences for the report.
    - `is_reported`: the alert about its end was sent.
    - `stopped`: why the restore must end early, as a clause.
    - `warning`: what the operator must do at once, although the restore is closed.

    Each restore takes over these fields from the one before:

    - `damaged`: machines whose database was found damaged during this loss of the quorum.
    - `corrupt`: those of them whose database looks intact, but has raised the alarm CORRUPT.
    - `passed_over`: the snapshots that have failed, or that the operator has rejected.
    - `highest_revision`: the highest that etcd is known to have reached before this restore.
    - `retired`: frozen machines with the data of a cluster that a restore has replaced. It counts
      only for machines that report no cluster id.
    - `automatic_after`: no automatic restore begins before this time.
    """

    number: int
    remedy: Remedy
    lost_since: datetime
    begins_at: datetime
    steps: tuple[RestoreStep, ...]
    version: int = 1
    requested_at: datetime | None = None
    source: Source | None = None
    waits_for: str = ""
    notes: tuple[str, ...] = ()
    is_reported: bool = False
    damaged: tuple[InstanceId, ...] = ()
    retired: tuple[InstanceId, ...] = ()
    automatic_after: datetime | None = None
    stopped: str = ""
    warning: str = ""
    corrupt: tuple[InstanceId, ...] = ()
    passed_over: tuple[PassedOver, ...] = ()
    highest_revision: int = 0

    @property
    def stage(self) -> Stage:
        return self.steps[-1].stage

    @property
    def stage_since(self) -> datetime:
        return self.steps[-1].at

    @property
    def opened_at(self) -> datetime:
        return self.steps[0].at

    @property
    def is_open(self) -> bool:
        return self.stage not in (Stage.DONE, Stage.CANCELLED, Stage.FAILED)

    @property
    def holds_machines(self) -> bool:
        """Return whether machines may be frozen. An answer of etcd then says nothing."""
        return self.is_open and self.stage not in (Stage.WAITING, Stage.STARTING_INSTANCES)

    @property
    def reads_backup(self) -> bool:
        return self.stage in (Stage.RESTORING, Stage.STARTING_API)

    def entering(self, stage: Stage, text: str, at: datetime) -> Restore:
        return replace(self, steps=(*self.steps, RestoreStep(stage, at, text)), waits_for="")


@dataclass(frozen=True)
class Evidence:
    """Everything that decides about a remedy.

    - `groups`: the groups of control planes.
    - `machines`: all control planes that are not proven to be terminated.
    - `is_initialised`: the parameter `initialised-by` exists, or the control planes are protected.
    - `has_quorum`: a machine reports that etcd has a quorum.
    - `lost_since`: when a pass first saw this loss, or `at` if none has.
    - `pause`: a pause of the cluster, of one of these groups or of one of these machines.
    - `last`: the stored restore, which may be open.
    - `membership`: the stored members.
    - `members`: those that a survivor lists now. It is empty if none does.
    - `elsewhere`: members that may run where Regrow can neither ask nor freeze them.
    - `outside_groups`: how many protected control planes there should be beside the groups.
    - `older`: the snapshots for machines that cannot open `snapshot`, the newest first.
    - `caveat`, `newer`: why only the operator may choose these snapshots; see `Offer`.
    - `is_majority_terminated`: EC2 reports most of the stored voters as terminated.
    """

    at: datetime
    groups: tuple[Group, ...]
    machines: tuple[ControlPlane, ...]
    is_initialised: bool
    has_quorum: bool
    lost_since: datetime
    snapshot: StoredSnapshot | None = None
    pause: Pause | None = None
    last: Restore | None = None
    membership: Membership | None = None
    members: tuple[Member, ...] = ()
    elsewhere: tuple[Member, ...] = ()
    outside_groups: int = 0
    older: tuple[StoredSnapshot, ...] = ()
    caveat: str = ""
    newer: StoredSnapshot | None = None
    is_majority_terminated: bool = False

    @property
    def desired(self) -> int:
        return self.outside_groups + sum(group.desired_machines for group in self.groups)

    @property
    def damaged(self) -> tuple[InstanceId, ...]:
        return self.last.damaged if self.last and self.last.lost_since == self.lost_since else ()

    @property
    def corrupt(self) -> tuple[InstanceId, ...]:
        return self.last.corrupt if self.last and self.damaged else ()
