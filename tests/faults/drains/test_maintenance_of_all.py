"""EC2 schedules maintenance of many workers for the same hour.
Most of the cluster keeps running."""

from datetime import timedelta

import pytest

from functions.domain.objects.notice import ScheduledEvent
from tests.faults.helpers.driving import run_for
from tests.model.builders import machine
from tests.model.worlds import a_cluster, schedule


@pytest.mark.slow
@pytest.mark.parametrize("workers", [2, 3, 10])
def test_at_least_half_of_the_workers_stay_schedulable_until_all_are_rebooted(workers):
    world = a_cluster(workers)
    begins = world.now + timedelta(hours=2)
    for number in range(1, workers + 1):
        schedule(world, machine(number), begins)
    most_closed = 0
    while world.now < begins:
        run_for(world, timedelta(minutes=5))
        closed = sum(node.unschedulable for node in world.nodes.values())
        most_closed = max(most_closed, closed)
    assert most_closed == workers // 2
    assert {alert.partition(" ")[0] for alert, _ in world.alerts} == {"action-postponed"}


@pytest.mark.parametrize(("retired", "drained"), [(1, 1), (3, 3), (4, 2)])
def test_workers_that_ec2_retires_are_all_drained_if_another_one_stays(retired, drained):
    world = a_cluster(4)
    stops_at = world.now + timedelta(hours=1)
    for number in range(1, retired + 1):
        world.scheduled[machine(number)] = (ScheduledEvent("instance-retirement", stops_at),)
    run_for(world, timedelta(minutes=5))
    cordoned = [node.name for node in world.nodes.values() if node.unschedulable]
    assert cordoned == [machine(number) for number in range(1, drained + 1)]
    assert not set(cordoned) & set(world.pods.values())
