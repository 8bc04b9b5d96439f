"""Sends the commands of a restore to the first control plane, because no function runs yet.

The machine keeps the record of its restore. So a later run goes on where this one has ended.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.restore import Action, MachineState, Phase
from functions.domain.etcd.snapshots import TOO_LARGE
from functions.domain.objects.printable import excerpt
from functions.domain.objects.resources import InstanceId
from functions.errors import RetryableError
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.backup.choosing import Backup

NUMBER = 1
"""A machine without data has had no earlier restore."""
ATTEMPTS = 2
STEP_WITHIN_S = 1800.0
_PAUSE_S = 2.0
_NEXT = {
    Phase.FREEZING: Action.FREEZE,
    Phase.FROZEN: Action.RESTORE_SNAPSHOT,
    Phase.RESTORING: Action.RESTORE_SNAPSHOT,
    Phase.RESTORED: Action.START,
    Phase.STARTING: Action.START,
}
_DOING = {
    Action.FREEZE: "stopping its boot",
    Action.RESTORE_SNAPSHOT: "restoring the snapshot",
    Action.START: "deleting the old Nodes, and starting the API",
}


class Commands(Protocol):
    def inspect(self, instance: InstanceId) -> MachineState: ...
    def run_restore_action(
        self, instance: InstanceId, action: Action, number: int, *, bucket: str, key: str
    ) -> MachineState: ...


class Grants(Protocol):
    def grant(
        self, snapshot: StoredSnapshot, machine: InstanceId, *, authorities: bool
    ) -> None: ...
    def revoke(self, snapshot: StoredSnapshot, *, authorities: bool) -> None: ...


@dataclass(frozen=True)
class Failure:
    reason: str


def next_action(state: MachineState, failed_before: int) -> Action | Failure | None:
    """Return None if the restore is done. Failures of an earlier run do not count."""
    progress = state.progress
    if progress is None:
        return Failure("it has made an empty cluster") if state.has_data else Action.FREEZE
    if progress.phase is Phase.STARTED:
        return None
    if progress.failures >= failed_before + ATTEMPTS:
        return Failure(progress.error)
    if "NOSPACE" in progress.alarms:
        return Failure(TOO_LARGE)
    return _NEXT.get(progress.phase, Failure("its restore was undone by hand, so terminate it"))


@dataclass
class FirstRestore:
    """`founders` lists the control planes that are in service and not terminated.

    Until the cluster is published, that is only the machine which has won the claim to create it.
    """

    backup: Backup
    founders: Callable[[], list[str]]
    commands: Commands
    grants: Grants
    sleep: Callable[[float], None]
    clock: Callable[[], float] = time.monotonic

    def run(self, say: Say) -> None:
        """Return when the API serves the snapshot. Raise DeploymentError if the machine fails."""
        failed_before: dict[InstanceId, int] = {}
        step, since_s, shown, last_error = None, self.clock(), "", ""
        while self.clock() - since_s < STEP_WITHIN_S:
            try:
                machine = self._founder()
                state = self.commands.inspect(machine)
                if state.progress and state.progress.error:
                    last_error = f". Its last error: {excerpt(state.progress.error, 1000)}"
                action = next_action(state, failed_before.setdefault(machine, _failures(state)))
                if isinstance(action, Failure):
                    raise self._failed(f"{machine} has failed: {excerpt(action.reason, 1000)}")
                if action is None:
                    say(f"{machine} serves {self.backup}")
                    return
                if (machine, action) != step:
                    self._limit_readers(machine, action)
                    say(f"{machine}: {_DOING[action]}")
                    step, since_s = (machine, action), self.clock()
                where = {"bucket": self.backup.bucket, "key": self.backup.key}
                self.commands.run_restore_action(machine, action, NUMBER, **where)
            except RetryableError as error:
                if str(error) != shown:
                    say(f"waiting: {excerpt(shown := str(error), 300)}")
            self.sleep(_PAUSE_S)
        minutes = f"{STEP_WITHIN_S / 60:.0f} minutes"
        raise self._failed(f"it has made no progress for {minutes}{last_error}")

    def _founder(self) -> InstanceId:
        found = self.founders()
        if len(found) != 1:
            raise RetryableError(f"{len(found)} control planes are in service, instead of one")
        return InstanceId(found[0])

    def _limit_readers(self, machine: InstanceId, action: Action) -> None:
        """Let the machine read the snapshot and the CAs, but only while it restores them."""
        if action is Action.RESTORE_SNAPSHOT:
            self.grants.grant(self.backup.snapshot, machine, authorities=True)
        else:
            self.grants.revoke(self.backup.snapshot, authorities=True)

    def _failed(self, reason: str) -> DeploymentError:
        self.grants.revoke(self.backup.snapshot, authorities=True)
        return DeploymentError(
            f"{self.backup} is not restored, because {reason}.\nThe snapshot is unchanged, and AWS "
            "charges for the stacks. `regrow create` tries again. For another snapshot, run "
            "`regrow destroy` first. For known causes, see `regrow runbook etcd`."
        )


def _failures(state: MachineState) -> int:
    return state.progress.failures if state.progress else 0
