"""With an empty table, Regrow ends its work in AWS, or the plan of the new table names it."""

from functions.domain.zones import ShiftKind, ZoneRecord
from regrow.deploy.forgotten_work import forgotten_work
from tests.faults.renewals import aged_cluster
from tests.faults.restores import MINUTE
from tests.faults.zones import (
    A,
    ZonalCluster,
    end_shifts_of_others,
    replaced_elsewhere,
    shift_of_another,
    zone_returns,
)
from tests.model.builders import WORKERS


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


def test_the_protection_of_a_renewal_stays_and_is_named():
    scene = aged_cluster()
    scene.request()
    scene.run_until(scene.held)
    lose_table(scene.world)
    scene.run(15 * MINUTE)
    (note,) = left(scene.world)
    assert f"--no-protected-from-scale-in --instance-ids {scene.protected()[0]} " in note
