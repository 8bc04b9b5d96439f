"""What one round knows about a Node and its VM."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, IntEnum

from functions.domain.objects.resources import Node
from functions.domain.policy.circuit_breaker import CircuitBreaker

_OLDER_ROLES = frozenset({"node-role.kubernetes.io/master", "node-role.kubernetes.io/controlplane"})


class Mode(IntEnum):
    """What the operator allows. Each mode includes those before it."""

    REPORT = 0
    HEAL = 1
    REPAIR = 2

    @property
    def option(self) -> str:
        return f"--{self.name.lower()}"


class Power(Enum):
    ON = "poweredOn"
    OFF = "poweredOff"
    SUSPENDED = "suspended"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Vm:
    """A VM as vCenter returned it. Its names are escaped.

    - `uuid`: the BIOS UUID, in lower case.
    - `cluster`: the id of its host's cluster, or of the compute resource of a single host.
    - `unreachable`: why `power` proves nothing, such as "its host esx1 is notResponding".
    - `busy`: what else works on it, such as "a task is running on it".
    - `was_shut_down`: whether it went off in an orderly way, None if vCenter does not say.
    """

    id: str
    name: str
    uuid: str
    power: Power
    host: str
    cluster: str = ""
    unreachable: str = ""
    busy: str = ""
    was_shut_down: bool | None = None


class EventKind(Enum):
    POWERED_ON = "powered on"
    POWERED_OFF = "powered off"
    SHUTDOWN_REQUESTED = "shutdown requested"
    REBOOT_REQUESTED = "reboot requested"
    RESET = "reset"


@dataclass(frozen=True)
class VmEvent:
    """An event of vCenter. `at` is by Regrow's clock, and `user` is empty if nobody caused it."""

    key: int
    kind: EventKind
    at: datetime
    user: str = ""


@dataclass(frozen=True)
class NoVm:
    """Why the Node's VM is not known. `state` is the reason of the Node's event."""

    state: str
    reason: str


VCENTER_UNREADABLE = "VCenterUnreadable"


@dataclass(frozen=True)
class Kubelet:
    """What the Node's Lease shows. At first, neither `silent_for` nor `alive_for` is known.

    `renewed_at` is by the machine's clock, and None if the Node has no Lease.
    """

    renewed_at: datetime | None = None
    silent_for: timedelta | None = None
    alive_for: timedelta | None = None


@dataclass(frozen=True)
class Facts:
    """The facts about one Node.

    - `unchanged_since`: when Regrow first saw the VM in its present state, None in a single look.
    - `saw_change`: Regrow had seen it in another state until then.
    - `events`: the VM's, oldest first. None if this round has not read them.
    """

    node: Node
    kubelet: Kubelet
    vm: Vm | NoVm
    unchanged_since: datetime | None = None
    events: tuple[VmEvent, ...] | None = None
    breakers: tuple[CircuitBreaker, ...] = ()
    saw_change: bool = False
    events_error: str = ""

    @property
    def is_control_plane(self) -> bool:
        return self.node.is_server or not _OLDER_ROLES.isdisjoint(self.node.labels)
