"""Regrow tells a group of a terminated member, and of no other."""

from dataclasses import replace

import pytest

from functions.domain.etcd.restore import Obstacle, Stage
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import InstanceState
from functions.errors import RetryableError
from tests.faults.helpers.control_planes import FIRST, SECOND, THIRD, a_plane, member_of
from tests.faults.helpers.driving import one_pass
from tests.faults.helpers.restores import ASK, MINUTE, SNAPSHOT, Cluster
from tests.model.builders import CLUSTER, ONE, WORKERS, pause
from tests.model.worlds import CONTROL_PLANES, a_cluster, kill, listed_as


def end_unnoticed(world, *machines, state=InstanceState.TERMINATED):
    kill(world, *machines, state=state)
    for one in machines:
        listed_as(world, one, "InService")


def reported(world):
    return [one for effect, one in world.effects if effect in ("report", "replace")]


def suspend(world, group, process):
    world.groups[group] = replace(world.groups[group], suspended_processes=frozenset({process}))


@pytest.mark.parametrize("state", list(InstanceState))
def test_only_a_terminated_worker_is_reported_and_its_group_keeps_its_size(state):
    world = a_cluster()
    end_unnoticed(world, ONE, state=state)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    assert reported(world) == [ONE] * (state is InstanceState.TERMINATED)
    assert world.groups[WORKERS].desired == 2


@pytest.mark.parametrize(
    "process", ["Launch", "Terminate", "ReplaceUnhealthy", "HealthCheck", "AZRebalance"]
)
def test_suspended_processes_keep_a_terminated_worker_in_its_group(process):
    world = a_cluster()
    suspend(world, WORKERS, process)
    end_unnoticed(world, ONE)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    assert reported(world) == [ONE] * (process == "AZRebalance")


def test_the_clean_up_goes_on_if_auto_scaling_refuses():
    def refuse(call):
        if call.method == "terminate":
            raise RetryableError("ValidationError")

    world = a_cluster(volumes=False)
    world.before = refuse
    end_unnoticed(world, ONE)
    one_pass(world, ReconcileRequest(ONE, "an event"))
    assert (reported(world), ONE in world.nodes) == ([], False)


def test_a_control_plane_is_reported_only_after_its_member_is_removed():
    def check(call):
        assert call.method != "terminate" or member_of(world, THIRD) is None

    world = a_plane()
    world.before = check
    end_unnoticed(world, THIRD)
    for _ in range(3):
        one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "an event"))
    assert reported(world) == [THIRD]


@pytest.mark.parametrize("hindrance", [None, "pause", "HealthCheck"])
def test_lost_control_planes_are_reported_at_once_unless_the_operator_forbids_it(hindrance):
    world = a_plane()
    world.disks.initialised_by = FIRST
    world.disks.advance(world)
    if hindrance == "pause":
        world.pauses[CLUSTER] = pause(CLUSTER)
    elif hindrance:
        suspend(world, CONTROL_PLANES, hindrance)
    end_unnoticed(world, FIRST, SECOND, THIRD)
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "an event"))
    assert reported(world) == ([] if hindrance else [FIRST, SECOND, THIRD])


def test_a_lost_control_plane_with_its_own_pause_is_not_reported():
    world = a_plane()
    world.disks.initialised_by = FIRST
    world.disks.advance(world)
    world.pauses[SECOND] = pause(SECOND)
    end_unnoticed(world, FIRST, SECOND, THIRD)
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "an event"))
    assert reported(world) == [FIRST, THIRD]


@pytest.mark.parametrize(
    ("settings", "is_paused", "count"), [(SNAPSHOT, False, 3), (SNAPSHOT, True, 0), (ASK, False, 0)]
)
def test_replacements_are_registered_early_only_if_regrow_will_restore(settings, is_paused, count):
    cluster = Cluster.of(3, settings)
    if is_paused:
        cluster.world.pauses[CLUSTER] = replace(
            pause(CLUSTER), until=cluster.world.now + 9 * MINUTE
        )
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(1.8 * MINUTE)
    assert cluster.stage in (None, Stage.WAITING)
    assert len(cluster.done("register")) == count


def test_a_replacement_that_begins_to_run_during_a_pass_is_registered_in_that_pass():
    cluster = Cluster.of(3, SNAPSHOT)
    world = cluster.world
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run_until(lambda: cluster.done("register"))
    late, never, _ = cluster.done("register")
    running = world.instances[late]
    world.targets.clear()
    world.effects.clear()
    for one in (late, never):
        world.instances[one] = replace(world.instances[one], state=InstanceState.PENDING)

    def begin_to_run(call):
        if call.method == "inspect":
            world.instances[late] = running

    world.before = begin_to_run
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "an event"), SNAPSHOT)
    assert late in cluster.done("register")
    assert never not in cluster.done("register")


def test_no_replacement_is_registered_without_a_snapshot():
    cluster = Cluster.of(3, SNAPSHOT)
    cluster.world.snapshots.clear()
    cluster.world.disks.bucket.clear()
    cluster.world.lasting_snapshot = None
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(5 * MINUTE)
    assert cluster.obstacle is Obstacle.NO_SNAPSHOT
    assert cluster.done("register") == []
