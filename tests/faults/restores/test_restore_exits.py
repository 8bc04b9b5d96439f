"""Each restore ends, and no way back takes data that the API has served."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.etcd.restore import Obstacle, Stage
from functions.domain.objects.resources import MODE_TAG, InstanceState
from tests.faults.helpers.restores import (
    ASK,
    FIRST,
    MINUTE,
    SECOND,
    SLOWLY,
    SURVIVOR,
    THIRD,
    Cluster,
    two_survivors,
)
from tests.model.worlds import CONTROL_PLANES


def in_stage(stage: Stage) -> Cluster:
    cluster = two_survivors(Cluster.of(5, SURVIVOR))
    cluster.world.disks.work_takes = SLOWLY
    cluster.run_until(lambda: cluster.stage is stage)
    return cluster


def silent_until(stage: Stage) -> Cluster:
    cluster = in_stage(Stage.RESTORING)
    cluster.world.disks.cut_off.add(FIRST)
    cluster.run_until(lambda: cluster.stage is stage)
    cluster.world.disks.cut_off.clear()
    return cluster


@pytest.mark.slow
def test_an_etcd_whose_api_was_started_by_hand_gets_no_thaw() -> None:
    cluster = silent_until(Stage.THAWING)
    disks, served = cluster.world.disks, cluster.data_of(FIRST).cluster
    disks.start_api_by_hand(cluster.world, FIRST)
    cluster.run_until(lambda: cluster.stage is Stage.DONE)
    assert "thawing" not in {request.phase for _, request in disks.sent}
    assert cluster.data_of(FIRST).cluster == served


@pytest.mark.slow
@pytest.mark.parametrize("returns_in", [Stage.THAWING, Stage.FAILED])
def test_an_etcd_that_never_served_is_undone_and_can_be_restored_again(returns_in: Stage) -> None:
    cluster = silent_until(returns_in)
    cluster.run(2 * MINUTE)
    assert cluster.stage is Stage.FAILED
    assert "do not answer: ." not in str(cluster.world.alerts)
    assert cluster.ask().survivors == (FIRST, SECOND)
    cluster.recover()


@pytest.mark.parametrize("how", ["stop", "observe"])
@pytest.mark.parametrize(
    ("stage", "end"),
    [
        (Stage.WAITING, "restore-cancelled"),
        (Stage.FREEZING, "restore-failed"),
        (Stage.RESTORING, "restore-failed"),
        (Stage.STARTING_API, "restore-finished"),
    ],
)
def test_a_stopped_restore_is_undone_until_the_api_starts(how: str, stage: Stage, end: str) -> None:
    cluster = in_stage(stage)
    world = cluster.world
    if how == "stop":
        cluster.command(stop=True)
    else:
        group = world.groups[CONTROL_PLANES]
        world.groups[CONTROL_PLANES] = replace(group, tags={**group.tags, MODE_TAG: "observe"})
    cluster.run_until(lambda: end in cluster.alerts)
    assert world.disks.of[FIRST].runs_api
    assert world.disks.of[SECOND].runs_etcd == (stage is not Stage.STARTING_API)
    assert cluster.done("replace") + cluster.done("stop") == []


@pytest.mark.slow
@pytest.mark.parametrize("state", [InstanceState.STOPPED, InstanceState.TERMINATED])
def test_after_a_stop_only_the_operator_begins_another_restore(state: InstanceState) -> None:
    cluster = Cluster.of(3, SURVIVOR)
    assert cluster.command(stop=True)["restore"] is None
    cluster.lose(SECOND, THIRD, state=state)
    cluster.run_until(lambda: cluster.stage is Stage.WAITING)
    cluster.command(stop=True)
    cluster.run(6 * MINUTE)
    cluster.assert_untouched()
    assert cluster.obstacle is Obstacle.STOPPED
    cluster.ask()
    cluster.recover()


@pytest.mark.parametrize("cause", ["half joined", "stopped", "system status check"])
def test_a_replacement_that_cannot_take_the_snapshot_is_named_with_a_way_out(cause: str) -> None:
    cluster = Cluster.of(1, ASK)
    world = cluster.world
    cluster.lose(FIRST)
    cluster.run(MINUTE)
    (new,) = (one.id for one in world.groups[CONTROL_PLANES].members if one.pending)
    if cause == "half joined":
        world.disks.of[new].data = cluster.data_of(FIRST)
    elif cause == "stopped":
        world.instances[new] = replace(world.instances[new], state=InstanceState.STOPPED)
    else:
        cluster.break_hosts(new)
    refused = cluster.command(dry_run=True)["refused"]
    assert cause in refused["reason"]
    assert refused["lifted_by"].endswith(f"terminate-instances --instance-ids {new}")
    world.instances[new] = replace(world.instances[new], state=InstanceState.TERMINATED)
    cluster.run(3 * MINUTE)
    cluster.ask()
    cluster.recover()
