"""Carry out a restore that holds machines, and store and announce each stage of any restore.

`restore_progress.py` decides each move. Every move can be repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.api_targets import register_for_restore
from functions.control_planes.restore.observe_restore import (
    LOST_SINCE,
    first_control_plane,
    pause_of,
    read_control_planes,
)
from functions.control_planes.restore.restore_joins import clean_up_joins
from functions.control_planes.restore.restore_opening import stopped
from functions.control_planes.restore.restore_progress import (
    CleanUp,
    Send,
    Wait,
    after_failure,
    next_move,
    wait_or_leave,
)
from functions.control_planes.restore.restore_workers import repair_workers
from functions.control_planes.stored_snapshots import newest_snapshots
from functions.domain.alerts import restore_texts
from functions.domain.etcd.ending import Voters
from functions.domain.etcd.members import Etcd, RunningSnapshot
from functions.domain.etcd.membership import confirmed
from functions.domain.etcd.restore import Action, ControlPlane, Restore, Source, Stage
from functions.domain.etcd.snapshots import SNAPSHOT_ENDS_WITHIN
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.restrictions import suspended
from functions.domain.objects.printable import names
from functions.domain.objects.resources import Group, InstanceState
from functions.domain.policy.circuit_breaker import leases_unreadable
from functions.errors import ConflictError, PermanentError
from functions.reconcile.notify import notify, notify_or_raise
from functions.reconcile.plan import TakeSnapshot
from functions.reconcile.ports import Ports
from functions.reconcile.steps.etcd import take_snapshot
from functions.reconcile.steps.results import MustWait
from functions.settings import Settings

# A move may take 16 s, and the function is ended after 30 s.
_LAST_MOVE_AT = timedelta(seconds=12)
_STUCK_AFTER = timedelta(minutes=5)
# A failing clean-up must not keep replacements from joining for longer.
_CLEANED_WITHIN = timedelta(minutes=2)
# While the quorum is lost, the sweep requests a pass each minute.
_LOSS_KEPT = timedelta(minutes=3)
# A machine gets its record only when it is healthy, some time after it got its Node.
_RECORDED_WITHIN = timedelta(minutes=10)


@dataclass
class Restorer:
    """One pass's work on the stored restore. `began_at` is when the pass began.

    Its methods raise ConflictError if another pass has stored the restore meanwhile.
    """

    stored: Restore | None
    groups: Sequence[Group]
    ports: Ports
    settings: Settings
    clock: Callable[[], datetime]
    began_at: datetime

    def save(self, restore: Restore) -> Restore:
        before = self.stored
        if restore == before:
            return restore
        restore = replace(restore, version=before.version + 1 if before else 1)
        self.ports.store.save_restore(restore)
        self.stored = restore
        if before is None or restore.steps != before.steps:
            step = restore.steps[-1]
            self.ports.log.info(
                "restore", number=restore.number, stage=step.stage.value, reason=step.text
            )
        return restore

    def stop_if_asked(self, *, is_observed: bool) -> None:
        restore = self.stored
        if restore is None or not restore.is_open or restore.stopped:
            return
        if is_observed:
            self.save(stopped(restore, "the control planes were set to observe", self.clock()))
        elif self.ports.store.restore_to_stop() == restore.number:
            self.save(stopped(restore, "you have stopped the restore", self.clock()))

    def remember_loss(self, since: datetime) -> None:
        within = self.clock() - since + _LOSS_KEPT
        self.ports.store.set_flag(LOST_SINCE, now=since, within=within)

    def announce(self, error: str = "") -> None:
        """Send the alerts that the stored restore needs. `error` is that of a failed call."""
        restore, cluster, now = self.stored, self.settings.cluster, self.clock()
        if restore is None or restore.is_reported:
            return
        if restore.is_open:
            notify(self.ports, restore_texts.planned(cluster, restore), now=now)
            if now - max(restore.stage_since, restore.begins_at) >= _STUCK_AFTER:
                message = restore_texts.stuck(cluster, restore, error or restore.waits_for)
                notify(self.ports, message, now=now)
            return
        if restore.stage is Stage.DONE:
            self.ports.store.clear_flag(LOST_SINCE)
        message = restore_texts.ended(cluster, restore)
        if (
            notify_or_raise(self.ports, message, now=now)
            or now - restore.stage_since >= _STUCK_AFTER
        ):
            self.save(replace(restore, is_reported=True))

    def advance(self) -> None:
        """Make moves until one must wait, the restore is closed or the time of the pass is over."""
        while (restore := self.stored) and restore.holds_machines:
            if self.clock() - self.began_at > _LAST_MOVE_AT:
                return
            self.remember_loss(restore.lost_since)
            result = self._move(restore)
            if isinstance(result, Wait):
                self.save(replace(restore, waits_for=result.reason))
                return
            self.save(result)

    def _move(self, restore: Restore) -> Restore | Wait:
        ports, now = self.ports, self.clock()
        source = restore.source
        if source and restore.stage is Stage.SAVING:
            return self._take_snapshot(restore, source)
        first = first_control_plane(ports, self.settings)
        stored, known = ports.store.membership(), [first] if first else []
        machines: Sequence[ControlPlane]
        machines = read_control_planes(
            self.groups, restore, stored, ports, self.settings, now=now, known=known
        )
        pause = pause_of(self.groups, machines, ports, self.settings, now=now)
        move = next_move(restore, machines, pause, self.clock())
        if isinstance(move, Send):
            try:
                machines = self._send(move, restore, machines)
            except PermanentError as error:
                return after_failure(restore, str(error), self.clock())
            move = next_move(restore, machines, pause, self.clock())
        if isinstance(move, CleanUp):
            move = self._clean_up(restore, move)
            machines = [one for one in machines if source and one.id == source.machine]
        if isinstance(move, Restore):
            notes = self._revoke(restore) if move.stage is Stage.FAILED else []
            return replace(move, notes=(*move.notes, *notes))
        if not (pause or restore.stopped or restore.remedy.keeps_instances):
            self._start_stopped(restore, machines)
        return Wait(move.reason)

    def _send(
        self, send: Send, restore: Restore, machines: Sequence[ControlPlane]
    ) -> list[ControlPlane]:
        """Return the machines with their new answers."""
        run = partial(self.ports.commands.run_restore_action, action=send.action)
        source = restore.source
        if source and source.snapshot and send.action is Action.RESTORE_SNAPSHOT:
            snapshot = source.snapshot
            # A load balancer needs 90 s or more to use a new target. The restore runs meanwhile.
            register_for_restore({source.machine}, self.groups, self.ports, alone=False)
            self.ports.backups.grant(snapshot, source.machine, authorities=source.is_new_machine)
            self._revoke_if_overtaken(restore)
            run = partial(run, bucket=self.settings.snapshot_bucket, key=snapshot.key)
        if source and send.action is Action.START:
            register_for_restore({source.machine}, self.groups, self.ports, alone=True)

        def answered(machine: ControlPlane) -> ControlPlane:
            if machine.id not in send.machines:
                return machine
            state = read_or_unknown(partial(run, machine.id, number=restore.number))
            if isinstance(state, Unknown):
                # The action may only take longer. The next pass asks the machine again.
                self.ports.log.info("restore_unanswered", machine=machine.id, reason=state.reason)
                state = Unknown(f"no result of {send.action.value} yet")
            return replace(machine, state=state)

        with self.ports.thread_pool(len(machines)) as pool:
            return list(pool.map(answered, machines))

    def _revoke_if_overtaken(self, restore: Restore) -> None:
        """Another pass may have revoked the right before this one has granted it."""
        stored = self.ports.store.restore()
        if stored is None or stored.number != restore.number or not stored.reads_backup:
            failures = self._revoke(restore)
            raise ConflictError("; ".join(["another pass has advanced the restore", *failures]))

    def _start_stopped(self, restore: Restore, machines: Sequence[ControlPlane]) -> None:
        """Start a needed machine that has stopped meanwhile, if its group has given it up."""
        for machine in machines:
            is_needed = machine.id in restore.remedy.machines
            if is_needed and machine.is_leaving and machine.is_in(InstanceState.STOPPED):
                self.ports.ec2.start(machine.id)

    def _clean_up(self, restore: Restore, move: CleanUp) -> Restore | Wait:
        ports, now, source, spares = self.ports, self.clock(), move.source, move.spares
        etcd = read_or_unknown(partial(ports.commands.etcd, source.machine))
        if isinstance(etcd, Unknown) or not etcd.linearizable:
            reason = f"the new etcd on {source.machine} confirms no read"
            return wait_or_leave(restore, source.machine, reason, now)
        # All Leases are old now, although the kubelets work.
        chores = [partial(ports.store.save_open_breaker, leases_unreadable(now))]
        chores.append(partial(self._recall_ended_machines, source))
        keeps_spares = move.keeps_spares or not self._may_terminate(spares, etcd)
        if not keeps_spares:
            chores += [partial(self._terminate, spare) for spare in spares]
        results = [read_or_unknown(chore) for chore in chores]
        failures = [f"A clean-up has failed: {one.reason}" for one in results if one]
        failures += self._revoke(restore)
        if failures and now - restore.stage_since < _CLEANED_WITHIN:
            return Wait(failures[0])
        notes = [*restore.notes, *failures]
        retired = tuple(spare.id for spare in spares)
        if retired and keeps_spares:
            notes.append(f"Terminate {names(retired)}, where etcd stays stopped with the old data.")
        elif retired:
            notes.append(f"Regrow terminates {names(retired)}.")
        newest, _ = newest_snapshots(ports.store, now)
        if newest and source.snapshot is None and newest.revision > source.revision:
            notes.append(f"The snapshot {newest.key} has the higher revision {newest.revision}.")
        running = ports.store.snapshot_begun()
        if isinstance(running, RunningSnapshot) and running.at < restore.stage_since:
            ports.store.end_snapshot(running)
        notes += clean_up_joins(source, ports, now=now)
        notes += repair_workers(source, ports, self.settings, now=now)
        # Machines that need no token may have joined already. The next pass finds their instances.
        own = {etcd.members[0].id: source.machine} if len(etcd.members) == 1 else {}
        ports.store.save_membership(confirmed(etcd, own, None, now))
        warning = restore_texts.hook_warning([source.machine]) if move.ends_with_hook else ""
        restore = replace(restore, notes=tuple(notes), retired=retired, warning=warning)
        return restore.entering(Stage.SAVING, "take a snapshot", self.clock())

    def _recall_ended_machines(self, source: Source) -> None:
        """Older data brings deleted Nodes back. Without a providerID, only a record tells whose."""
        store = self.ports.store
        for record, _ in store.ended_instances(since=source.written_at):
            had_node = record.first_seen <= source.written_at + _RECORDED_WITHIN
            if had_node and record.node_name != record.instance:
                store.save_instance(replace(record, is_terminated=False))

    def _may_terminate(self, spares: Sequence[ControlPlane], etcd: Etcd) -> bool:
        """The mode and the pauses are part of the move, because a request overrides a pause."""
        voters = Voters(etcd, self.groups, [one.instance for one in spares if one.instance])
        is_needed = any(voters.ending_blocker(spare.id) for spare in spares)
        return not is_needed and not any(map(suspended, self.groups))

    def _terminate(self, spare: ControlPlane) -> None:
        """Also stop it, because its kubelet has no API server and could not end a drain."""
        for group in self.groups:
            if group.member(spare.id):
                self.ports.autoscaling.terminate_for_replacement(spare.id, group.name)
        if spare.is_in(InstanceState.RUNNING):
            self.ports.ec2.stop_without_shutdown(spare.id)

    def _revoke(self, restore: Restore) -> list[str]:
        """Take the right to read the backup back. Return a note if that fails."""
        source = restore.source
        if source is None or source.snapshot is None:
            return []
        revoke = partial(
            self.ports.backups.revoke, source.snapshot, authorities=source.is_new_machine
        )
        failure = read_or_unknown(revoke)
        return [f"{source.machine} may still read the backup: {failure.reason}"] if failure else []

    def _take_snapshot(self, restore: Restore, source: Source) -> Restore | Wait:
        now = self.clock()
        step = TakeSnapshot(source.machine, "etcd is restored", overdue=False, wait_for_result=True)
        result = take_snapshot(step, self.ports, self.settings, at=now)
        if isinstance(result, MustWait) and now - restore.stage_since < SNAPSHOT_ENDS_WITHIN:
            # Replacements wait for it only while the newest snapshot is one that was rejected.
            if restore.remedy.is_chosen:
                return Wait(result.reason)
        elif result is not None:
            note = "The first snapshot has failed. Regrow tries again with the next regular one."
            restore = replace(restore, notes=(*restore.notes, note))
        return restore.entering(Stage.DONE, f"etcd is restored on {source.machine}", self.clock())
