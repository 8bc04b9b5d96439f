"""What the decisions about zones get, and the steps that they return."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum
from functools import cached_property

from functions.domain.disruption.gate import Denial, Disruption, Gate, Permit
from functions.domain.disruption.zones import ZonalShift, ZoneRecord
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.leases import LateLease
from functions.domain.objects.resources import Group, GroupInstance, InstanceId, InstanceState, Role
from functions.domain.policy.repair_policy import overdue_reboots
from functions.reconcile.cluster_snapshot import ClusterSnapshot


@dataclass(frozen=True)
class ZoneFacts:
    """`fails_checks` has only the machines whose status checks EC2 has reported in this pass.

    `not_ready_seen` is as in `ZoneRecord`. `gates` has the groups in which a worker may have to go.
    """

    cluster: ClusterSnapshot
    restrictions: Restrictions
    late: Mapping[InstanceId, LateLease]
    now: datetime
    dead_hosts: Mapping[InstanceId, datetime] = field(default_factory=dict)
    fails_checks: Mapping[InstanceId, bool] = field(default_factory=dict)
    not_ready_seen: Mapping[str, datetime] = field(default_factory=dict)
    gates: Mapping[str, Gate] = field(default_factory=dict)

    @property
    def worker_groups(self) -> Iterator[Group]:
        return (group for group in self.cluster.groups if group.role is Role.WORKER)

    def ask_gate(self, asked: Disruption) -> Permit | Denial:
        unread = Gate(self.restrictions, self.cluster.workers)
        return self.gates.get(asked.group.name, unread).ask(asked)

    def may_change(self, group: Group, *machines: InstanceId) -> bool:
        return self.restrictions.on(group, *machines, needs=()) is None

    def members_in(self, zone: str, group: Group) -> Iterator[GroupInstance]:
        return (one for one in group.members if self.cluster.zone_of(one.id) == zone)

    @cached_property
    def rebooting(self) -> frozenset[InstanceId]:
        overdue = overdue_reboots(self.cluster.repair_records.values(), self.now)
        return self.cluster.rebooting - overdue

    def is_ready(self, machine: InstanceId) -> bool:
        """A Node stays Ready for some time after its Lease has fallen silent."""
        node, late = self.cluster.nodes.get(machine), self.late.get(machine)
        return node is not None and node.ready and not (late and late.is_silent)

    def not_ready_report(self, machine: InstanceId) -> str | None:
        """Return a key for the kubelet's report Ready=False, which changes with each failure."""
        node = self.cluster.nodes.get(machine)
        ready = node.readiness if node else None
        return f"{machine}#{ready.since}" if ready and ready.status == "False" else None

    def not_ready_since(self, machine: InstanceId) -> datetime | None:
        """Return since when the Node has not been Ready, None if it is or does not say.

        The controller manager dates the status Unknown. The kubelet dates False by its machine's
        clock, which may be wrong, so that counts from when Regrow first saw it.
        """
        if report := self.not_ready_report(machine):
            return self.not_ready_seen.get(report, self.now)
        node = self.cluster.nodes[machine]
        return node.readiness.since if node.readiness and not node.ready else None

    def is_terminated(self, machine: InstanceId) -> bool:
        instance = self.cluster.instances.get(machine)
        return instance is not None and instance.state is InstanceState.TERMINATED


class Call(Enum):
    """The values are the names in the log."""

    START_SHIFT = "StartShift"
    EXTEND_SHIFT = "ExtendShift"
    CANCEL_SHIFT = "CancelShift"
    CORDON = "Cordon"
    UNCORDON = "Uncordon"
    ABANDON_LAUNCH = "AbandonLaunch"
    SUSPEND_REBALANCING = "SuspendRebalancing"
    RESUME_REBALANCING = "ResumeRebalancing"
    RESUME_LAUNCH = "ResumeLaunch"
    ENTER_STANDBY = "EnterStandby"
    EXIT_STANDBY = "ExitStandby"
    SET_CAPACITY = "SetDesiredCapacity"
    TERMINATE = "Terminate"
    TERMINATE_AND_SHRINK = "TerminateAndShrink"


@dataclass(frozen=True)
class ZoneStep:
    """If a step fails, the later steps of its `group` wait for the next pass.

    The termination of a running machine needs the `permit` of the gate.
    """

    call: Call
    group: str
    reason: str
    machines: tuple[InstanceId, ...] = ()
    shift: ZonalShift | None = None
    capacity: int = 0
    permit: Permit | None = None


Decided = tuple[ZoneRecord, list[ZoneStep]]
"""The record to store, and the steps that follow it."""
