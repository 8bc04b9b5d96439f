"""Nodes that Regrow does not manage, such as those of Karpenter, take pods too."""

from datetime import timedelta

import pytest

from functions.domain.disruption.zones import ShiftKind
from functions.domain.objects.notice import ScheduledEvent
from functions.domain.objects.resources import CONTROL_PLANE_LABEL, Taint
from tests.faults.helpers.driving import run_for
from tests.faults.helpers.zones import A, B, ZonalCluster, shift_of_another
from tests.model.builders import ONE, WORKERS, instance, machine, node
from tests.model.worlds import a_cluster, schedule

THEIRS = machine(0x777)


def add_node_of_others(world, id_=THEIRS, **changes):
    world.instances[id_] = instance(id_, tags={})
    added = node(id_, **changes)
    world.nodes[added.name] = added


def retire(world, *machines):
    event = ScheduledEvent("instance-retirement", world.now + timedelta(hours=1))
    world.scheduled |= dict.fromkeys(machines, (event,))
    run_for(world, timedelta(minutes=5))


@pytest.mark.parametrize(
    ("changes", "is_drained"),
    [
        ({}, True),
        ({"name": "no-cloud-provider", "provider_id": ""}, True),
        ({"taints": (Taint("spot", "PreferNoSchedule"),)}, True),
        ({"taints": (Taint("karpenter.sh/disrupted", "NoSchedule"),)}, False),
        ({"labels": {CONTROL_PLANE_LABEL: ""}}, False),
        ({"unschedulable": True}, False),
        ({"ready": False}, False),
    ],
    ids=str,
)
def test_the_only_worker_is_drained_if_a_node_of_others_takes_pods(changes, is_drained):
    world = a_cluster(1)
    add_node_of_others(world, **changes)
    retire(world, ONE)
    assert world.nodes[ONE].unschedulable is is_drained
    assert any("0 of 1 workers" in text for _, text in world.alerts) is not is_drained


def test_a_node_of_others_that_ec2_retires_too_takes_no_pods():
    world = a_cluster(1)
    add_node_of_others(world)
    retire(world, ONE, THEIRS)
    assert not world.nodes[ONE].unschedulable


@pytest.mark.parametrize(("others", "drained"), [(0, 2), (2, 3), (4, 4)])
def test_half_of_all_nodes_stay_schedulable_before_a_reboot(others, drained):
    world = a_cluster(4)
    for number in range(others):
        add_node_of_others(world, machine(0x700 + number))
    for number in range(1, 5):
        schedule(world, machine(number), world.now + timedelta(hours=1))
    run_for(world, timedelta(minutes=15))
    assert sum(one.unschedulable for one in world.nodes.values()) == drained


@pytest.mark.parametrize(("zone", "is_cordoned"), [(B, True), (A, False), (None, False)])
def test_a_shifted_zone_is_cordoned_if_others_have_a_node_elsewhere(zone, is_cordoned):
    cluster = ZonalCluster(1)
    (worker,) = cluster.workers
    add_node_of_others(cluster.world, labels={"topology.kubernetes.io/zone": zone} if zone else {})
    shift_of_another(cluster.world, WORKERS, A, ShiftKind.OPERATOR)
    cluster.run(timedelta(minutes=3))
    assert cluster.world.nodes[worker].unschedulable is is_cordoned
