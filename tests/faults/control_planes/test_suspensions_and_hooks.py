"""No suspension and no lifecycle hook of Regrow keeps a cluster from getting a new machine."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.objects.resources import InstanceState, Transition
from functions.reconcile.plan import SuspendLaunches
from functions.reconcile.steps.joining import suspend_launch
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.protected import HEAL, Protected
from tests.faults.helpers.restores import (
    ASK,
    DEFAULTS,
    FIRST,
    MINUTE,
    SECOND,
    SNAPSHOT,
    THIRD,
    Cluster,
    settings_with,
)
from tests.model.builders import CLUSTER, WORKERS, machine, pause
from tests.model.fakes import outside_of
from tests.model.fakes.autoscaling import HOOK_TIMEOUT
from tests.model.worlds import CONTROL_PLANES, launch, listed_as

NEW = machine(0x42)


def with_suspended_launches(settings, size=3):
    """Regrow has suspended the launches of the control planes for an hour."""
    cluster = Cluster.of(size, settings)
    world = cluster.world
    launch(world, NEW, group_name=CONTROL_PLANES)
    step = SuspendLaunches(NEW, CONTROL_PLANES, "3 launches in a row failed")
    suspend_launch(step, outside_of(world), at=world.now, lasting=60 * MINUTE)
    cluster.lose(NEW)
    cluster.run(3 * MINUTE)
    assert is_suspended(cluster), "with a quorum, the suspension stays"
    return cluster


def is_suspended(cluster):
    return "Launch" in cluster.world.groups[CONTROL_PLANES].suspended_processes


def pause_cluster(cluster):
    cluster.world.pauses[CLUSTER] = replace(pause(), until=cluster.world.now + 240 * MINUTE)


def launching(cluster, group):
    return {one.id for one in cluster.world.groups[group].members if one.pending}


def end_in_hook(cluster, machines, state=InstanceState.TERMINATED):
    for one in machines:
        cluster.world.instances[one] = replace(cluster.world.instances[one], state=state)


@pytest.mark.slow
@pytest.mark.parametrize("has_tag", [True, False])
@pytest.mark.parametrize("machines", [(FIRST,), (FIRST, SECOND, THIRD)])
def test_a_lost_quorum_ends_regrows_suspension_of_launches(machines, has_tag):
    cluster = with_suspended_launches(SNAPSHOT, len(machines))
    if not has_tag:
        change_group(cluster, launch_suspended_until=None)
    cluster.lose(*machines)
    cluster.run(15 * MINUTE)
    assert cluster.lacks() is None


def test_a_suspension_does_not_keep_the_cluster_small_after_a_quick_restore_on_a_survivor():
    cluster = with_suspended_launches(settings_with("survivor", **DEFAULTS))
    cluster.lose(FIRST, SECOND)
    cluster.run(10 * MINUTE)
    assert cluster.lacks() is None


def test_a_lost_quorum_ends_the_suspension_during_a_pause_but_nothing_is_restored_unasked():
    cluster = with_suspended_launches(SNAPSHOT)
    pause_cluster(cluster)
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(10 * MINUTE)
    assert cluster.stage is None
    cluster.ask()
    cluster.run(5 * MINUTE)
    assert cluster.world.disks.api_answers


def test_a_lost_quorum_ends_the_suspension_of_protected_control_planes_too():
    cluster = Protected.at(HEAL)
    until = cluster.world.now + 30 * MINUTE
    change_group(cluster, suspended_processes=frozenset({"Launch"}), launch_suspended_until=until)
    cluster.lose(FIRST, SECOND)
    cluster.run(2 * MINUTE)
    assert not is_suspended(cluster)


def test_a_lost_quorum_does_not_end_the_operators_suspension():
    cluster = Cluster.of(3, SNAPSHOT)
    change_group(cluster, suspended_processes=frozenset({"Launch"}))
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(10 * MINUTE)
    assert is_suspended(cluster)


def test_without_a_quorum_a_terminated_replacement_makes_way_at_once_during_a_pause():
    cluster = Cluster.of(1, ASK)
    pause_cluster(cluster)
    cluster.lose(FIRST)
    cluster.run(2 * MINUTE)
    end_in_hook(cluster, dead := launching(cluster, CONTROL_PLANES))
    cluster.run(3 * MINUTE)
    assert launching(cluster, CONTROL_PLANES) - dead


@pytest.mark.parametrize("state", [InstanceState.TERMINATED, InstanceState.STOPPED])
@pytest.mark.parametrize("group", [CONTROL_PLANES, WORKERS])
def test_during_a_pause_only_the_launch_hook_of_a_terminated_instance_times_out(group, state):
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    pause_cluster(cluster)
    if group == WORKERS:
        change_group(cluster, WORKERS, desired=3)
    else:
        cluster.lose(THIRD)
    cluster.run(2 * MINUTE)
    end_in_hook(cluster, dead := launching(cluster, group), state)
    cluster.run(HOOK_TIMEOUT + MINUTE)
    assert dead
    if state is InstanceState.TERMINATED:
        assert launching(cluster, group) - dead
    else:
        assert all(world.hooks_end[one, Transition.LAUNCHING] > world.now for one in dead)
    world.pauses.clear()
    cluster.run_until(lambda: cluster.lacks() is None)


@pytest.mark.parametrize(("group", "is_extended"), [(CONTROL_PLANES, True), (WORKERS, False)])
def test_a_terminated_instance_keeps_its_terminate_hook_only_for_etcd(group, is_extended):
    cluster = Cluster.of(3, ASK)
    dead = cluster.world.groups[group].members[-1].id
    pause_cluster(cluster)
    listed_as(cluster.world, dead, "Terminating:Wait")
    end_in_hook(cluster, [dead])
    cluster.run(3 * MINUTE)
    assert ((dead, Transition.TERMINATING) in cluster.world.heartbeats) == is_extended
