"""A cluster survives the loss of a zone, and Regrow destroys nothing there."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.disruption.zones import ShiftKind
from functions.domain.objects.resources import MODE_TAG, InstanceState
from functions.errors import RetryableError
from regrow.texts.status_text import summary
from regrow.texts.timeline import timeline
from tests.faults.helpers.operator_actions import alerts_in_status, change_group, command
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.simulations import ZONES, acts
from tests.faults.helpers.zones import (
    A,
    B,
    C,
    ZonalCluster,
    end_shifts_of_others,
    replaced_elsewhere,
    shift_of_another,
)
from tests.model.builders import CLUSTER, WORKERS, pause
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANES, leave_group

SECOND = timedelta(seconds=1)
EVEN = {A: 2, B: 2, C: 2}


def avoided(cluster, group=WORKERS):
    return cluster.world.zones.avoided(cluster.world.groups[group].arn, cluster.world.now)


@pytest.mark.slow
@pytest.mark.parametrize(("workers", "spared"), [(3, 0), (6, 0), (12, 1)])
def test_pods_and_capacity_leave_a_dark_zone_and_its_machines_stay_intact(workers, spared):
    cluster = ZonalCluster(workers)
    dark = cluster.darken(A, spared=spared)
    moved_after = cluster.time_until(lambda: not cluster.pods_on(dark))
    complete_after = cluster.time_until(lambda: len(cluster.serving()) == workers)
    assert moved_after <= 45 * SECOND
    assert moved_after + complete_after <= 2 * MINUTE
    cluster.run(40 * MINUTE)
    assert cluster.done("enter standby") == dark
    assert (avoided(cluster), avoided(cluster, CONTROL_PLANES)) == (A, A)
    assert cluster.all_run(cluster.outage.dark)
    assert (len(cluster.world.attachments), len(cluster.world.etcd)) == (workers, 3)
    assert (cluster.alerts, cluster.world.violations) == (["zone-impaired"], [])


def test_status_begins_with_the_zone_its_evidence_and_what_regrow_does():
    cluster, dark = replaced_elsewhere()
    overview = command(cluster, do="explain")
    assert summary(overview) == f"The zone {A} is impaired"
    assert overview["zones"]["standby"] == dark
    (alert,) = overview["alerts"]
    assert "3 of its 3 machines have a silent Lease and answer no probe" in alert["text"]
    assert "so that other zones replace them (2 so far)" in alert["text"]
    history = command(cluster, do="report", machine=dark[0])["history"]
    assert f"put it into standby: it is silent, and {A} is impaired" in [
        line.text for line in timeline(history)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("max_size", [6, 7, 100])
def test_the_old_workers_return_with_their_zone(max_size):
    cluster, dark = replaced_elsewhere(max_size=max_size)
    cluster.outage.end()
    cluster.run(MINUTE)
    assert not any(cluster.world.nodes[one].unschedulable for one in dark)
    assert MINUTE + cluster.time_until(lambda: cluster.is_at_rest) <= 15 * MINUTE
    assert cluster.serving() == cluster.workers
    assert cluster.alerts == ["zone-impaired"]


def test_a_worker_that_stays_silent_is_terminated_only_after_its_zone_is_back():
    cluster, (lost, back) = replaced_elsewhere()
    cluster.outage.dark.remove(lost)
    cluster.outage.end()
    cluster.run(9 * MINUTE)
    assert cluster.all_run([lost])
    cluster.run_until(lambda: cluster.is_at_rest)
    assert back in cluster.serving()
    assert not cluster.all_run([lost])


@pytest.mark.slow
def test_a_return_that_a_protection_holds_up_is_reported_after_an_hour():
    cluster, (lost, _) = replaced_elsewhere()
    members = cluster.world.groups[WORKERS].members
    protected = tuple(replace(one, scale_in_protected=one.id == lost) for one in members)
    change_group(cluster, WORKERS, members=protected)
    cluster.outage.dark.remove(lost)
    cluster.outage.end()
    cluster.drive.checks_leases = False
    cluster.run(65 * MINUTE)
    assert alerts_in_status(cluster) == []
    cluster.run(10 * MINUTE)
    assert alerts_in_status(cluster) == cluster.alerts[1:] == ["zone-return-stalled"]
    assert cluster.all_run([lost])


def test_a_worker_that_ec2_terminates_in_standby_is_cleaned_up_at_once():
    cluster, (ended, _) = replaced_elsewhere()
    instances = cluster.world.instances
    instances[ended] = replace(instances[ended], state=InstanceState.TERMINATED, address=None)
    cluster.run(3 * MINUTE)
    assert ended not in {*cluster.world.nodes, *cluster.world.attachments.values()}
    assert len(cluster.world.groups[WORKERS].members) == 7


@pytest.mark.slow
def test_a_flapping_zone_is_avoided_until_it_has_been_well_for_ten_minutes():
    cluster, dark = replaced_elsewhere()
    for _ in range(3):
        cluster.outage.end()
        cluster.run(7 * MINUTE)
        cluster.darken(A)
        cluster.run(2 * MINUTE)
    assert (cluster.done("enter standby"), cluster.done("exit standby")) == (dark, [])
    cluster.outage.end()
    cluster.run_until(lambda: cluster.is_at_rest)
    assert (cluster.spread(), cluster.alerts) == (EVEN, ["zone-impaired"])


@pytest.mark.parametrize(
    ("silent", "unreachable", "is_impaired"),
    [
        ((A,), (A,), True),
        ((), (A,), False),
        ((A,), (), False),
        ((A,), ZONES, False),
        ((A,), (B, C), False),
        ((A, B), (A, B), False),
        (ZONES, (A,), False),
    ],
)
def test_a_zone_is_impaired_only_if_leases_and_probes_blame_it_alone(
    silent, unreachable, is_impaired
):
    cluster = ZonalCluster(12)
    world = cluster.world
    world.silent |= {one.id: world.now for one in world.instances.values() if one.zone in silent}
    world.unreachable |= {one.id for one in world.instances.values() if one.zone in unreachable}
    cluster.run(3 * MINUTE)
    assert bool(acts(world)) == (avoided(cluster) == A) == is_impaired


def test_a_released_group_gets_its_pods_moved_and_is_neither_shifted_nor_repaired():
    cluster = ZonalCluster(3)
    for name in cluster.world.groups:
        change_group(cluster, name, allows_zonal_shift=False, survives_zones=False)
    dark = cluster.darken(A)
    cluster.run(20 * MINUTE)
    assert acts(cluster.world) == {"cordon": 1, "delete pod": 1}
    assert cluster.all_run(dark)
    assert not cluster.world.zones.shifts
    assert "Regrow may not shift it" in cluster.text_of("zone-impaired")


def test_a_cluster_with_one_control_plane_survives_the_loss_of_another_zone():
    cluster = ZonalCluster(6, control_planes=(B,))
    cluster.darken(A)
    cluster.run_until(lambda: cluster.spread() == {B: 3, C: 3})
    cluster.outage.end()
    cluster.run_until(lambda: cluster.is_at_rest)
    assert cluster.spread() == EVEN


@pytest.mark.parametrize("restriction", ["pause", "observe"])
def test_a_pause_and_observing_hold_everything_but_the_alert(restriction):
    cluster = ZonalCluster()
    world = cluster.world
    if restriction == "pause":
        world.pauses[CLUSTER] = pause(CLUSTER)
    for name in world.groups if restriction == "observe" else ():
        change_group(cluster, name, tags={MODE_TAG: "observe"})
    cluster.darken(A)
    cluster.run(5 * MINUTE)
    assert (acts(world), world.zones.shifts, cluster.done("enter standby")) == ({}, [], [])
    assert "zone-impaired" in cluster.alerts
    world.pauses.clear()
    for name in world.groups:
        change_group(cluster, name, tags={MODE_TAG: "heal"})
    cluster.run_until(lambda: cluster.spread() == {B: 3, C: 3})


def test_a_paused_worker_stays_in_service_while_its_neighbour_goes_into_standby():
    cluster = ZonalCluster()
    paused, other = cluster.darken(A)
    cluster.run_until(lambda: cluster.world.nodes[paused].unschedulable)
    cluster.world.pauses[paused] = pause(paused)
    cluster.run(6 * MINUTE)
    assert cluster.done("enter standby") == [other]


def test_no_worker_goes_into_standby_while_aws_refuses_the_shift():
    cluster = ZonalCluster()
    cluster.world.zones.refuses_shifts = True
    dark = cluster.darken(A)
    cluster.run(6 * MINUTE)
    assert (cluster.pods_on(dark), cluster.done("enter standby")) == ([], [])
    assert cluster.alerts == ["zone-impaired", "zone-call-failed"]
    assert set(alerts_in_status(cluster)) == set(cluster.alerts)
    cluster.world.zones.refuses_shifts = False
    assert cluster.time_until(lambda: len(cluster.serving()) == 6) <= 2 * MINUTE


@pytest.mark.parametrize("kind", [ShiftKind.OPERATOR, ShiftKind.AUTOSHIFT, ShiftKind.PRACTICE_RUN])
def test_a_shift_of_another_cordons_the_zone_and_moves_no_pod(kind):
    cluster = ZonalCluster()
    shift_of_another(cluster.world, WORKERS, A, kind)
    cluster.run(3 * MINUTE)
    is_practice = kind is ShiftKind.PRACTICE_RUN
    assert acts(cluster.world) == ({} if is_practice else {"cordon": 2})
    assert cluster.alerts == alerts_in_status(cluster) == ([] if is_practice else ["zone-shifted"])
    end_shifts_of_others(cluster.world)
    assert cluster.time_until(lambda: cluster.is_at_rest) <= 2 * MINUTE


def test_an_autoshift_serves_for_the_standby_and_delays_the_return():
    cluster = ZonalCluster()
    shift_of_another(cluster.world, WORKERS, A, ShiftKind.AUTOSHIFT)
    cluster.darken(A)
    cluster.run_until(lambda: len(cluster.serving()) == 6)
    cluster.outage.end()
    cluster.run(15 * MINUTE)
    assert cluster.done("exit standby") == []
    assert cluster.world.groups[WORKERS].arn not in cluster.done("start shift")
    end_shifts_of_others(cluster.world)
    cluster.run_until(lambda: cluster.is_at_rest)
    assert cluster.spread() == EVEN


@pytest.mark.slow
@pytest.mark.parametrize("may_shift", [True, False])
def test_launches_that_fail_in_one_zone_shift_the_group_instead_of_suspending_it(may_shift):
    cluster = ZonalCluster(9)
    world = cluster.world
    change_group(cluster, WORKERS, survives_zones=may_shift)
    cluster.outage.zones, cluster.outage.spared = {A}, set(world.instances)
    cluster.lose(*cluster.workers[::3])
    cluster.run(20 * MINUTE)
    assert ("launches-shifted" in cluster.alerts) == may_shift
    assert ("Launch" in world.groups[WORKERS].suspended_processes) != may_shift
    assert len(cluster.serving()) == (9 if may_shift else 6)


def test_a_launch_that_waits_in_the_dark_zone_is_abandoned_and_counts_as_no_failure():
    cluster = ZonalCluster()
    first, second = cluster.darken(A)
    instances = cluster.world.instances
    instances[first] = replace(instances[first], state=InstanceState.TERMINATED, address=None)
    leave_group(cluster.world, first)
    assert cluster.time_until(lambda: len(cluster.serving()) == 6) <= 3 * MINUTE
    assert (len(cluster.done("abandon launch")), cluster.world.abandoned) == (1, set())
    assert cluster.done("enter standby") == [second]


@pytest.mark.parametrize(("zones", "is_at_risk"), [((A, A, B), True), (ZONES, False)])
def test_a_majority_in_one_zone_causes_an_alert_and_a_renewal_corrects_it(zones, is_at_risk):
    cluster = ZonalCluster(3, control_planes=zones)
    cluster.drive.checks_leases = False
    world = cluster.world
    world.launches[CONTROL_PLANES] = Launches((Launch(OLD, IMAGE),))

    def with_templates(settled, settles=cluster.drive.settles):
        settles(settled)
        members = world.groups[CONTROL_PLANES].members
        change_group(cluster, members=tuple(replace(one, template=OLD) for one in members))

    cluster.drive.settles = cluster.drive.weather = with_templates
    cluster.run(12 * MINUTE)
    assert cluster.alerts == (["zone-majority"] if is_at_risk else [])
    assert bool(command(cluster, do="explain")["zones"]["warnings"]) == is_at_risk
    command(cluster, do="renew", groups=[CONTROL_PLANES])
    cluster.run(20 * MINUTE)
    assert cluster.spread(CONTROL_PLANES) == {A: 1, B: 1, C: 1}
    assert len(cluster.done("replace")) == is_at_risk


CHANGES = (
    "save_zone_record", "start", "cancel", "cordon", "delete_pod", "suspend_process",
    "resume_process", "enter_standby", "exit_standby", "terminate", "set_desired_capacity",
)  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer")], ids=repr)
@pytest.mark.parametrize("when", ["before", "after"])
@pytest.mark.parametrize("number", range(29))
def test_a_fault_at_any_change_leaves_no_work_undone(number, when, fault):
    cluster = ZonalCluster()
    changes = []

    def interfere(call):
        if call.method in CHANGES:
            changes.append(call)
            if len(changes) == number + 1:
                raise fault

    setattr(cluster.world, when, interfere)
    dark = cluster.darken(A)
    cluster.run_until(lambda: len(cluster.serving()) == 6 and not cluster.pods_on(dark))
    cluster.outage.end()
    cluster.run_until(lambda: cluster.is_at_rest)
    assert cluster.serving() == cluster.workers
    assert len(changes) > number
