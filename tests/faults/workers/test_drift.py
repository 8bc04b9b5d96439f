"""Drift is repaired only by a rule, and never at the cost of other machines."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import Pause
from functions.domain.objects.resources import DRIFT, Condition, InstanceId
from tests.faults.helpers.node_faults import FORWARDING, MINUTE, OF_MANUAL, RULES, Scene
from tests.faults.helpers.renewals import outdated_cluster
from tests.model.builders import NOW, ONE, WORKERS, machine
from tests.model.worlds import CONTROL_PLANE, CONTROL_PLANES, add_group, add_worker

TWO = machine(2)


def drifted(*arguments, **more):
    scene = Scene(*arguments, **more)
    scene.faults.drift(ONE)
    return scene


def test_by_default_an_alert_names_the_difference():
    scene = drifted({})
    scene.run(7)
    (alert,) = scene.alerts()
    assert FORWARDING in alert
    assert scene.all_repairs() == []


def test_a_rule_drains_and_reboots_the_worker():
    scene = drifted()
    scene.run(6)
    assert scene.all_repairs() == ["cordon", "reboot"]
    assert not scene.world.nodes[ONE].unschedulable
    assert FORWARDING in scene.alerts("rebooting")[0]


def replaced():
    scene = drifted()
    scene.faults.lasting.add(ONE)
    scene.run(12)
    assert scene.repairs() == ["reboot", "replace"]
    assert "restore" not in scene.minutes
    return scene, scene.newest_worker()


@pytest.mark.parametrize(("reason", "repairs"), [("Sysctl", []), ("Swap", ["reboot"])])
def test_regrow_stops_if_the_replacement_drifts_in_the_same_way(reason, repairs):
    scene, new = replaced()
    scene.faults.drift(new, reason)
    scene.run(8)
    assert scene.repairs(new) == repairs
    told = ["Something else configures these machines" in alert for alert in scene.alerts()]
    assert told == [True] * (not repairs)


@pytest.mark.slow
def test_the_stop_lasts_as_long_as_the_drift_and_one_day_more():
    scene, new = replaced()
    scene.faults.drift(new)
    for hours in (0, 20, 20, 20):
        scene.world.now += timedelta(hours=hours)
        scene.run(3)
    scene.faults.end()
    for hours, repairs in ((20, []), (25, ["reboot"])):
        scene.faults.end()
        scene.run(2)
        scene.world.now += timedelta(hours=hours)
        scene.faults.drift(TWO)
        scene.run(4)
        assert (scene.repairs(new), scene.repairs(TWO)) == ([], repairs)


@pytest.mark.slow
@pytest.mark.parametrize("tags", [{}, RULES], ids=["no rule", "rule"])
def test_drift_on_all_machines_repairs_none_and_delays_no_other_repair(tags):
    scene = Scene(tags)
    for one in scene.world.instances:
        scene.faults.drift(one)
    scene.run(7)
    assert scene.all_repairs() == []
    assert scene.world.breakers == {}
    scene.world.silent[TWO] = scene.world.now
    scene.run(5)
    assert scene.tried(TWO)[0] == "restart"


def test_a_blocked_drain_gives_way_to_a_machine_that_is_down():
    scene = drifted()
    scene.world.budgeted.add("web-1-0")
    scene.run(4)
    assert scene.world.nodes[ONE].unschedulable
    scene.world.silent[TWO] = scene.world.now
    scene.run(8)
    assert not scene.world.nodes[ONE].unschedulable
    assert (scene.repairs(ONE), scene.tried(TWO)[:1]) == ([], ["restart"])


@pytest.mark.slow
def test_a_drain_that_stays_blocked_is_given_up_and_tried_again_later():
    scene = drifted()
    scene.world.budgeted.add("web-1-0")
    scene.run(26)
    assert not scene.world.nodes[ONE].has_regrow_marks
    assert "no progress for 20 min" in scene.alerts()[-1]
    scene.world.budgeted.clear()
    for hours, repairs in ((5, []), (1, ["reboot"])):
        scene.world.now += timedelta(hours=hours)
        scene.run(4)
        assert scene.repairs() == repairs


def test_machines_that_drift_in_different_ways_take_turns():
    scene = drifted()
    scene.faults.drift(TWO, "Swap")
    scene.run(10)
    assert scene.all_repairs() == ["cordon", "reboot"] * 2
    assert scene.world.breakers == {}


def test_a_rule_that_is_removed_during_the_drain_ends_it():
    scene = drifted()
    scene.world.budgeted.add("web-1-0")
    scene.run(4)
    scene.world.groups[WORKERS] = replace(scene.world.groups[WORKERS], tags={})
    scene.run(2)
    assert not scene.world.nodes[ONE].has_regrow_marks


@pytest.mark.parametrize(("count", "repairs"), [(1, []), (3, ["reboot"])])
def test_a_control_plane_is_rebooted_only_if_etcd_can_spare_it(count, repairs):
    scene = Scene({f"regrow:condition:{DRIFT}": "after=0 reboot"}, control_planes=count)
    scene.faults.drift(CONTROL_PLANE)
    scene.run(5)
    assert scene.repairs(CONTROL_PLANE) == repairs


@pytest.mark.slow
def test_replacements_end_if_a_tool_changes_a_sysctl_and_a_file_on_each_new_machine():
    """The reboot undoes the sysctl, so the reason then changes to that of the file."""
    scene = Scene(OF_MANUAL)
    world = scene.world
    faults, old = scene.faults, set(world.instances) - {ONE}

    def each():
        for one in [InstanceId(one) for one in world.nodes if one not in old]:
            faults.lasting.add(one)
            faults.drift(one, "Sysctl")
            if world.nodes[one].boot_id.startswith("boot-2026"):
                faults.drifted[one] = ("KubeletConfiguration", faults.drifted[one][1])

    scene.run(150, each)
    assert len(scene.done("replace")) == 1


@pytest.mark.slow
@pytest.mark.parametrize("tags", [{}, OF_MANUAL], ids=["off", "rule"])
def test_drift_in_groups_of_one_opens_no_breaker_for_the_cluster(tags):
    scene = Scene({}, workers=1, control_planes=1)
    world = scene.world
    for number in (2, 3, 4):
        add_group(world, f"pool-{number}", 1)
        world.groups[f"pool-{number}"] = replace(world.groups[f"pool-{number}"], tags=tags)
        add_worker(world, machine(number), group_name=f"pool-{number}")
        scene.faults.drift(machine(number))
    scene.run(4)
    world.silent[ONE] = world.now
    scene.run(40)
    reasons = [one.reason for one in world.breakers.values() if one.until > world.now]
    assert (reasons, scene.done("reboot").count(ONE)) == ([], 1)


@pytest.mark.slow
def test_drift_does_not_delay_the_repair_of_a_dead_host():
    def minutes(tags):
        scene = Scene(tags)
        world = scene.world
        scene.faults.drift(ONE)
        scene.run(2)
        began = world.silent[TWO] = world.impaired[TWO] = world.now
        world.unreachable.add(TWO)
        while not scene.tried(TWO) and world.now - began < 30 * MINUTE:
            scene.drive.step()
        return (world.now - began) / MINUTE

    assert minutes(OF_MANUAL) <= minutes({})


@pytest.mark.slow
def test_a_stale_drift_condition_is_reported_and_blocks_no_other_repair():
    """The agent has stopped repeating it, for example because its baseline is gone."""
    scene = Scene(OF_MANUAL)
    world = scene.world
    old = NOW - 20 * MINUTE
    stale = Condition(DRIFT, "True", "Sysctl", "ip_forward is 0", old, old)
    world.nodes[ONE] = replace(world.nodes[ONE], conditions=(*world.nodes[ONE].conditions, stale))
    scene.faults.agents_report = False
    scene.faults.break_plugin(TWO)
    scene.run(40)
    is_told = any("ip_forward" in text for _, text in world.alerts)
    assert (is_told, scene.repairs(TWO)) == (True, ["reboot"])


@pytest.mark.slow
@pytest.mark.parametrize("tags", [{}, OF_MANUAL], ids=["off", "rule"])
def test_a_paused_machine_with_drift_blocks_no_other_repair(tags):
    scene = Scene(tags)
    world = scene.world
    world.pauses[ONE] = Pause(ONE, NOW + 600 * MINUTE, "I am trying a setting")
    scene.faults.drift(ONE)
    scene.faults.break_plugin(TWO)
    scene.run(40)
    assert scene.repairs(TWO) == ["reboot"]


@pytest.mark.slow
@pytest.mark.parametrize("tags", [{}, OF_MANUAL], ids=["off", "rule"])
def test_drift_of_the_only_control_plane_blocks_no_renewal(tags):
    scene = outdated_cluster()
    world = scene.world
    world.groups[CONTROL_PLANES] = replace(world.groups[CONTROL_PLANES], tags=tags)
    settle = scene.drive.weather

    def weather(_):
        settle(world)
        node = world.nodes[CONTROL_PLANE]
        others = tuple(one for one in node.conditions if one.type != DRIFT)
        drift = Condition(DRIFT, "True", "KubeletConfiguration", "edited", NOW, world.now)
        world.nodes[CONTROL_PLANE] = replace(node, conditions=(*others, drift))

    scene.drive.weather = weather
    scene.run(3 * MINUTE)
    scene.request()
    scene.run(40 * MINUTE)
    assert scene.old_left() == [], scene.renewal
