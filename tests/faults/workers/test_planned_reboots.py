"""Regrow does not interrupt a reboot or a boot that is only slow, but it repairs in the end."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import UNSCHEDULABLE_TAINT, Condition, Taint
from tests.faults.helpers.driving import run_for
from tests.model.builders import NOW, ONE, WORKERS, machine
from tests.model.worlds import a_cluster, launch

MINUTE = timedelta(minutes=1)


def of_type(instance_type, one=ONE):
    def prepare(world):
        world.instances[one] = replace(world.instances[one], instance_type=instance_type)

    return prepare


def cordoned(at):
    def prepare(world):
        taint = Taint(UNSCHEDULABLE_TAINT, "NoSchedule", time_added=f"{at:%FT%TZ}")
        world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=True, taints=(taint,))

    return prepare


def repairs(world):
    return [what for what, _ in world.effects if what in ("reboot", "replace")]


def gone_silent(prepare, checks_fail):
    world = a_cluster(5, pods_each=0, volumes=False)
    prepare(world)
    world.silent[ONE] = NOW
    if checks_fail:
        world.impaired[ONE] = NOW + 2 * MINUTE
    return world


@pytest.mark.parametrize("checks_fail", [False, True])
@pytest.mark.parametrize(
    "prepare", [of_type("m5.metal"), of_type("m7i.metal-24xl"), cordoned(NOW - MINUTE)]
)
def test_a_reboot_that_may_be_slow_or_planned_gets_half_an_hour(prepare, checks_fail):
    world = gone_silent(prepare, checks_fail)
    run_for(world, 29 * MINUTE)
    assert repairs(world) == []
    run_for(world, 6 * MINUTE)
    assert repairs(world) == ["replace" if checks_fail else "reboot"]


@pytest.mark.parametrize("checks_fail", [False, True])
@pytest.mark.parametrize("prepare", [of_type("m5.large"), cordoned(NOW + MINUTE)])
def test_other_machines_are_repaired_after_the_usual_wait(prepare, checks_fail):
    world = gone_silent(prepare, checks_fail)
    run_for(world, 6 * MINUTE)
    assert repairs(world) == ["replace" if checks_fail else "reboot"]


def test_an_operator_who_cordons_and_reboots_an_unhealthy_machine_is_not_interrupted():
    world = a_cluster(5, pods_each=0, volumes=False)
    down = Condition("Ready", "False", "KubeletNotReady", "PLEG is not healthy", NOW)
    world.nodes[ONE] = replace(world.nodes[ONE], ready=False, conditions=(down,))
    run_for(world, 2 * MINUTE)
    assert ONE in world.repair_records
    cordoned(world.now)(world)
    world.silent[ONE] = world.now
    run_for(world, 20 * MINUTE)
    assert repairs(world) == []


def test_regrows_own_reboot_of_a_metal_machine_gets_half_an_hour_too():
    world = gone_silent(of_type("m5.metal"), checks_fail=False)
    run_for(world, 59 * MINUTE)
    assert repairs(world) == ["reboot"]
    run_for(world, 3 * MINUTE)
    assert repairs(world) == ["reboot", "replace"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("instance_type", "is_given_up"), [("m5.metal", False), ("m5.large", True)]
)
def test_a_metal_worker_may_take_twenty_minutes_to_join(instance_type, is_given_up):
    world, new = a_cluster(2), machine(9)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    launch(world, new)
    of_type(instance_type, new)(world)
    world.mute.add(new)
    run_for(world, 20 * MINUTE)
    world.mute.clear()
    run_for(world, MINUTE)
    assert (("abandon launch", new) in world.effects) is is_given_up
    assert (new in world.nodes) is not is_given_up


@pytest.mark.slow
@pytest.mark.parametrize("weights", [(1,) * 5, (16,) * 5, (16, 16, 4, 4, 4), (4, 4, 16, 16, 16)])
def test_weights_do_not_raise_the_limit_of_machines_that_a_group_may_lack(weights):
    world = a_cluster(5, volumes=False)
    world.sold_out = True
    workers = world.groups[WORKERS]
    members = [replace(one, weight=w) for one, w in zip(workers.members, weights, strict=True)]
    world.groups[WORKERS] = replace(workers, desired=sum(weights), members=tuple(members))
    for one in (ONE, machine(2)):
        world.silent[one] = world.impaired[one] = world.now
        run_for(world, 10 * MINUTE)
    assert repairs(world) == ["replace"]
