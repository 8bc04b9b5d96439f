"""With an empty table, Regrow ends its work in AWS, or the plan of the new table names it."""

from dataclasses import replace

import pytest

from functions.domain.disruption.zones import ShiftKind, ZoneRecord
from regrow.deploy.forgotten_work import forgotten_work
from tests.faults.helpers.operator_actions import alerts_in_status, change_group
from tests.faults.helpers.renewals import aged_cluster
from tests.faults.helpers.restores import MINUTE
from tests.faults.helpers.zones import (
    A,
    ZonalCluster,
    end_shifts_of_others,
    replaced_elsewhere,
    shift_of_another,
    zone_returns,
)
from tests.model.builders import WORKERS
from tests.model.fakes import outside_of
from tests.model.worlds import listed_as


def lose_table(world):
    for items in (world.cases, world.records, world.renewals, world.renewal_requests, world.said):
        items.clear()
    world.zones.record, world.is_renewing = ZoneRecord(), False


def left(world):
    assert not any(node.unschedulable or node.taints for node in world.nodes.values())
    assert not list(world.zones.active(world.now))
    return list(forgotten_work(world.groups.values()))[1:]


def test_the_cordons_of_a_shift_end_without_the_table():
    cluster = ZonalCluster()
    shift_of_another(cluster.world, WORKERS, A, ShiftKind.OPERATOR)
    cluster.run_until(lambda: any(node.unschedulable for node in cluster.world.nodes.values()))
    lose_table(cluster.world)
    end_shifts_of_others(cluster.world)
    cluster.run(5 * MINUTE)
    assert left(cluster.world) == []


def test_standby_and_suspended_rebalancing_stay_and_are_named():
    cluster, dark = replaced_elsewhere()
    cluster.outage.end()
    cluster.run_until(lambda: cluster.world.groups[WORKERS].suspended_processes)
    lose_table(cluster.world)
    zone_returns(cluster)
    standby, suspended = left(cluster.world)
    assert f"exit-standby --instance-ids {' '.join(dark)} " in standby
    assert "resume-processes --scaling-processes AZRebalance " in suspended


@pytest.mark.parametrize("max_size", [6, 8])
def test_an_alert_has_the_commands_that_end_a_forgotten_standby(max_size):
    cluster, dark = replaced_elsewhere(max_size=max_size)
    world = cluster.world
    cluster.outage.end()
    cluster.run_until(lambda: world.groups[WORKERS].suspended_processes)
    lose_table(world)
    zone_returns(cluster, 7)
    assert alerts_in_status(cluster) == cluster.alerts[1:] == ["zone-standby-unknown"]
    assert cluster.done("exit standby") == cluster.done("replace") == []
    text = cluster.text_of("zone-standby-unknown")
    assert ("--max-size 8\n" in text) == (max_size == 6)
    for option in (f"--instance-ids {' '.join(dark)}\n", "--desired-capacity 6\n", "AZRebalance"):
        assert option in text

    change_group(cluster, WORKERS, max_size=8)
    for one in dark:
        outside_of(world).autoscaling.exit_standby(WORKERS, one)
    cluster.run(2 * MINUTE)
    assert (len(cluster.serving()), alerts_in_status(cluster)) == (8, [])


def test_the_alert_about_a_forgotten_standby_waits_for_the_zone_and_returns_no_silent_worker():
    cluster, (lost, back) = replaced_elsewhere()
    lose_table(cluster.world)
    cluster.run(8 * MINUTE)
    assert "zone-standby-unknown" not in cluster.alerts
    cluster.outage.dark.remove(lost)
    zone_returns(cluster, 18)
    text = cluster.text_of("zone-standby-unknown")
    assert f"--instance-ids {back}\n" in text
    assert "--no-should-decrement-desired-capacity" in text
    assert cluster.all_run([lost])


@pytest.mark.parametrize("sign", ["the table", "a cordon", "a group that is never shifted", None])
def test_a_standby_that_a_person_has_chosen_causes_no_alert_if_anything_shows_that(sign):
    cluster = ZonalCluster()
    world, worker = cluster.world, cluster.workers[0]
    cluster.drive.checks_leases = False
    listed_as(world, worker, "Standby")
    change_group(
        cluster, WORKERS, desired=5, survives_zones=sign != "a group that is never shifted"
    )
    world.nodes[worker] = replace(world.nodes[worker], unschedulable=sign == "a cordon")
    if sign != "the table":
        lose_table(world)
    cluster.run(7 * MINUTE)
    assert cluster.alerts == alerts_in_status(cluster) == ([] if sign else ["zone-standby-unknown"])


def test_the_protection_of_a_renewal_stays_and_is_named():
    scene = aged_cluster()
    scene.request()
    scene.run_until(scene.held)
    lose_table(scene.world)
    scene.run(15 * MINUTE)
    (note,) = left(scene.world)
    assert f"--no-protected-from-scale-in --instance-ids {scene.protected()[0]} " in note
