"""A worker's successor is launched first, and a pod without a place serves until it is there."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import LAUNCH_PROCESS
from functions.domain.policy.stage_tags import tags_to_heal
from functions.errors import RetryableError
from tests.faults.comparison.playing import Play
from tests.faults.comparison.scenes import Event, Kind, Pool, Scene, Worker, Workload
from tests.faults.helpers.drains import seconds, with_pod
from tests.faults.helpers.driving import Drive, run_for
from tests.faults.helpers.zones import A, B
from tests.model.builders import NOW, ONE, SETTINGS, TARGET_GROUP, WORKERS, machine, pause
from tests.model.worlds import a_cluster, interrupt, listed_as

POOL = Pool("workers", (A, B))
WEB = Workload("web", homes=(0,), cpu=3000, starts_s=5, ends_s=30)
FILLER = Workload("filler", homes=(1, 2), cpu=3000)
FULL = Scene((Worker(POOL, A, 4000), Worker(POOL, B, 4000), Worker(POOL, B, 4000)), (WEB, FILLER))


def game_of(kind, **changes):
    scene = replace(FULL, **{"events": (Event(kind, 0, ends=False),), "joins_s": 30} | changes)
    return Play(scene, with_regrow=True)


def when(outcome, what):
    """Return the second of the first line of the story that has these words."""
    hours, minutes, seconds = (
        next(line for line in outcome.story if what in line).split()[0].split(":")
    )
    return 3600 * int(hours) + 60 * int(minutes) + float(seconds)


@pytest.mark.parametrize("holds_launches", [True, False])
@pytest.mark.parametrize("has_autoscaler", [True, False])
@pytest.mark.parametrize("kind", [Kind.SPOT, Kind.REPLACE, Kind.RETIREMENT])
def test_a_lost_worker_in_a_full_cluster_costs_one_pod_start(kind, has_autoscaler, holds_launches):
    outcome = game_of(kind, has_autoscaler=has_autoscaler, holds_launches=holds_launches).run()
    assert outcome.down_s["web"] == WEB.starts_s
    assert outcome.wrong_sizes == set()


def test_a_pod_gets_its_grace_period_if_the_successor_is_too_late():
    outcome = game_of(Kind.SPOT, joins_s=240).run()
    assert 60 <= when(outcome, "evict pod") - when(outcome, "cordon") <= 110 - WEB.ends_s


@pytest.mark.parametrize(("kind", "within_s"), [(Kind.SCALE_IN, 0), (Kind.REPLACE, 62)])
def test_a_pod_goes_if_no_successor_comes_so_that_an_autoscaler_sees_it(kind, within_s):
    outcome = game_of(kind, is_sold_out=True).run()
    assert when(outcome, "evict pod") - when(outcome, "cordon") <= within_s


@pytest.mark.parametrize("repair", [True, False])
def test_a_worker_is_replaced_before_its_retirement_only_if_its_repair_allows(repair):
    game = game_of(Kind.RETIREMENT, settings="defaults")
    group = game.world.groups[POOL.name]
    game.world.groups[POOL.name] = replace(group, tags=group.tags | tags_to_heal(repair=repair))
    assert bool(game.run().replaced) is repair


@pytest.mark.parametrize(("zones", "replaced"), [((A,), {0}), ((A, B), set())])
def test_a_repair_counts_on_the_successor_for_a_volume_only_in_a_group_of_one_zone(zones, replaced):
    database = replace(WEB, kind="StatefulSet", volume="zonal")
    workers = (Worker(Pool("workers", zones), A, 4000),) * 3
    outcome = game_of(Kind.CONDITION, workers=workers, workloads=(database, FILLER)).run()
    assert outcome.replaced == replaced


@pytest.mark.slow
def test_a_replacement_that_regrow_has_chosen_pages_and_holds_the_pod_while_no_successor_comes():
    game = game_of(Kind.CONDITION, joins_s=3 * 3600, holds_launches=False)
    outcome = game.run()
    down_s = outcome.down_s["web"]
    game._run_until(game.world.now + timedelta(hours=3))
    assert 600 <= when(outcome, "alert no-successor") - when(outcome, "Regrow: replace") <= 660
    assert outcome.down_s["web"] == down_s + WEB.starts_s
    assert ONE not in game.world.nodes


def with_outage(game, method, from_s, for_s):
    usual, begins = game.world.before, game.world.now + timedelta(seconds=60 + from_s)

    def before(call):
        if call.method == method and 0 <= (game.world.now - begins).total_seconds() < for_s:
            raise RetryableError("504")
        usual(call)

    game.world.before = before
    return game


@pytest.mark.parametrize(
    ("kind", "method", "from_s"),
    [
        (Kind.SPOT, "spot_interruptions", 0),
        (Kind.SPOT, "own_hooks", 0),
        (Kind.SPOT, "nodes", 10),
        (Kind.REPLACE, "nodes", 10),
        (Kind.RETIREMENT, "nodes", 30),
    ],
)
def test_a_pod_keeps_waiting_for_the_successor_if_a_read_fails(kind, method, from_s):
    assert with_outage(game_of(kind), method, from_s, 4).run().down_s["web"] == WEB.starts_s


def test_a_worker_that_is_replaced_during_a_drain_for_maintenance_waits_for_its_successor():
    game = game_of(Kind.AWS_REBOOT)
    game._after(timedelta(minutes=6), lambda: game._replace(ONE, False))
    assert game.run().down_s["web"] == WEB.starts_s


def test_a_worker_is_drained_before_its_retirement_although_its_group_refuses_to_terminate_it():
    game = game_of(Kind.RETIREMENT, workloads=(WEB, FILLER, Workload("small", homes=(0,))))
    outcome = with_outage(game, "terminate_for_replacement", 0, 3600).run()
    assert when(outcome, "evict pod") - when(outcome, "cordon") < 30


@pytest.mark.parametrize(("desired", "replaced"), [(3, {0}), (2, set())])
def test_a_repair_counts_on_no_successor_if_the_group_would_launch_none(desired, replaced):
    game = game_of(Kind.CONDITION)
    game._change(POOL.name, desired=desired)
    assert game.run().replaced == replaced


@pytest.mark.parametrize(("target_groups", "replaced"), [((), {0}), ((TARGET_GROUP,), set())])
def test_a_repair_does_not_hold_a_host_port_outside_its_load_balancer(target_groups, replaced):
    game = game_of(Kind.CONDITION, workloads=(replace(WEB, has_host_port=True), FILLER))
    game._change(POOL.name, target_groups=target_groups)
    assert game.run().replaced == replaced


def test_an_empty_spot_worker_runs_until_its_interruption():
    world = with_pod()
    interrupt(world, ONE)
    at = seconds(world, 3)
    assert at["report"] == 0
    assert at.get("complete hook", 120) >= 120


def change_group(world, **changes):
    world.groups[WORKERS] = replace(world.groups[WORKERS], **changes)


def fail(method):
    def before(call):
        if call.method == method:
            raise RetryableError("Throttling")

    return lambda world: setattr(world, "before", before)


@pytest.mark.parametrize(
    "obstacle",
    [
        None,
        lambda world: world.hooks.update({WORKERS: ()}),
        lambda world: change_group(world, suspended_processes=frozenset({LAUNCH_PROCESS})),
        lambda world: interrupt(world, ONE, "stop"),
        lambda world: listed_as(world, ONE, "Terminating:Wait"),
        fail("spot_interruptions"),
        fail("own_hooks"),
        fail("terminate"),
    ],
)
def test_the_drain_goes_on_if_no_successor_can_be_launched(obstacle):
    world = with_pod()
    interrupt(world, ONE)
    if obstacle:
        obstacle(world)
    at = seconds(world, 1)
    assert ("report" in at) is (obstacle is None)
    assert at["cordon"] == at["evict pod"] == 0
    assert world.effects[0][0] == "cordon"


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_a_spot_notice_that_ec2_does_not_confirm_terminates_nothing(is_confirmed):
    world = with_pod()
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=interrupt(world, ONE)))
    if not is_confirmed:
        world.interrupted.clear()
    run_for(world, timedelta(minutes=1))
    assert (("report", ONE) in world.effects) is is_confirmed


@pytest.mark.parametrize("is_paused", [True, False])
def test_a_pause_stops_the_launch_of_a_successor(is_paused):
    world = with_pod()
    interrupt(world, ONE)
    if is_paused:
        world.pauses[pause().subject] = pause()
    assert ("report" in seconds(world, 1)) is not is_paused


def test_in_a_storm_only_fifty_workers_get_an_early_successor():
    world = a_cluster(60, pods_each=0, volumes=False)
    for one in map(machine, range(1, 61)):
        world.passes.append(ReconcileRequest(one, "Spot", notice=interrupt(world, one)))
    run_for(world, timedelta(seconds=20))
    assert sum(what == "report" for what, _ in world.effects) == 50


@pytest.mark.parametrize(("interrupted", "launched_s"), [(2, 0), (3, 4)])
def test_the_first_worker_of_a_burst_lets_the_others_be_cordoned_first(interrupted, launched_s):
    world = with_pod(workers=5)
    for number in range(1, interrupted + 1):
        interrupt(world, machine(number))
    world.passes.append(ReconcileRequest(ONE, "Spot", notice=world.interrupted[ONE]))
    drive = Drive(world, SETTINGS, sweeps=False)
    while ("report", ONE) not in world.effects:
        drive.step()
    assert world.now - NOW == timedelta(seconds=launched_s)
