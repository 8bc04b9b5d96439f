"""The fake of Run Command, and of the programs that it runs on the machines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta

from functions.clients.command_answers import read_rehearsal, read_state
from functions.domain.etcd.members import (
    Etcd,
    EtcdMember,
    RunningSnapshot,
    Snapshot,
    Versions,
)
from functions.domain.etcd.restore import Action, MachineState
from functions.domain.objects.resources import (
    InstanceId,
    InstanceState,
)
from functions.domain.policy.repair_policy import (
    RepairAction,
)
from functions.errors import (
    PermanentError,
    RetryableError,
)
from infra.node.etcd_data.restore_record import FREEZING, RESTORING, STARTING, THAWING, Request
from tests.model.disks import AUTHORITIES
from tests.model.fakes.service import RUNS, FakeService
from tests.model.world import World

STARTS_IN = timedelta(seconds=5)
COMMAND_ENDS = timedelta(minutes=2)
WAITS_FOR_SNAPSHOT = timedelta(seconds=15)
_WORK_OF = {
    Action.FREEZE: FREEZING,
    Action.RESTORE: RESTORING,
    Action.RESTORE_SNAPSHOT: RESTORING,
    Action.START: STARTING,
    Action.THAW: THAWING,
}


def _ends_quorum(member: str, members: Iterable[EtcdMember]) -> bool:
    """Return whether the healthy voters lack a majority, now or without this voter."""
    voters = {one.id: one.healthy for one in members if one.voter}
    left = [healthy for voter, healthy in voters.items() if voter != member]
    return member in voters and (
        sum(voters.values()) <= len(voters) // 2 or sum(left) <= len(left) // 2
    )


class FakeCommands(FakeService):
    """A fake of the commands that run on machines.

    A running machine answers for etcd if enough voters answer. A silent machine restarts nothing.
    """

    def restart(self, on: InstanceId, service: str) -> None:
        with self.call("restart") as world:
            if world.mended_by.get(on) is not RepairAction.RESTART:
                raise RetryableError(f"restart-{service} on {on}: DeliveryTimedOut")
            world.did(f"restart {service}", on, machine=None)
            world.mends_at.setdefault(on, world.now + STARTS_IN)

    def restart_kubelets(self, on: Sequence[InstanceId]) -> tuple[InstanceId, ...]:
        with self.call("restart_kubelets", len(on)) as world:
            reached = [one for one in on if world.disks.is_up(world, one)]
            for one in reached:
                world.did("restart kubelet", one, machine=None)
                if node := world.disks.unregistered.pop(one, None):
                    world.nodes[one] = node
            return tuple(one for one in on if one not in reached)

    def deliver_programs(self, on: InstanceId) -> None:
        with self.call("deliver_programs") as world:
            assert world.programs is not None, "this cluster has no such document"
            if not world.disks.is_up(world, on):
                raise RetryableError(f"programs to {on}: InvalidInstanceId")
            world.programs.add(on)

    def upkeep(self, on):
        with self._reach("upkeep", on) as world:
            return world.upkeep.report(world, on)

    def start_upkeep(self, on, task, *, not_after):
        with self._reach("start_upkeep", on) as world:
            world.upkeep.start(world, on, task)

    def journals_key(self, on: InstanceId, name: str) -> str:
        return f"journals/{on}/{name}"

    def save_journals(self, on: InstanceId, bucket: str, key: str) -> str:
        with self._reach("save_journals", on) as world:
            return world.journal_causes.get(on, "")

    def inspect(self, on: InstanceId) -> MachineState:
        with self._reach("inspect", on) as world:
            if world.disks.disk(world, on).is_old:
                raise RetryableError(f"inspect on {on}: Failed: no such action")
            return read_state(world.disks.state(world, on))

    def run_restore_action(
        self, on: InstanceId, action: Action, number: int, *, bucket: str = "", key: str = ""
    ) -> MachineState:
        snapshot = f"{bucket}/{key}" if action is Action.RESTORE_SNAPSHOT else ""
        request = Request(_WORK_OF[action], number, snapshot)
        self.world.disks.sent.append((on, request))
        with self._reach(action.value, on) as world:
            if world.disks.disk(world, on).is_old:
                raise RetryableError(f"{action.value} on {on}: Failed: no such action")
            return read_state(world.disks.request(world, on, request))

    def rehearse(self, rehearsal, *, bucket):
        with self._reach("rehearse", rehearsal.machine) as world:
            return read_rehearsal(world.disks.rehearse(world, rehearsal))

    def stop_rehearsal(self, rehearsal):
        with self._reach("stop_rehearsal", rehearsal.machine) as world:
            stopped = {"state": "postponed", "error": "it was stopped"}
            world.disks.rehearsing[rehearsal.machine] = (rehearsal.number, world.now, stopped)

    def back_up_authorities(self, on: InstanceId, *, kms_key: str) -> tuple[str, ...]:
        with self._reach("back_up_authorities", on) as world:
            if world.disks.disk(world, on).is_old:
                raise RetryableError(f"back-up-authorities on {on}: Failed: no such action")
            if world.disks.key_state != "Enabled" and not world.disks.are_authorities_saved:
                raise RetryableError(f"back-up-authorities on {on}: Failed: InvalidKeyId")
            world.disks.are_authorities_saved = True
            return AUTHORITIES

    def etcd(self, on: InstanceId) -> Etcd:
        with self._run("etcd", on) as world:
            members = self._members(world)
            answering = sum(member.voter and member.responds for member in members)
            whole = (
                answering > sum(member.voter for member in members) // 2
                and world.now >= world.elected_at
            )
            world.etcd_seen = members
            members = tuple(
                replace(one, name=world.host_names.get(one.name, one.name)) for one in members
            )
            return Etcd(on, members, cluster_id=world.disks.cluster, linearizable=whole)

    def remove_member(self, on: InstanceId, member: EtcdMember) -> str | None:
        with self._run("remove_member", on) as world:
            there = world.etcd.get(member.id)
            if there is None:
                return None
            seen = {one.id: one for one in self._members(world)}
            voters = [one for one in seen.values() if one.voter]
            if _ends_quorum(member.id, world.etcd_seen):
                world.violations.append(
                    f"{member.id} was to be removed, which was seen to end the quorum"
                )
            if (
                sum(one.responds for one in voters) <= len(voters) // 2
                or world.now < world.elected_at
            ):
                raise RetryableError("etcdserver: request timed out")
            if there.name == on:
                return "it is its own member"
            if there.peer_urls != member.peer_urls:
                return f"its peer url is {there.peer_urls}"
            if there.voter and any(one.is_learner for one in seen.values()):
                return "a learner is present"
            if _ends_quorum(member.id, seen.values()):
                return f"it would end the quorum of {len(voters)}"
            self._judge(seen[member.id])
            world.did("remove member", there.name or there.id, machine=None)
            del world.etcd[member.id]
            return None

    def _judge(self, member: EtcdMember) -> None:
        """Record a violation if a member is removed without the lease or its machine stays."""
        world = self.world
        if world.lease is None or world.lease[1] <= world.now or member.id not in world.lease[0]:
            world.violations.append(f"{member.id} was removed without the lease")
        machine = world.instances.get(InstanceId(member.name))
        there = world.member(machine.id) if machine else None
        if (
            machine
            and machine.state in RUNS
            and there
            and there.in_service
            and not (member.is_learner and machine.id in world.host_names)
            and not world.why_it_leaves(machine.id)
        ):
            world.violations.append(f"{member.name} was removed from etcd while it is in service")
        if (
            machine
            and there
            and there.terminating
            and member.voter
            and member.healthy
            and machine.id not in world.interrupted
        ):
            voters = sum(one.voter for one in world.etcd.values())
            wanted = next(
                group.desired for group in world.groups.values() if group.member(machine.id)
            )
            if voters < wanted:
                world.violations.append(
                    f"{member.name} was let go while {voters} of {wanted} voted"
                )

    def move_leader(self, on: InstanceId, to: EtcdMember) -> None:
        with self._run("move_leader", on) as world:
            world.did("move leader", to.name, machine=None)
            for id_, one in world.etcd.items():
                world.etcd[id_] = replace(one, is_leader=id_ == to.id)

    def start_snapshot(self, on: InstanceId, *, bucket: str, key: str) -> str:
        with self._run("start_snapshot", on) as world:
            lasts = min(world.snapshot_takes, COMMAND_ENDS)
            if any(ends > world.now for ends, _ in world.snapshot_commands.values()):
                world.violations.append("two snapshots are under way at once")
            if world.lasting_snapshot and world.lasting_snapshot.key == key:
                world.violations.append("the lasting snapshot is overwritten")
            command = f"command-{len(world.snapshot_commands)}"
            world.snapshot_commands[command] = (world.now + lasts, key)
            if on not in world.full_disks:
                world.disks.save_snapshot(world, on, key)
            return command

    def snapshot(self, begun: RunningSnapshot, *, wait: bool) -> Snapshot | None:
        with self.call("snapshot") as world:
            ends, key = world.snapshot_commands[begun.command]
            if world.now + (WAITS_FOR_SNAPSHOT if wait else timedelta(0)) < ends:
                return None
            if world.snapshot_takes > COMMAND_ENDS:
                raise PermanentError(f"snapshot on {begun.instance}: Execution Timed Out")
            if begun.instance in world.disks.cut_off:
                raise PermanentError(f"snapshot on {begun.instance}: DeliveryTimedOut")
            if begun.instance in world.full_disks:
                raise PermanentError(f"snapshot on {begun.instance}: no space left on device")
            saved = world.disks.bucket[key]
            versions = Versions(**saved.versions) if saved.versions else None
            authorities = AUTHORITIES if versions else ()
            error = "" if versions or world.disks.describes else "etcdctl did not answer in time"
            revision = saved.data.revision
            return Snapshot(key, 1, "1", revision, versions, authorities, incomplete=error)

    def upload_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> datetime:
        with self._run("upload_certificates", on) as world:
            world.certificates_for = world.disks.uploaded_for = for_instance
            return world.now + timedelta(hours=2)

    def delete_certificates(self, on: InstanceId, *, for_instance: InstanceId) -> None:
        with self._run("delete_certificates", on) as world:
            world.certificates_for = world.disks.uploaded_for = None

    @contextmanager
    def _reach(self, method: str, on: InstanceId) -> Iterator[World]:
        with self.call(method) as world:
            if not world.disks.is_up(world, on):
                raise RetryableError(f"{method} on {on}: DeliveryTimedOut")
            if world.programs is not None and on not in world.programs:
                raise RetryableError(f"{method} on {on}: Failed: programs missing")
            yield world

    @contextmanager
    def _run(self, method: str, on: InstanceId) -> Iterator[World]:
        with self._reach(method, on) as world:
            responds = any(one.name == on and one.responds for one in world.etcd.values())
            if not responds or not world.disks.serves_clients(on):
                raise RetryableError(f"{method} on {on}: Failed: connection refused")
            yield world

    def _members(self, world: World) -> tuple[EtcdMember, ...]:
        """Return the current etcd members.

        A member answers when its machine runs. The leader is one of the members that answer.
        """
        runs = {
            str(one.id) for one in world.instances.values() if one.state is InstanceState.RUNNING
        }
        runs |= world.runs_elsewhere
        seen = [
            replace(one, responds=one.responds and one.name in runs) for one in world.etcd.values()
        ]
        if world.now < world.elected_at:
            return tuple(seen)
        leading = next((one.id for one in seen if one.is_leader and one.responds), None)
        heir = leading or next((one.id for one in seen if one.voter and one.responds), None)
        return tuple(replace(one, is_leader=one.id == heir) for one in seen)
