"""In a large cluster, several sweeps share the writing of the records."""

from __future__ import annotations

from datetime import timedelta

from functions.domain.objects.resources import Role
from functions.sweep.sweep import RECORDS_A_SWEEP, run_sweep
from tests.model.builders import NOW, SETTINGS, machine, record
from tests.model.fakes import outside_of
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANE, a_cluster, add_worker

WORKERS = [machine(0x1000 + number) for number in range(RECORDS_A_SWEEP + 5)]
EARLIER = "uid-of-an-earlier-node"


def a_large_cluster() -> World:
    world = a_cluster(workers=0)
    for worker in WORKERS:
        add_worker(world, worker)
    return world


def test_control_planes_get_their_records_first_and_the_next_sweep_writes_the_rest() -> None:
    world = a_large_cluster()
    world.records[CONTROL_PLANE] = record(CONTROL_PLANE, role=Role.CONTROL_PLANE, node_uid=EARLIER)
    run_sweep(outside_of(world), SETTINGS, now=NOW)
    assert len(world.records) == RECORDS_A_SWEEP
    assert world.records[CONTROL_PLANE].node_uid == world.nodes[CONTROL_PLANE].uid
    run_sweep(outside_of(world), SETTINGS, now=NOW + timedelta(minutes=1))
    assert world.records.keys() == {CONTROL_PLANE, *WORKERS}


def test_a_machine_without_a_record_comes_before_those_with_an_old_one() -> None:
    world = a_large_cluster()
    *recorded, new = sorted(WORKERS)
    for worker in recorded:
        world.records[worker] = record(worker, node_uid=EARLIER)
    run_sweep(outside_of(world), SETTINGS, now=NOW)
    assert new in world.records
    assert any(one.node_uid == EARLIER for one in world.records.values())
