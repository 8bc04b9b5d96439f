"""A failed launch counts only while its cause is there, and a zone is blamed only on evidence."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.disruption.zones import ShiftKind
from functions.domain.machine.facts import FailedLaunch
from tests.faults.helpers.operator_actions import change_group
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.restores import ASK, MINUTE, THIRD, Cluster
from tests.faults.helpers.zones import A, B, C, ZonalCluster, shift_of_another
from tests.model.builders import CLUSTER, WORKERS, machine, pause
from tests.model.worlds import CONTROL_PLANES, leave_group

NEWER = replace(OLD, version="99")
NEW_MACHINES = frozenset(machine(number) for number in range(0x40, 0x200))


def zonal_cluster(workers=3):
    cluster = ZonalCluster(workers)
    cluster.drive.checks_leases = False
    return cluster


def fail_launches(cluster):
    cluster.world.stuck = set(NEW_MACHINES - set(cluster.world.instances))


def launch_from(cluster, template, group):
    """Let Auto Scaling list the machines that are launching now with this template."""
    members = cluster.world.groups[group].members
    listed = tuple(replace(one, template=template) if one.pending else one for one in members)
    change_group(cluster, group, members=listed)


def shifts(cluster):
    return list(cluster.world.zones.active(cluster.world.now))


def refuse_launches(cluster):
    members = cluster.world.groups[WORKERS].members
    cluster.world.refused |= {one.id: "its image is too old" for one in members if one.pending}


def after_a_pause_with_three_refused_workers():
    cluster = Cluster.of(3, ASK)
    cluster.world.pauses[CLUSTER] = pause(minutes=60)
    change_group(cluster, WORKERS, desired=5)
    cluster.run(12 * MINUTE)
    refuse_launches(cluster)
    cluster.world.pauses.clear()
    return cluster


def test_workers_that_a_pause_has_held_make_way_at_once_if_mint_refuses_them():
    cluster = after_a_pause_with_three_refused_workers()
    cluster.run(3 * MINUTE)
    assert cluster.world.groups[WORKERS].in_service == 5
    assert (cluster.done("suspend launch"), cluster.world.violations) == ([], [])


@pytest.mark.slow
def test_their_successors_count_if_mint_refuses_them_too():
    cluster = after_a_pause_with_three_refused_workers()
    cluster.world.before = lambda _: refuse_launches(cluster)
    cluster.run(15 * MINUTE)
    assert WORKERS in cluster.done("suspend launch")
    assert len(cluster.done("abandon launch")) == 6
    assert "join-refused" in cluster.alerts


@pytest.mark.slow
@pytest.mark.parametrize("template", [OLD, NEWER])
@pytest.mark.parametrize("group", [WORKERS, CONTROL_PLANES])
def test_a_failure_counts_only_if_the_group_still_launches_that_template(group, template):
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    world.abandoned = {FailedLaunch(group, machine(number)) for number in (0x30, 0x31)}
    fail_launches(cluster)
    cluster.lose(world.groups[group].members[-1].id)
    cluster.run(2 * MINUTE)
    launch_from(cluster, OLD, group)
    world.launches[group] = Launches((Launch(template, IMAGE),))
    cluster.run_until(lambda: cluster.done("abandon launch"))
    assert cluster.done("suspend launch") == ([group] if template == OLD else [])
    assert "launch-failed" in cluster.alerts


@pytest.mark.slow
def test_failed_launches_of_control_planes_never_put_the_majority_into_one_zone():
    cluster = zonal_cluster()
    fail_launches(cluster)
    cluster.lose(THIRD)
    leave_group(cluster.world, THIRD)
    cluster.run_until(lambda: len(cluster.done("abandon launch")) == 3)
    assert (shifts(cluster), cluster.done("suspend launch")) == ([], [CONTROL_PLANES])
    cluster.world.stuck.clear()
    change_group(cluster, suspended_processes=frozenset())
    cluster.run(10 * MINUTE)
    assert cluster.spread(CONTROL_PLANES) == {A: 1, B: 1, C: 1}


@pytest.mark.slow
@pytest.mark.parametrize(("template", "is_blamed"), [(None, True), (NEWER, False)])
def test_a_zone_is_blamed_only_for_a_template_that_has_worked(template, is_blamed):
    cluster = zonal_cluster(9)
    fail_launches(cluster)
    cluster.lose(*cluster.workers[::3])
    cluster.run(2 * MINUTE)
    launch_from(cluster, template, WORKERS)
    cluster.run(8 * MINUTE)
    assert ("launches-shifted" in cluster.alerts) == is_blamed
    assert ("launches-suspended" in cluster.alerts) != is_blamed


@pytest.mark.before_release
def test_the_shift_ends_when_launches_fail_in_another_zone_too():
    cluster = zonal_cluster(9)
    fail_launches(cluster)
    cluster.lose(*cluster.workers[::3])
    cluster.run_until(lambda: shifts(cluster))
    cluster.run_until(lambda: cluster.done("suspend launch"))
    assert shifts(cluster) == []


@pytest.mark.before_release
@pytest.mark.parametrize(("avoided", "is_suspended"), [(C, False), (A, True)])
def test_failures_in_a_zone_that_the_group_avoids_by_now_suspend_nothing(avoided, is_suspended):
    cluster = zonal_cluster()
    fail_launches(cluster)
    cluster.lose(THIRD)
    leave_group(cluster.world, THIRD)
    cluster.run_until(lambda: len(cluster.done("abandon launch")) == 2)
    shift_of_another(cluster.world, CONTROL_PLANES, avoided, ShiftKind.OPERATOR)
    cluster.run_until(lambda: len(cluster.done("abandon launch")) == 3)
    assert bool(cluster.done("suspend launch")) == is_suspended
    assert len(shifts(cluster)) == 1


@pytest.mark.slow
def test_a_refused_control_plane_keeps_its_turn_after_a_pause():
    """Only a plan may end a control plane, because `without_loss` checks it."""
    cluster = Cluster.of(3, ASK)
    cluster.world.pauses[CLUSTER] = pause(minutes=12)
    cluster.world.refused = dict.fromkeys(NEW_MACHINES, "its image is too old")
    cluster.lose(THIRD)
    cluster.run(14 * MINUTE)
    assert ("join-refused" in cluster.alerts, cluster.done("abandon launch")) == (True, [])


def test_refusals_count_after_all_if_every_new_worker_is_late():
    cluster = Cluster.of(3, ASK)
    world = cluster.world

    def come_late(_):
        for one in world.groups[WORKERS].members:
            if one.pending and one.id not in world.refused:
                world.now += MINUTE / 2
                late = replace(world.instances[one.id], launched_at=world.now - 4 * MINUTE)
                world.instances[one.id], world.refused[one.id] = late, "its image is too old"

    world.before = come_late
    change_group(cluster, WORKERS, desired=3)
    cluster.run_until(lambda: "join-refused" in cluster.alerts)
    assert len(cluster.done("abandon launch")) <= 5
