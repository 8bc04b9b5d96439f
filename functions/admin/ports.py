"""The interfaces that the operator's commands use."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from functions.admin.dead_letters import DeadLetters
from functions.domain.etcd.restore import RestoreRequest
from functions.domain.machine.facts import Pause
from functions.domain.objects.join_records import Invitation
from functions.domain.objects.resources import InstanceId
from functions.reconcile.ports import Ports
from functions.reconcile.ports import Table as PassTable


class PowerSwitch(Protocol):
    """Terminates an instance for a drill. The interface `Ec2` of a pass cannot do that."""

    def terminate_without_shutdown(self, instance: InstanceId) -> None: ...


class Table(PassTable, Protocol):
    """The table of a pass, with the methods that only the operator's commands need."""

    def pause(self, pause: Pause) -> None:
        """Store a pause. It replaces an earlier pause of the same subject."""

    def resume(self, subject: str) -> None:
        """Delete the stored pause of a cluster, a group or a machine, if there is one."""

    def save_invitation(self, invitation: Invitation) -> None:
        """Store the permission to join. It replaces an earlier one of the same machine."""

    def save_rehearsal_request(self, at: datetime) -> None: ...

    def save_restore_to_stop(self, number: int) -> None: ...

    def save_restore_request(self, request: RestoreRequest) -> None:
        """Store the operator's consent to a remedy. It replaces an earlier one."""


@dataclass(frozen=True)
class AdminPorts:
    """The interfaces of a pass, and three more.

    `power_switch` terminates a machine, `table` also writes what the operator decides, and
    `letters` handles dead letters.
    """

    ports: Ports
    power_switch: PowerSwitch
    table: Table
    letters: DeadLetters
