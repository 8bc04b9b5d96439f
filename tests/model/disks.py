"""The disks and hosts of the control planes in a fake world, and what a restore does to them.

A machine accepts or refuses a request by the real rule of infra/node. Only its work is modelled,
in the worst order: an etcd starts as soon as that is requested, and stops when the work ends.

Until `Disks.advance` is called for the first time, Kubernetes answers without a quorum too, and
tests say themselves which member of etcd responds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from functions.domain.etcd.members import EtcdMember, StoredSnapshot, Versions
from functions.domain.etcd.membership import Membership
from functions.domain.etcd.rehearsal import Rehearsal, Rehearsals
from functions.domain.objects.resources import InstanceId, InstanceState, Node
from infra.node.etcd_data.member_data import BUMP
from infra.node.etcd_data.restore_record import (
    FREEZING,
    FROZEN,
    RESTORING,
    STARTING,
    THAWING,
    WHEN_DONE,
    Record,
    RefusedError,
    Request,
    after,
)
from tests.model.builders import NOW, control_plane_node
from tests.model.etcds import etcd_member

if TYPE_CHECKING:
    from tests.model.world import World

FIRST_CLUSTER = "f1"
VERSIONS = {"kubernetes": "1.36.3", "etcd": "3.6.8"}
AUTHORITIES = tuple(digit * 64 for digit in "abcd")
BOOTS_IN = timedelta(seconds=30)
REHEARSES_IN = timedelta(seconds=25)
STOPS_IN = timedelta(seconds=10)
RENEWS_LEASE_EVERY = timedelta(seconds=10)


@dataclass(frozen=True)
class Data:
    """A database of etcd. `cluster` is etcd's cluster id."""

    cluster: str
    revision: int
    written_at: datetime
    intact: bool = True


@dataclass
class SavedSnapshot:
    """A snapshot in the bucket. `reader` is the machine in its tag."""

    data: Data
    nodes: dict[str, Node]
    versions: dict[str, str] | None
    is_foreign: bool = False
    reader: InstanceId | None = None
    is_damaged: bool = False
    # When it began, which only the bucket knows after the table is lost.
    at: datetime = NOW
    tokens: frozenset[InstanceId] = frozenset()
    uploaded_for: InstanceId | None = None


@dataclass
class Disk:
    """One control plane. `runs_etcd` and `runs_api` say that the manifests are in place."""

    versions: dict[str, str]
    is_old: bool
    has_timer: bool = True
    data: Data | None = None
    joined: bool = False
    runs_etcd: bool = False
    runs_api: bool = False
    # How many revisions its member is behind the leader.
    lag: int = 0
    record: Record | None = None
    kept: Data | None = None
    # None while no unit works on the record.
    work_ends_at: datetime | None = None
    boots_until: datetime = NOW
    # A member that starts without a quorum serves no client.
    has_seen_quorum: bool = True
    # The members of each cluster, as this machine has last seen them.
    members: dict[str, tuple[EtcdMember, ...]] = field(default_factory=dict)

    @property
    def is_frozen(self) -> bool:
        return self.record is not None and not self.record.is_over


