"""Each wait of a drain has a purpose, and ends in time for the pods' grace periods."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import (
    CONTROL_PLANE_LABEL,
    Condition,
    InstanceState,
    Pod,
    Taint,
    Toleration,
)
from functions.domain.policy.drain_policy import OnDeadline, PodRule
from functions.domain.policy.repair_policy import REPAIR_SILENT_TAG
from functions.errors import ConfigurationError
from tests.faults.helpers.drains import alert_about_pods, seconds, with_pod
from tests.model.builders import NOW, ONE, TARGET_GROUP, WORKERS
from tests.model.worlds import CONTROL_PLANE, interrupt, let_go, schedule

KEPT = {"opt_out_annotation": "regrow.dev/do-not-evict=true"}


def test_a_dead_host_is_released_without_a_wait_for_budgets_or_requests_and_without_advice():
    world = with_pod()
    world.budgeted.add("web")
    world.requests_take = timedelta(minutes=5)
    world.silent[ONE] = world.impaired[ONE] = NOW
    at = seconds(world, 5)
    assert at["complete hook"] - at["replace"] <= 12
    steps = [what for what, _ in world.effects]
    assert steps.index("delete pod") < steps.index("complete hook")
    assert "REGROW_" not in alert_about_pods(world)


@pytest.mark.parametrize("is_silent", [True, False])
def test_a_budget_holds_no_pod_of_a_silent_instance_that_shuts_down(is_silent):
    world = with_pod()
    world.budgeted.add("web")
    if is_silent:
        world.silent[ONE] = NOW
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    assert ("delete pod" in seconds(world, 1)) is is_silent


def test_a_budget_still_counts_on_a_silent_machine_that_only_has_maintenance():
    world = with_pod()
    world.budgeted.add("web")
    world.silent[ONE] = NOW
    schedule(world, ONE, NOW + timedelta(minutes=30))
    assert set(seconds(world, 5)) == {"cordon", "deregister"}


@pytest.mark.parametrize(("checks_fail", "waits_s"), [(True, 40), (False, 180)])
def test_a_scale_in_waits_for_a_silent_kubelet_only_while_it_may_return(checks_fail, waits_s):
    world = with_pod()
    world.budgeted.add("web")
    world.silent[ONE] = NOW
    if checks_fail:
        world.impaired[ONE] = NOW
    let_go(world, ONE)
    assert waits_s <= seconds(world, 4)["complete hook"] <= waits_s + 12


def test_pods_that_a_broken_runtime_cannot_end_do_not_hold_the_replacement():
    world = with_pod(is_terminating=True, deletion_deadline=NOW)
    down = Condition("Ready", "False", "KubeletNotReady", "container runtime is down", NOW)
    world.nodes[ONE] = replace(world.nodes[ONE], ready=False, conditions=(down,))
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={REPAIR_SILENT_TAG: "replace"})
    at = seconds(world, 5)
    assert at["complete hook"] - at["replace"] <= 12
    assert "REGROW_" not in alert_about_pods(world)


def test_a_slow_shutdown_of_a_dead_host_causes_no_alert():
    world = with_pod(is_terminating=True, deletion_deadline=NOW)
    world.silent[ONE] = NOW
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    assert "cordon" in seconds(world, 3)
    assert world.alerts == []


def test_budgets_hold_the_reboot_of_a_node_that_is_not_ready_for_two_minutes():
    world = with_pod()
    world.budgeted.add("web")
    down = Condition("Ready", "False", "KubeletNotReady", "PLEG is not healthy", NOW)
    world.nodes[ONE] = replace(world.nodes[ONE], ready=False, conditions=(down,))
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={REPAIR_SILENT_TAG: "reboot"})
    at = seconds(world, 7)
    assert 120 <= at["reboot"] - at["cordon"] <= 125


@pytest.mark.parametrize("grace_s", [30, 60, 600])
@pytest.mark.parametrize(
    ("fields", "drain"),
    [
        (KEPT, {}),
        ({"owner": None}, {"unmanaged": PodRule.KEEP}),
        ({"local_data": True}, {"local_data": PodRule.KEEP}),
    ],
)
def test_a_kept_pod_gets_its_grace_period_before_a_spot_interruption(fields, drain, grace_s):
    world = with_pod(grace_period=timedelta(seconds=grace_s), **fields)
    interrupt(world, ONE)
    last_moment = max(0, 110 - grace_s)
    assert last_moment - 15 <= seconds(world, 3, **drain)["evict pod"] <= last_moment
    assert (world.lost, world.alerts) == ([], [])


def test_neither_priorities_nor_open_requests_cost_a_pod_its_grace_period():
    world = with_pod(grace_period=timedelta(seconds=90), priority=1000)
    world.pods[Pod("default", "low", "uid-of-low", False, owner="rs")] = ONE
    world.budgeted.add("low")
    world.requests_take = timedelta(minutes=5)
    interrupt(world, ONE)
    assert seconds(world, 3, by_priority=True)["evict pod"] <= 20


def test_a_kept_pod_gets_its_grace_period_before_the_deadline_of_a_hook():
    world = with_pod(**KEPT)
    let_go(world, ONE)
    at = seconds(world, 6, deadline=timedelta(minutes=5))
    assert 255 <= at["evict pod"] <= 270
    assert world.alerts == []


def test_a_kept_pod_is_asked_to_stop_when_its_instance_shuts_down():
    world = with_pod(**KEPT)
    world.instances[ONE] = replace(world.instances[ONE], state=InstanceState.SHUTTING_DOWN)
    assert seconds(world, 1)["evict pod"] == 0


@pytest.mark.parametrize(("owner", "is_evicted"), [(None, False), ("rs", True)])
def test_a_kept_pod_without_a_controller_stays_for_a_reboot_that_it_survives(owner, is_evicted):
    world = with_pod(owner=owner, **KEPT)
    schedule(world, ONE, NOW + timedelta(minutes=5))
    assert ("evict pod" in seconds(world, 4.7)) is is_evicted


@pytest.mark.parametrize(
    ("leaves", "drain", "advice"),
    [
        (let_go, {"deadline": timedelta(minutes=1)}, "REGROW_DRAIN_DEADLINE_S"),
        (interrupt, {}, "REGROW_DRAIN_OVERDUE"),
    ],
)
def test_the_alert_about_a_blocked_pod_names_the_setting_that_would_have_helped(
    leaves, drain, advice
):
    world = with_pod()
    world.budgeted.add("web")
    leaves(world, ONE)
    seconds(world, 3, on_deadline=OnDeadline.RELEASE, **drain)
    assert alert_about_pods(world).count("REGROW_") == 1
    assert advice in alert_about_pods(world)


def test_no_setting_is_advised_for_a_pod_that_was_asked_in_time_and_is_slow():
    world = with_pod(is_terminating=True, deletion_deadline=NOW + timedelta(minutes=9))
    interrupt(world, ONE)
    seconds(world, 3, on_deadline=OnDeadline.DELETE)
    assert "REGROW_" not in alert_about_pods(world)


@pytest.mark.parametrize(
    ("fields", "desired", "ends"),
    [
        ({}, 0, True),
        ({}, 1, False),
        ({"may_finish": True}, 0, False),
        (KEPT, 0, False),
        ({"tolerations": (Toleration(CONTROL_PLANE_LABEL, "NoSchedule"),)}, 0, False),
    ],
)
def test_a_budget_stops_counting_when_its_pod_has_nowhere_to_go(fields, desired, ends):
    world = with_pod(workers=1, **fields)
    taints = (Taint(CONTROL_PLANE_LABEL, "NoSchedule"),)
    world.nodes[CONTROL_PLANE] = replace(world.nodes[CONTROL_PLANE], taints=taints)
    world.budgeted.add("web")
    let_go(world, ONE)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=desired)
    world.sold_out = True
    at = seconds(world, 7)
    assert ("complete hook" in at) is ends
    assert 300 <= at.get("delete pod", 300) <= at.get("complete hook", 300)
    assert [name for name, _ in world.alerts] == ["no-ready-worker"] * desired


def behind_a_controller():
    world = with_pod()
    world.groups[WORKERS] = replace(world.groups[WORKERS], target_groups=())
    let_go(world, ONE)
    return world


def test_a_machine_is_released_when_a_controllers_load_balancer_has_drained_it():
    def controller(world):
        if (ONE, TARGET_GROUP) in world.targets and world.now >= NOW + timedelta(seconds=10):
            world.targets.remove((ONE, TARGET_GROUP))
            world.requests_end[ONE, TARGET_GROUP] = NOW + timedelta(seconds=200)

    at = seconds(behind_a_controller(), 5, controller)
    assert at["evict pod"] == 0
    assert 200 <= at["complete hook"] <= 210


def test_a_registration_that_nobody_removes_holds_a_machine_for_a_minute():
    assert 60 <= seconds(behind_a_controller(), 2)["complete hook"] <= 70
    unregistered = behind_a_controller()
    unregistered.targets.remove((ONE, TARGET_GROUP))
    assert seconds(unregistered, 2)["complete hook"] <= 5


def test_load_balancers_that_cannot_be_read_hold_a_machine_for_a_minute():
    def deny(call):
        if call.method == "targets_in_vpc":
            raise ConfigurationError("AccessDenied")

    world = behind_a_controller()
    world.targets.remove((ONE, TARGET_GROUP))
    world.before = deny
    assert 60 <= seconds(world, 2)["complete hook"] <= 70
