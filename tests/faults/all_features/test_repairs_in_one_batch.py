"""Ten repairs in one batch share a read of the cluster, and keep every limit."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.policy.repair_policy import REPAIR_SILENT_TAG
from functions.reconcile.hosts import LARGE
from tests.faults.helpers.driving import deliver_batch
from tests.faults.helpers.unhealthy_workers import AT_ONCE, MINUTE, SECOND
from tests.model.builders import SETTINGS, WORKERS, machine
from tests.model.fakes import outside_of
from tests.model.in_turn import InTurn
from tests.model.worlds import a_cluster, add_worker

TEN = [machine(number) for number in range(1, 11)]


class Batch:
    """Ten workers whose repair is due. No limit binds, unless the test lowers it."""

    def __init__(self, action, *, workers=20, at_once=10, pool=InTurn, **limits):
        self.world = world = a_cluster(min(workers, 20), pods_each=1, volumes=False)
        for number in range(0x1000, 0x1000 + workers - 20):
            add_worker(world, machine(number))
        tags = {REPAIR_SILENT_TAG: f"{action}=420", **AT_ONCE}
        world.groups[WORKERS] = replace(world.groups[WORKERS], desired=workers, tags=tags)
        loose = {"group_floor": 100, "zone_percent": 101, "cluster_percent": 101}
        chosen = replace(SETTINGS.policy.limits, **loose | {"replaced_an_hour": 10} | limits)
        policy = replace(SETTINGS.policy, limits=chosen)
        self.settings = replace(SETTINGS, max_in_flight=at_once, policy=policy)
        self.ports = replace(outside_of(world), thread_pool=pool)
        world.silent |= dict.fromkeys(TEN, world.now)
        world.now += 10 * MINUTE

    def run(self, machines=TEN):
        self.world.now += SECOND
        self.world.calls.clear()
        self.world.passes.clear()
        requests = [ReconcileRequest(one, "a check") for one in machines]
        assert deliver_batch(self.world, requests, self.ports, self.settings) == {}

    def run_until_idle(self):
        self.run()
        while self.world.passes:
            self.run([request.instance for request in self.world.passes])

    def did(self, action):
        return [whom for what, whom in self.world.effects if what == action]

    @property
    def reads(self):
        return sum(call.method == "repair_records" for call in self.world.calls)


POOLS = pytest.mark.parametrize("pool", [InTurn, ThreadPoolExecutor])
SIZES = pytest.mark.parametrize("workers", [20, pytest.param(LARGE + 1, marks=pytest.mark.slow)])
ACTIONS = pytest.mark.parametrize("action", ["reboot", "replace"])


@POOLS
def test_ten_silent_workers_are_rebooted_after_one_read(pool):
    batch = Batch("reboot", pool=pool)
    batch.run()
    assert (sorted(batch.did("reboot")), batch.reads) == (TEN, 1)


@POOLS
@SIZES
@ACTIONS
@pytest.mark.parametrize("limit", [1, 3])
def test_no_more_machines_are_under_repair_than_allowed(action, limit, workers, pool):
    batch = Batch(action, workers=workers, at_once=limit, pool=pool)
    batch.run_until_idle()
    assert len(batch.did(action)) == limit


@POOLS
def test_a_reboot_without_a_slot_counts_against_the_limit_too(pool):
    """The table's slots alone would let three more begin."""
    batch = Batch("reboot", at_once=3, pool=pool)
    batch.run(TEN[:2])
    batch.world.taken_down.clear()
    batch.run(TEN[2:])
    assert len(batch.did("reboot")) == 3


@POOLS
@SIZES
@pytest.mark.parametrize("limit", [0, 3, 10])
def test_no_more_machines_are_replaced_in_an_hour_than_allowed(limit, workers, pool):
    batch = Batch("replace", workers=workers, pool=pool, replaced_an_hour=limit)
    batch.run_until_idle()
    assert len(batch.did("replace")) == limit


@pytest.mark.slow
@POOLS
@ACTIONS
@pytest.mark.parametrize(
    ("opens", "stays_closed"),
    [
        ({"group_floor": 9}, {"group_floor": 10}),
        ({"cluster_percent": 47}, {"cluster_percent": 48}),
        ({"zone_percent": 47}, {"zone_percent": 100}),
    ],
)
def test_an_open_circuit_breaker_stops_all_ten(action, opens, stays_closed, pool):
    stopped, free = Batch(action, pool=pool, **opens), Batch(action, pool=pool, **stays_closed)
    stopped.run()
    free.run()
    assert (stopped.did(action), stopped.reads) == ([], 1)
    assert free.did(action)


@POOLS
def test_each_replacement_has_a_read_of_its_own(pool):
    batch = Batch("replace", pool=pool)
    batch.run()
    methods = [call.method for call in batch.world.calls]
    order = [one for one in methods if one in ("repair_records", "terminate_for_replacement")]
    assert order == 10 * ["repair_records", "terminate_for_replacement"]


@pytest.mark.slow
def test_in_a_large_cluster_the_second_replacement_goes_into_the_next_batch():
    batch = Batch("replace", workers=LARGE + 1)
    batch.run()
    assert (batch.did("replace"), batch.reads) == (TEN[:1], 1)
    assert [request.instance for request in batch.world.passes] == TEN[1:]


@pytest.mark.slow
def test_a_repair_that_comes_second_loses_none_of_its_notices():
    batch = Batch("replace", workers=LARGE + 1)
    world, (first, second) = batch.world, TEN[:2]
    world.instances[second] = replace(world.instances[second], is_spot=True)
    maintenance = Notice(Cause.MAINTENANCE, "system-reboot", world.now, world.now + 9000 * MINUTE)
    rebalance = Notice(Cause.REBALANCE, "rebalance", world.now, world.now + 60 * MINUTE)
    requests = [ReconcileRequest(first, "AWS", notice=maintenance)]
    requests += [ReconcileRequest(second, "AWS", notice=one) for one in (maintenance, rebalance)]
    assert deliver_batch(world, requests, batch.ports, batch.settings) == {}
    assert rebalance in (world.nodes[second].notice, *(one.notice for one in world.passes))


@pytest.mark.parametrize(("late_s", "reboots"), [(1, 10), (2, 1)])
def test_a_pass_that_comes_late_sees_a_circuit_breaker_that_has_opened(late_s, reboots):
    batch = Batch("reboot", group_floor=10)
    world = batch.world

    def another_fails(call):
        if call.method == "reboot" and len(batch.did("reboot")) == 1:
            world.silent[machine(11)] = world.now - 10 * MINUTE
            world.now += late_s * SECOND

    world.after = another_fails
    batch.run()
    assert len(batch.did("reboot")) == reboots
