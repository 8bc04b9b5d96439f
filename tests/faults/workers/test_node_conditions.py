"""A repair for a condition costs no more than the fault: the Node is drained before its reboot."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import Pod
from functions.domain.policy.drain_policy import OnDeadline
from functions.domain.policy.repair_policy import CONDITIONS_TAG, REPAIR_SILENT_TAG
from functions.errors import RetryableError
from tests.faults.helpers.driving import at
from tests.faults.helpers.unhealthy_workers import AT_ONCE, GPU, Faulty
from tests.model.builders import NOW, ONE, SETTINGS, TARGET_GROUP, WORKERS, machine
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANE, let_go, serve

LISTED = {CONDITIONS_TAG: GPU, REPAIR_SILENT_TAG: "reboot=420 replace"}


REBOOTED = ["cordon", "deregister", "evict pod", "evict pod", "reboot", "register", "restore"]


@pytest.mark.parametrize(("tags", "wait_s"), [(AT_ONCE, 0), (LISTED, 180)])
def test_a_ready_node_is_drained_rebooted_and_takes_pods_again_when_it_is_back(tags, wait_s):
    faulty = Faulty(tags)
    assert faulty.run(10) == REBOOTED
    assert wait_s <= faulty.seconds["cordon"] <= wait_s + 10
    assert 100 <= faulty.seconds["restore"] - faulty.seconds["reboot"] <= 125
    node = faulty.world.nodes[ONE]
    assert (node.unschedulable, node.annotations, node.labels) == (False, {}, {})
    assert (ONE, TARGET_GROUP) in faulty.world.targets
    assert faulty.alerts == ["rebooting"]
    assert [reason for _, reason in faulty.world.events] == ["Draining", "Rebooted", "Restored"]


def test_a_budget_that_outlasts_the_deadline_stops_the_drain_for_six_hours():
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    assert "reboot" not in faulty.run(65)
    assert (faulty.alerts, faulty.world.nodes[ONE].unschedulable) == (["drain-stopped"], False)
    assert "default/web-1-0" in faulty.world.alerts[-1][1]
    faulty.world.budgeted.clear()
    assert faulty.run(5).count("cordon") == 1
    faulty.world.now += timedelta(hours=6)
    assert "reboot" in faulty.run(5)


def test_a_stopped_repair_does_not_delay_the_reboot_of_a_node_that_is_not_ready():
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    assert "reboot" not in faulty.run(65)
    faulty.world.nodes[ONE] = replace(faulty.world.nodes[ONE], ready=False)
    assert "reboot" in faulty.run(10)


def test_the_setting_to_delete_overdue_pods_also_ends_the_drain_for_a_reboot():
    faulty = Faulty()
    drain = replace(SETTINGS.drain, deadline=timedelta(minutes=5), on_deadline=OnDeadline.DELETE)
    faulty.settings = replace(SETTINGS, policy=replace(SETTINGS.policy, drain=drain))
    faulty.world.budgeted.add("web-1-0")
    assert "reboot" in faulty.run(7)
    assert 300 <= faulty.seconds["delete pod"] <= faulty.seconds["reboot"]


def test_a_pod_that_hangs_in_the_kernel_does_not_hold_the_reboot():
    faulty = Faulty()
    hung = Pod("db", "hung", "uid-hung", False, is_terminating=True, deletion_deadline=NOW)
    faulty.world.pods[hung] = ONE
    assert "reboot" in faulty.run(3)
    assert faulty.seconds["reboot"] >= 60


def test_a_fault_that_ends_during_the_drain_costs_no_reboot():
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    faulty.run(3)
    faulty.since = None
    assert faulty.run(2) == ["cordon", "deregister", "evict pod", "register", "restore"]


def test_a_scale_in_gets_its_whole_deadline_after_a_long_drain_for_a_reboot():
    faulty = Faulty()
    faulty.world.budgeted.add("web-1-0")
    faulty.run(62)
    let_go(faulty.world, ONE)
    assert "complete hook" not in faulty.run(5)


def test_a_fault_that_survives_the_reboot_keeps_the_node_cordoned_until_it_is_replaced():
    faulty = Faulty(reboot_helps=False)
    assert "restore" not in faulty.run(10)
    assert 300 <= faulty.seconds["replace"] - faulty.seconds["reboot"] <= 310
    assert faulty.alerts == ["rebooting", "replacing"]


@pytest.mark.parametrize(
    ("tags", "hours", "step"),
    [(AT_ONCE, 2, "replace"), (LISTED, 2, "reboot"), (AT_ONCE, 25, "reboot")],
)
def test_a_rule_replaces_the_machine_if_the_fault_returns_within_a_day(tags, hours, step):
    faulty = Faulty(tags)
    faulty.run(8)
    faulty.world.now += timedelta(hours=hours)
    faulty.run(2)
    faulty.since = faulty.world.now
    repairs = [what for what in faulty.run(5) if what in ("reboot", "replace")]
    assert repairs == ["reboot", step]


def test_the_wait_counts_from_the_first_sight_if_an_agent_keeps_resetting_the_time():
    faulty = Faulty(LISTED, resets=True)
    assert "reboot" in faulty.run(6)
    assert faulty.seconds["cordon"] >= 180


def test_the_only_worker_is_rebooted_too():
    faulty = Faulty(workers=1)
    serve(faulty.world)
    assert "reboot" in faulty.run(5)
    assert faulty.alerts == ["rebooting"]


def test_a_ready_node_is_not_replaced_while_no_hook_would_hold_it_for_a_drain():
    faulty = Faulty({f"regrow:condition:{GPU}": "after=0 replace"})
    faulty.world.hooks[WORKERS] = ()
    assert faulty.run(3) == []
    assert "lacks Regrow's terminate hook" in dict(faulty.world.alerts)[f"action-postponed {ONE}"]
    del faulty.world.hooks[WORKERS]
    assert "replace" in faulty.run(2)


def test_drains_for_reboots_need_a_slot():
    faulty = Faulty(workers=15)
    world = faulty.world
    world.budgeted |= {pod.name for pod in world.pods}
    for number in (2, 3):
        world.nodes[machine(number)] = replace(
            world.nodes[machine(number)], conditions=world.nodes[ONE].conditions
        )
    assert faulty.run(3).count("cordon") == SETTINGS.max_in_flight


@pytest.mark.parametrize("others_answer", [True, False])
def test_a_control_plane_is_drained_for_a_reboot_only_if_etcd_can_spare_it(others_answer):
    faulty = Faulty(one=CONTROL_PLANE)
    last = list(faulty.world.etcd.values())[-1]
    faulty.world.etcd[last.id] = replace(last, responds=others_answer)
    steps = [what for what in faulty.run(5) if what != "register"]
    assert steps == (["cordon", "reboot", "restore"] if others_answer else [])


def calls_until_it_is_back():
    faulty = Faulty()
    faulty.run(3)
    first: dict[object, int] = {}
    for before, call in zip(faulty.world.calls, faulty.world.calls[1:], strict=False):
        first.setdefault((before.method, call.method), call.number)
    return sorted(first.values())


@pytest.mark.parametrize("number", calls_until_it_is_back())
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer")], ids=repr)
def test_no_fault_at_any_call_causes_a_reboot_with_pods_or_leaves_a_cordon(number, moment, fault):
    faulty = Faulty()
    setattr(faulty.world, moment, at(number, fault))
    steps = faulty.run(12)
    assert steps[: steps.index("reboot")].count("evict pod") == 2
    assert "replace" not in steps
    assert not faulty.world.nodes[ONE].unschedulable
    assert not faulty.world.nodes[ONE].has_regrow_marks
