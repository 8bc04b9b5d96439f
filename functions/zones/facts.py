"""What the decisions about zones get, and the steps that they return."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import Enum

from functions.domain.leases import LateLease
from functions.domain.resources import Group, GroupInstance, InstanceId, InstanceState, Role
from functions.domain.restrictions import Restrictions
from functions.domain.zones import ZonalShift
from functions.reconcile.cluster_snapshot import ClusterSnapshot


@dataclass(frozen=True)
class ZoneFacts:
    cluster: ClusterSnapshot
    restrictions: Restrictions
    late: Mapping[InstanceId, LateLease]
    now: datetime

    @property
    def worker_groups(self) -> Iterator[Group]:
        return (group for group in self.cluster.groups if group.role is Role.WORKER)

    def may_change(self, group: Group, *machines: InstanceId) -> bool:
        return self.restrictions.on(group, *machines, needs=()) is None

    def members_in(self, zone: str, group: Group) -> Iterator[GroupInstance]:
        return (one for one in group.members if self.cluster.zone_of(one.id) == zone)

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
    TERMINATE = "Terminate"
    TERMINATE_AND_SHRINK = "TerminateAndShrink"


@dataclass(frozen=True)
class ZoneStep:
    """If a step fails, the later steps of its `group` wait for the next pass."""

    call: Call
    group: str
    reason: str
    machines: tuple[InstanceId, ...] = ()
    shift: ZonalShift | None = None
