"""No workload is worse off with Regrow than without it, and Regrow still does its work.

`python -m tests.faults.comparison` tries other scenes.
"""

from collections import Counter
from dataclasses import replace

import pytest

from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import NodeSelector
from tests.faults.comparison.judging import harms, omissions, play
from tests.faults.comparison.kubernetes import ZONE
from tests.faults.comparison.playing import MINUTE, Outcome, Play
from tests.faults.comparison.scenes import Event, Kind, Pool, Scene, Worker, Workload
from tests.faults.helpers.zones import A, B

SEEDS_EACH = 10
POOL = Pool("workers", (A, B))
DATABASE = Workload("db", "StatefulSet", (0,), volume="zonal")
WEB = Workload("web", homes=(0,))
TWO_ZONES = Scene((Worker(POOL, A, 4000), Worker(POOL, B, 4000)), (DATABASE, WEB))


@pytest.mark.parametrize("first", range(0, 500, SEEDS_EACH))
def test_random_scenes_cost_no_workload_more_than_doing_nothing(first):
    for seed in range(first, first + SEEDS_EACH):
        verdict = play(seed)
        assert verdict.cause is None, verdict.story


def game_of(scene, kind, *, ends=True):
    return Play(replace(scene, events=(Event(kind, 0, ends),)), with_regrow=True)


def test_a_database_stays_until_the_reboot_that_aws_has_announced():
    outcome = game_of(TWO_ZONES, Kind.AWS_REBOOT, ends=False).run()
    assert outcome.down_s["web"] < outcome.down_s["db"] < 180
    assert any("alert no-place" in line for line in outcome.story)


def test_a_database_that_is_still_starting_is_not_evicted():
    scene = replace(TWO_ZONES, workloads=(replace(DATABASE, starts_s=360), WEB))
    game = game_of(scene, Kind.AWS_REBOOT, ends=False)
    database, now = game.kubernetes.replicas[0], game.world.now
    database.pod, database.runs_from = replace(database.pod, created_at=now), now + 6 * MINUTE
    evicted = [line for line in game.run().story if "evict pod" in line]
    assert ["web" in line for line in evicted] == [True]


def test_a_pod_that_goes_last_is_not_down_while_a_slow_neighbour_ends():
    scene = replace(TWO_ZONES, workloads=(DATABASE, replace(DATABASE, name="slow", ends_s=600)))
    outcome = game_of(scene, Kind.CONDITION).run()
    assert (outcome.rebooted, outcome.down_s["db"] < 180) == ({0}, True)


def test_a_pod_that_stays_for_the_reboot_holds_up_no_other():
    large = Workload("large", homes=(0,), cpu=2000, has_empty_dir=True)
    small, filler = (
        Workload("small", homes=(0, 0), cpu=1000),
        Workload("filler", homes=(1, 2), cpu=2000),
    )
    scene = Scene((Worker(POOL, A, 4000),) * 3, (large, small, filler))
    assert game_of(scene, Kind.CONDITION).run().rebooted == {0}


def test_a_sibling_that_was_pending_before_the_drain_holds_up_no_replacement():
    scene = Scene((Worker(POOL, A, 4000),) * 6, (DATABASE,))
    game = game_of(scene, Kind.CONDITION, ends=False)
    sibling = game.kubernetes._create(DATABASE, 1, B)
    sibling.pending_since = game.world.now - 60 * MINUTE
    sibling.pod = replace(sibling.pod, created_at=sibling.pending_since)
    game.world.volumes.append(Volume(*sibling.pod.claims, NodeSelector.of_labels({ZONE: B}), True))
    assert game.run().replaced == {0}


def test_a_gpu_pool_without_a_spare_gpu_gets_its_reboot():
    pool = replace(POOL, name="gpu", is_tainted=True, gpus=1)
    workers = (Worker(pool, A, 4000), Worker(pool, B, 4000), Worker(POOL, A, 4000))
    scene = Scene(workers, (Workload("model", homes=(0, 1), pool=pool),))
    assert game_of(scene, Kind.CONDITION).run().rebooted == {0}


@pytest.mark.parametrize(("down_s", "count"), [(180, 0), (400, 1)])
def test_a_longer_outage_than_without_regrow_fails_a_scene(down_s, count):
    scene = replace(TWO_ZONES, events=(Event(Kind.REBALANCE, 0),))
    healed = Outcome(down_s=Counter(db=down_s))
    assert len(list(harms(scene, healed, Outcome()))) == count


@pytest.mark.parametrize(("rebooted", "count"), [({0}, 0), (set(), 1)])
def test_a_missing_repair_fails_a_scene(rebooted, count):
    scene = replace(TWO_ZONES, events=(Event(Kind.CONDITION, 0),))
    assert len(list(omissions(scene, Outcome(rebooted=rebooted)))) == count
