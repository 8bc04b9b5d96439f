"""Builders for the evidence and the records of a restore."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

from functions.domain.etcd.members import StoredSnapshot, Versions
from functions.domain.etcd.membership import NEVER
from functions.domain.etcd.restore import (
    ControlPlane,
    Database,
    Evidence,
    MachineProgress,
    MachineState,
    Phase,
    Remedy,
    RemedyKind,
    Restore,
    RestoreStep,
    Stage,
)
from functions.domain.machine.facts import Pause, Unknown
from functions.domain.objects.resources import (
    GroupInstance,
    Instance,
    InstanceId,
    InstanceState,
    Role,
)
from functions.domain.policy.policy import Policy, RestoreMode
from tests.model.builders import CLUSTER, NOW, group, machine

A, B, C, NEW = (machine(number) for number in (0xA, 0xB, 0xC, 0xD))
MINUTE = timedelta(minutes=1)
LOST_AT = NOW - MINUTE
NUMBER = 4
VERSIONS = Versions("1.34.3", "3.6.8")
SNAPSHOT = StoredSnapshot("etcd/1.db", NOW - 30 * MINUTE, 500, VERSIONS, ("a" * 64,), True)
SILENT = Unknown("DeliveryTimedOut")
PAUSE = Pause(CLUSTER, NOW + 60 * MINUTE, "a test")
ASK, SURVIVOR, ALL = (Policy(restore=mode) for mode in RestoreMode)


def survivor(
    one: InstanceId,
    listed: str = "InService",
    ec2: InstanceState = InstanceState.RUNNING,
    **changes: Any,
) -> ControlPlane:
    instance = Instance(one, ec2, None, NOW - timedelta(days=1), {})
    state = MachineState(True, True, True, VERSIONS) if ec2 is InstanceState.RUNNING else SILENT
    member = GroupInstance(one, listed, "Healthy")
    return replace(ControlPlane(one, instance, member, True, state), **changes)


def replacement(**changes: Any) -> ControlPlane:
    empty = MachineState(False, False, False, VERSIONS)
    return replace(survivor(NEW, "Pending:Wait", was_admitted=False, state=empty), **changes)


def in_phase(
    plane: ControlPlane, phase: Phase, revision: int = 900, *, intact: bool = True, **changes: Any
) -> ControlPlane:
    assert isinstance(plane.state, MachineState)
    database = Database(intact, revision, LOST_AT) if plane.state.has_data else None
    progress = replace(MachineProgress(NUMBER, phase, database=database), **changes)
    runs = phase is not Phase.FROZEN
    return replace(plane, state=replace(plane.state, progress=progress, etcd_runs=runs))


def evidence(*machines: ControlPlane, desired: int = 3, **changes: Any) -> Evidence:
    planes = group(name="planes", role=Role.CONTROL_PLANE, desired=desired)
    return replace(Evidence(NOW, (planes,), machines, True, False, LOST_AT, SNAPSHOT), **changes)


def a_restore(stage: Stage, remedy: Remedy | None = None, **changes: Any) -> Restore:
    remedy = remedy or Remedy(
        RemedyKind.SURVIVOR, "a test", "writes", (A, B), survivors=(A, B), data_not_older_than=NEVER
    )
    steps = (RestoreStep(stage, NOW, "a reason"),)
    return replace(Restore(NUMBER, remedy, LOST_AT, NOW, steps), **changes)
