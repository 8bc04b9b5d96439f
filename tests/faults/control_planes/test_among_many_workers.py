"""The pass over the control planes reads a large cluster's workers only if something is wrong."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import CONTROL_PLANE_LABEL
from functions.errors import RetryableError
from functions.reconcile.hosts import LARGE
from tests.faults.helpers.driving import one_pass
from tests.model.builders import ONE, machine
from tests.model.worlds import a_cluster, add_worker, interrupt, kill

FIRST = machine(0xC1)


def passed(change):
    world = a_cluster(2, volumes=False, control_planes=3)
    for number in range(0x1000, 0x1000 + LARGE):
        add_worker(world, machine(number))
    world.now += timedelta(hours=7)
    change(world)
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "a test"))
    assert world.violations == []
    return world


def reads_workers(world):
    return any(one.method in ("nodes", "instances") and not one.items for one in world.calls)


def labels(one, labels):
    return lambda world: world.nodes.update({one: replace(world.nodes[one], labels=labels)})


def test_healthy_control_planes_get_their_snapshot_without_a_list_of_the_workers():
    world = passed(lambda world: kill(world, ONE))
    assert len(world.snapshots) == 2
    assert not reads_workers(world)


def test_a_pass_waits_only_once_for_an_api_server_that_hangs():
    def hang(call):
        if call.service == "kubernetes":
            raise RetryableError("the request timed out")

    world = passed(lambda world: setattr(world, "before", hang))
    assert [call.method for call in world.calls].count("static_pods") == 1
    assert [request.attempts for request in world.later] == [1]


def test_a_member_is_removed_only_after_a_read_of_the_whole_cluster():
    world = passed(lambda world: kill(world, FIRST))
    assert ("remove member", FIRST) in world.effects
    assert reads_workers(world)


@pytest.mark.parametrize(
    "change",
    [
        lambda world: world.silent.update({FIRST: world.now - timedelta(minutes=10)}),
        lambda world: interrupt(world, FIRST),
        lambda world: world.nodes.pop(FIRST),
        labels(FIRST, {}),
        labels(ONE, {CONTROL_PLANE_LABEL: ""}),
    ],
    ids=["silent", "interrupted", "no Node", "no label", "a worker has the label"],
)
def test_anything_unusual_needs_the_whole_cluster(change):
    assert reads_workers(passed(change))