@dataclass
class Disks:
    is_active: bool = False
    of: dict[InstanceId, Disk] = field(default_factory=dict)
    # The image of machines that have no disk yet.
    versions: dict[str, str] = field(default_factory=VERSIONS.copy)
    image_is_old: bool = False
    # False if the machines cannot read etcd's files.
    reads_data: bool = True
    # False for released images, which neither take nor read compressed snapshots.
    image_has_timer: bool = True
    # The interval of frequent snapshots, and when that order expires.
    schedule: tuple[timedelta, datetime] | None = None
    frequent: list[StoredSnapshot] = field(default_factory=list)
    timer_error: str = ""
    # False while a machine cannot read what the description of its snapshot needs.
    describes: bool = True
    # Two items of the table.
    stored_membership: Membership | None = None
    restore_to_stop: int | None = None
    initialised_by: InstanceId | None = None
    # `World.etcd` has the members of this cluster, and `memberships` those of the others.
    cluster: str = FIRST_CLUSTER
    memberships: dict[str, dict[str, EtcdMember]] = field(default_factory=dict)
    # The first revision of each restored cluster.
    began_with: dict[str, int] = field(default_factory=dict)
    # Running instances that reach neither SSM nor their peers. A new host mends only the first.
    broken_hosts: set[InstanceId] = field(default_factory=set)
    cut_off: set[InstanceId] = field(default_factory=set)
    stops_at: dict[InstanceId, datetime] = field(default_factory=dict)
    work_takes: timedelta = timedelta(0)
    # How many further attempts of each phase fail.
    failing: Counter[str] = field(default_factory=Counter)
    # Every request that was sent, also if it has not arrived.
    sent: list[tuple[InstanceId, Request]] = field(default_factory=list)
    bucket: dict[str, SavedSnapshot] = field(default_factory=dict)
    are_authorities_saved: bool = False
    authorities_reader: InstanceId | None = None
    key_state: str = "Enabled"
    # The items of rehearsals, and the number, the end and the answer of each machine's last one.
    rehearsals: Rehearsals = field(default_factory=Rehearsals)
    rehearsal_requested_at: datetime | None = None
    rehearsing: dict[InstanceId, tuple[int, datetime, dict[str, Any]]] = field(default_factory=dict)
    without_room: set[InstanceId] = field(default_factory=set)
    # These machines call every snapshot damaged, as released images do after an I/O error.
    with_io_errors: set[InstanceId] = field(default_factory=set)
    # The Nodes that a snapshot lacks. A kubelet registers only when it starts.
    unregistered: dict[str, Node] = field(default_factory=dict)
    # The machines whose bootstrap token is in etcd, and the one whose kubeadm-certs is.
    tokens: set[InstanceId] = field(default_factory=set)
    uploaded_for: InstanceId | None = None
    has_quorum: bool = True
    api_answers: bool = True
    api_answered_at: datetime = NOW
    # No kubelet has renewed its Lease between these two times.
    leases_from: datetime = NOW
    leases_until: datetime = NOW

    def disk(self, world: World, one: InstanceId) -> Disk:
        """Return the disk of a control plane, as far as its join has come."""
        if one not in self.of:
            self.of[one] = Disk(self.versions, self.image_is_old, self.image_has_timer)
        disk = self.of[one]
        if not disk.joined and not disk.is_frozen and self._is_member(world, one):
            disk.data = disk.data or Data(self.cluster, revision_at(world.now), world.now)
            if world.upkeep.is_away(world, one):
                # It has waited for over a year, and gets its certificates only now.
                world.upkeep.issued_at[one] = world.now
            disk.runs_etcd = True
            disk.joined = disk.runs_api = world.node_of(one) is not None
        return disk

    def is_up(self, world: World, one: InstanceId) -> bool:
        instance = world.instances.get(one)
        return (
            instance is not None
            and instance.state is InstanceState.RUNNING
            and one not in self.broken_hosts
            and one not in self.cut_off
            and (one not in self.of or self.of[one].boots_until <= world.now)
        )

    def is_frozen(self, one: InstanceId) -> bool:
        return one in self.of and self.of[one].is_frozen

    def is_spare(self, world: World, one: InstanceId) -> bool:
        """Return whether the machine is frozen, while a restored cluster serves without it.

        That cluster may have failed at this very moment, after Regrow has read from it.
        """
        serves = self.api_answered_at == world.now
        return self.is_frozen(one) and not self.of[one].runs_etcd and serves

    def serves_clients(self, one: InstanceId) -> bool:
        return one not in self.of or self.of[one].has_seen_quorum

    def lease_of(self, world: World, renewed_at: datetime) -> datetime:
        return min(renewed_at, self.leases_from) if world.now < self.leases_until else renewed_at

    def advance(self, world: World) -> None:
        """Bring hosts, units, etcd and the API up to the present, and judge the safety rule."""
        self.is_active = True
        for one in [one for one, at in self.stops_at.items() if at <= world.now]:
            del self.stops_at[one]
            if world.instances[one].state is InstanceState.STOPPING:
                world.instances[one] = replace(world.instances[one], state=InstanceState.STOPPED)
        for member in world.etcd.values():
            if member.name:
                self.disk(world, InstanceId(member.name))
        for one, disk in self.of.items():
            if disk.work_ends_at and disk.work_ends_at <= world.now and self._works(world, one):
                self._end_work(world, one, disk)
        self._follow_running_cluster(world)
        self._replicate(world)
        self._run_timers(world)

    def _run_timers(self, world: World) -> None:
        if not self.schedule or not self.api_answers or self.timer_error:
            return
        every, until = self.schedule
        if until <= world.now or (self.frequent and world.now < self.frequent[-1].at + every):
            return
        for one, disk in self.of.items():
            data = disk.data
            if disk.has_timer and not disk.is_frozen and data and data.written_at == world.now:
                key = f"etcd/frequent/{world.now:%H%M}.db.zst"
                self.save_snapshot(world, one, key)
                stored = StoredSnapshot(
                    key, world.now, data.revision, Versions(**disk.versions), AUTHORITIES
                )
                self.frequent.append(replace(stored, every_s=every.seconds))
                return

    def reboot(self, world: World, one: InstanceId) -> None:
        """The unit is gone afterwards, and the record stays."""
        disk = self.disk(world, one)
        disk.boots_until, disk.work_ends_at = world.now + BOOTS_IN, None
        disk.has_seen_quorum = False

    def save_snapshot(self, world: World, on: InstanceId, key: str) -> None:
        disk = self.disk(world, on)
        data = disk.data or Data(self.cluster, revision_at(world.now), world.now)
        versions = disk.versions if self.describes and not disk.is_old else None
        self.bucket[key] = SavedSnapshot(data, dict(world.nodes), versions, at=world.now)
        self.bucket[key].tokens = frozenset(self.tokens)
        self.bucket[key].uploaded_for = self.uploaded_for

    def state(self, world: World, one: InstanceId) -> dict[str, Any]:
        """Return what `inspect` prints."""
        disk = self.disk(world, one)
        return {
            "has_data": disk.data is not None,
            "data": self._summary(world, one, disk) if self.reads_data else {"error": "unread"},
            "joined": disk.joined,
            "etcd_runs": disk.runs_etcd,
            "versions": disk.versions,
            **({"reads_zstd": True} if disk.has_timer else {}),
            "restore": disk.record.document() if disk.record else None,
        }

    def start_api_by_hand(self, world: World, one: InstanceId) -> None:
        """Move the manifests back on a machine that has restored etcd."""
        disk = self.of[one]
        assert disk.record is not None
        disk.runs_api = True
        disk.record, disk.kept = replace(disk.record, phase=STARTING, kept=""), None
        self.advance(world)

    def _summary(self, world: World, one: InstanceId, disk: Disk) -> dict[str, Any]:
        is_restored = disk.record and disk.record.kept and disk.runs_etcd
        data = disk.kept if is_restored else disk.data
        if data is None:
            return {"error": "no such file"}
        latest = world.etcd if data.cluster == self.cluster else self.memberships[data.cluster]
        members = disk.members.get(data.cluster) or tuple(latest.values())
        written_at = NOW + timedelta(seconds=data.revision % BUMP - revision_at(NOW))
        return {
            "cluster_id": data.cluster,
            "member_id": next((member.id for member in members if member.name == one), "0"),
            "revision": data.revision,
            "last_write": min(written_at, data.written_at).isoformat(),
            "members": [
                {"id": member.id, "peer_urls": list(member.peer_urls), "learner": member.is_learner}
                for member in members
            ],
        }

    def request(self, world: World, one: InstanceId, request: Request) -> dict[str, Any]:
        """Return what an action of a restore prints."""
        self.advance(world)
        disk = self.disk(world, one)
        if request.snapshot.endswith(".zst") and not disk.has_timer:
            world.violations.append(f"{one} was given a snapshot that it cannot read")
        try:
            record = after(disk.record, request)
            if record != disk.record and record.phase == RESTORING:
                _require_source(disk, record)
        except RefusedError as refusal:
            return {**self.state(world, one), "refused": str(refusal)}
        is_new = record != disk.record
        disk.record = record
        if is_new:
            world.effects.append((f"begin {record.phase}", one))
        if record.has_work and (is_new or disk.work_ends_at is None):
            disk.work_ends_at = world.now + self.work_takes
            self._begin_work(world, one, disk, record)
            self._follow_running_cluster(world)
        self.advance(world)
        return self.state(world, one)

    def rehearse(self, world: World, rehearsal: Rehearsal) -> dict[str, Any]:
        """Return what the action prints. The machine reads the backup as it begins."""
        one, number = rehearsal.machine, rehearsal.number
        if one not in self.rehearsing or self.rehearsing[one][0] != number:
            answer: dict[str, Any] = {"state": "passed", "alarms": []}
            answer["counts"] = dict.fromkeys(("keys", "nodes", "namespaces", "secrets"), 1)
            snapshot = self.bucket[rehearsal.snapshot.key]
            if error := self._unreadable(one, snapshot, authorities=rehearsal.opens_authorities):
                answer = {"state": "failed", "error": error}
            if one in self.without_room:
                answer = {"state": "postponed", "error": "a rehearsal needs 1500 MiB"}
            self.rehearsing[one] = (number, world.now + REHEARSES_IN, answer)
            world.effects.append(("rehearse", one))
        _, ends_at, answer = self.rehearsing[one]
        return answer if ends_at <= world.now else {"state": "running"}

    def _unreadable(
        self, one: InstanceId, saved: SavedSnapshot, *, authorities: bool
    ) -> str | None:
        if saved.reader != one or (authorities and self.authorities_reader != one):
            return "AccessDenied"
        if authorities and self.key_state != "Enabled":
            return "GetParameter was refused: InvalidKeyId"
        if one in self.with_io_errors:
            return "etcd.db is damaged: Error: read etcd.db: input/output error"
        if saved.is_damaged:
            return "etcd.db is damaged: Error: expected sha256"
        if saved.is_foreign:
            return "the snapshot is of another cluster: it has another authority"
        return None

    def deliver_late(self, world: World, sent: Iterable[tuple[InstanceId, Request]]) -> None:
        for one, request in list(sent):
            if self.is_up(world, one):
                self.request(world, one, request)

    def _works(self, world: World, one: InstanceId) -> bool:
        """A machine that is cut off goes on with its work."""
        return self.is_up(world, one) or one in self.cut_off

    @staticmethod
    def _is_member(world: World, one: InstanceId) -> bool:
        # The member of a restore has its cluster's id, and gets its data from that restore alone.
        joined = (member for member in world.etcd.values() if member.id != world.disks.cluster)
        return any(member.name == one for member in joined)

    def _begin_work(self, world: World, one: InstanceId, disk: Disk, record: Record) -> None:
        if record.phase == RESTORING and not self._source_problem(one, disk, record):
            _undo(disk, record)
            source = self._snapshot_of(record).data if record.snapshot else disk.data
            assert source is not None
            cluster = f"{0xC0DE00 + len(self.memberships):x}"
            member = etcd_member(int(one[2:], 16), id=cluster, is_leader=True)
            if one in world.host_names:
                member = replace(
                    member, peer_urls=(f"https://{world.instances[one].address}:2380",)
                )
            self.memberships[cluster] = {member.id: member}
            revision = self.began_with[cluster] = source.revision + BUMP * record.number
            if not disk.joined:
                world.upkeep.issued_at[one] = world.now
            disk.kept, disk.data = disk.data, Data(cluster, revision, world.now)
            disk.runs_etcd = True
        if record.phase == STARTING:
            disk.kept = None

    def _end_work(self, world: World, one: InstanceId, disk: Disk) -> None:
        record, disk.work_ends_at = disk.record, None
        assert record is not None
        error = self._source_problem(one, disk, record) if record.phase == RESTORING else None
        if self.failing[record.phase] > 0:
            self.failing[record.phase] -= 1
            error = "No space left on device"
        if error:
            disk.record = replace(record, error=error, failures=record.failures + 1)
            if record.phase == RESTORING:
                _undo(disk, record)
                disk.record = replace(disk.record, phase=FROZEN, kept="")
            return
        if record.phase in (FREEZING, THAWING):
            _undo(disk, record)
            record = replace(record, kept="")
        if record.phase == FREEZING:
            record = replace(record, database=_examined(disk.data))
        elif record.phase == THAWING:
            disk.runs_etcd, disk.runs_api = disk.data is not None, disk.joined
            disk.has_seen_quorum = False
        elif record.phase == STARTING:
            self._start(world, one, disk, record)
        else:
            assert disk.data is not None
            record = replace(record, cluster_id=disk.data.cluster, revision=disk.data.revision)
        disk.record = replace(record, phase=WHEN_DONE[record.phase], error=None, failures=0)

    def _snapshot_of(self, record: Record) -> SavedSnapshot:
        return self.bucket[record.snapshot.partition("/")[2]]

    def _source_problem(self, one: InstanceId, disk: Disk, record: Record) -> str | None:
        if not record.snapshot:
            return None
        snapshot = self._snapshot_of(record)
        if error := self._unreadable(one, snapshot, authorities=not disk.joined):
            return error
        if not disk.joined and _minors(snapshot.versions or {}) != _minors(disk.versions):
            return "the snapshot is of another minor version"
        return None

    def _start(self, world: World, one: InstanceId, disk: Disk, record: Record) -> None:
        if record.snapshot:
            snapshot = self._snapshot_of(record)
            newer = {name: node for name, node in world.nodes.items() if name not in snapshot.nodes}
            self.unregistered |= newer
            world.nodes = dict(snapshot.nodes)
            self.tokens, self.uploaded_for = set(snapshot.tokens), snapshot.uploaded_for
            self.leases_from = snapshot.data.written_at
        if not disk.joined:
            group = world.group_of(one)
            assert group.api_target_group
            members = tuple(
                replace(member, lifecycle_state="InService")
                if member.id == one and member.pending
                else member
                for member in group.members
            )
            world.groups[group.name] = replace(group, members=members)
            world.targets.add((one, group.api_target_group))
            world.nodes[one] = control_plane_node(one)
            self.initialised_by = one
        disk.joined = disk.runs_api = True

    def _follow_running_cluster(self, world: World) -> None:
        """An etcd on a stopped or silent machine counts, because it may return at any time."""
        running = {
            one: disk.data.cluster
            for one, disk in self.of.items()
            if disk.runs_etcd and disk.data and _exists(world, one)
        }
        clusters = set(running.values())
        if len(clusters) > 1:
            violation = f"two etcd clusters may accept writes: {running}"
            if violation not in world.violations:
                world.violations.append(violation)
        elif clusters and self.cluster not in clusters:
            self.memberships[self.cluster] = world.etcd
            self.cluster = clusters.pop()
            world.etcd = self.memberships[self.cluster]

    def _replicate(self, world: World) -> None:
        """Let the members that respond apply one write a second, while they have a quorum."""
        live: dict[InstanceId, Disk] = {}
        for id_, member in world.etcd.items():
            one = InstanceId(member.name)
            disk = self.of.get(one)
            runs = disk and disk.runs_etcd and disk.data and self.is_up(world, one)
            if disk and runs and not world.upkeep.is_away(world, one):
                live[one] = disk
                disk.members[self.cluster] = tuple(world.etcd.values())
            if member.responds != (one in live):
                world.etcd[id_] = replace(member, responds=one in live)
        voters = [member.responds for member in world.etcd.values() if member.voter]
        self.has_quorum = sum(voters) > len(voters) // 2
        serving = {one for one, _ in world.targets if one in live and live[one].runs_api}
        self.api_answers = self.has_quorum and bool(serving)
        if not self.api_answers:
            if world.now >= self.leases_until:
                self.leases_from = world.now
            self.leases_until = datetime.max.replace(tzinfo=world.now.tzinfo)
            if not self.has_quorum:
                return
        else:
            self.api_answered_at = world.now
            self.leases_until = min(self.leases_until, world.now + RENEWS_LEASE_EVERY)
        datas = [(disk.data, disk.lag) for disk in live.values() if disk.data]
        bumped = max(data.revision + lag for data, lag in datas) // BUMP * BUMP
        for disk in live.values():
            disk.has_seen_quorum = True
            if self.api_answers and disk.data and disk.data.written_at != world.now:
                revision = bumped + revision_at(world.now) - disk.lag
                disk.data = replace(disk.data, revision=revision, written_at=world.now)


def revision_at(time: datetime) -> int:
    """Return the revision of a cluster that was never restored."""
    return 100_000 + int((time - NOW).total_seconds())


def _exists(world: World, one: InstanceId) -> bool:
    return one in world.instances and world.instances[one].state is not InstanceState.TERMINATED


def _require_source(disk: Disk, record: Record) -> None:
    if not disk.joined and record.database is not None:
        raise RefusedError("this machine has data, but has not finished joining")
    if not record.snapshot and not (record.database and record.database["intact"]):
        raise RefusedError("this machine has no intact database")


def _undo(disk: Disk, record: Record) -> None:
    """Stop everything, and take back a restore that was not started."""
    if record.kept and disk.runs_etcd:
        disk.data, disk.kept = disk.kept, None
    disk.runs_etcd = disk.runs_api = False


def _examined(data: Data | None) -> dict[str, Any] | None:
    if data is None:
        return None
    return {
        "intact": data.intact,
        "revision": data.revision if data.intact else 0,
        "written_at": data.written_at.isoformat(),
        "problem": None if data.intact else "invalid database",
    }


def _minors(versions: dict[str, str]) -> dict[str, str]:
    return {name: version.rpartition(".")[0] for name, version in versions.items()}
