"""Fakes of every service that the functions call.

They answer from one fake world and have the preconditions and conflicts of the real services.
"""

from __future__ import annotations

from datetime import timedelta

from functions.admin.ports import AdminPorts
from functions.reconcile.ports import Ports
from tests.model.fakes.alerts import FakeAlerts
from tests.model.fakes.autoscaling import FakeAutoScaling
from tests.model.fakes.backups import FakeBackups
from tests.model.fakes.commands import FakeCommands
from tests.model.fakes.ec2 import FakeEc2, FakeLaunchTemplates
from tests.model.fakes.joining import FakeJoining
from tests.model.fakes.journal import FakeJournal
from tests.model.fakes.kubernetes import FakeKubernetes
from tests.model.fakes.load_balancing import FakeLoadBalancing
from tests.model.fakes.queues import FakeDeadLetters, FakeQueues
from tests.model.fakes.table import FakeTable
from tests.model.fakes.zonal_shifts import FakeZonalShifts
from tests.model.in_turn import InTurn
from tests.model.world import World


def outside_of(world: World) -> Ports:
    def sleep(seconds: float) -> None:
        world.now += timedelta(seconds=seconds)

    return Ports(
        FakeEc2(world, "ec2"),
        FakeAutoScaling(world, "autoscaling"),
        FakeLoadBalancing(world, "load_balancing"),
        FakeKubernetes(world, "kubernetes"),
        FakeJoining(world, "joining"),
        FakeTable(world, "table"),
        FakeCommands(world, "commands"),
        FakeQueues(world, "queues"),
        FakeAlerts(world, "alerts"),
        FakeJournal(world),
        thread_pool=InTurn,
        timer=lambda: world.now.timestamp(),
        sleep=sleep,
        backups=FakeBackups(world, "backups"),
        launch_templates=FakeLaunchTemplates(world, "ec2"),
        zonal_shifts=FakeZonalShifts(world, "zonal_shifts"),
    )


def desk_of(world: World) -> AdminPorts:
    return AdminPorts(
        outside_of(world),
        FakeEc2(world, "ec2"),
        FakeTable(world, "table"),
        FakeDeadLetters(world, "dead_letters"),
    )
