"""A Ready Node that starts no pods is repaired only if the Node itself is at fault."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.sandboxes import NO_ADDRESSES, PodEvent
from functions.domain.objects.resources import NO_SANDBOX, Pod
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import CONDITIONS_TAG
from functions.domain.policy.stage_tags import tags_to_heal
from functions.errors import RetryableError
from tests.faults.helpers.driving import at
from tests.faults.helpers.node_faults import BROKEN_PLUGIN, MINUTE, NO_RULE, RULES, Scene
from tests.faults.helpers.operator_actions import command
from tests.model.builders import ONE, SETTINGS, WORKERS, machine
from tests.model.world import Crash
from tests.model.worlds import launch

TWO = machine(2)
EXHAUSTED = "failed to allocate for range 0: no IP addresses available in range set"


def broken(*arguments, **more):
    scene = Scene(*arguments, **more)
    scene.faults.break_plugin(ONE)
    return scene


@pytest.mark.parametrize("tags", [NO_RULE, tags_to_heal(repair=False)], ids=["rule", "repair"])
def test_if_its_repair_is_off_an_alert_has_the_kubelets_reason_and_nothing_changes(tags):
    scene = broken(tags)
    scene.run(9)
    assert scene.alerts() == []
    scene.run(4)
    (alert,) = scene.alerts()
    assert NO_SANDBOX in alert
    assert BROKEN_PLUGIN in alert
    assert scene.all_repairs() == []


@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_rule_drains_and_reboots_it_although_the_drain_removes_the_evidence(control_planes):
    scene = broken(control_planes=control_planes)
    scene.world.budgeted.add("web-1-0")
    scene.run(25)
    assert scene.all_repairs() == ["cordon"]
    assert 10 <= scene.minutes["cordon"] <= 12
    scene.world.budgeted.clear()
    scene.run(4)
    assert scene.all_repairs() == ["cordon", "reboot"]
    assert not scene.world.nodes[ONE].unschedulable
    assert BROKEN_PLUGIN in scene.alerts("rebooting")[0]
    assert scene.alerts() == []


def test_a_pod_that_starts_during_the_drain_ends_it():
    scene = broken()
    scene.world.budgeted.add("web-1-0")
    scene.run(14)
    started = Pod("default", "ds", "ds", False, is_daemonset=True, networked_at=scene.world.now)
    scene.world.pods[started] = ONE
    scene.run(3)
    assert scene.all_repairs() == ["cordon"]
    assert not scene.world.nodes[ONE].unschedulable


@pytest.mark.slow
@pytest.mark.parametrize("tags", [RULES, {CONDITIONS_TAG: NO_SANDBOX}], ids=["rule", "listed"])
def test_it_is_replaced_once_and_a_replacement_that_fails_too_is_only_reported(tags):
    scene = broken(tags)
    scene.faults.lasting.add(ONE)
    scene.run(30)
    scene.faults.break_plugin(ONE)
    scene.run(20)
    assert scene.repairs()[-2:] == ["reboot", "replace"]
    new = scene.newest_worker()
    scene.faults.break_plugin(new)
    scene.run(30)
    assert scene.repairs(new) == []
    assert not scene.world.nodes[new].unschedulable
    assert f"has replaced {ONE} for this condition, and the newer {new}" in scene.alerts()[-1]


def one_owner(faults):
    for _ in range(3):
        faults.add_waiting_pod(ONE, "a")


def a_missing_secret(faults):
    for owner in "ab":
        faults.add_waiting_pod(ONE, owner, "FailedMount", 'secret "x" not found')


def a_later_warning_of_another_kind(faults):
    for owner in "ab":
        uid, later = faults.add_waiting_pod(ONE, owner).uid, faults.world.now + MINUTE
        faults.world.warnings[uid] += (PodEvent("FailedAttachVolume", "", later, later),)


def a_long_pull_after_one_failure(faults):
    for owner in "ab":
        uid, later = faults.add_waiting_pod(ONE, owner).uid, faults.world.now + MINUTE
        faults.world.warnings[uid] += (PodEvent("Pulling", "", later, later),)


def a_missing_handler(faults):
    for owner in "ab":
        faults.add_waiting_pod(ONE, owner, has_runtime_class=True)


def another_pod_starts_there(faults):
    faults.break_plugin(ONE)
    started_at = faults.world.now + 8 * MINUTE
    faults.world.pods[Pod("default", "x", "x", False, networked_at=started_at)] = ONE


def events_may_not_be_listed(faults):
    faults.break_plugin(ONE)
    faults.world.may_read_events = False


@pytest.mark.parametrize(
    "cause",
    [
        one_owner,
        a_missing_secret,
        a_later_warning_of_another_kind,
        a_long_pull_after_one_failure,
        a_missing_handler,
        another_pod_starts_there,
        events_may_not_be_listed,
    ],
)
def test_pods_that_wait_for_another_reason_cause_no_alert_and_no_repair(cause):
    scene = Scene()
    scene.world.without_sandboxes.add(ONE)
    cause(scene.faults)
    scene.run(15)
    assert (scene.all_repairs(), scene.alerts()) == ([], [])


@pytest.mark.parametrize(
    ("tags", "repairs"),
    [({}, []), ({f"regrow:condition:{NO_SANDBOX}:{NO_ADDRESSES}": "reboot"}, ["reboot"])],
)
def test_a_lack_of_addresses_is_repaired_only_by_a_rule_for_that_reason(tags, repairs):
    scene = Scene(RULES | tags)
    scene.faults.break_plugin(ONE, EXHAUSTED)
    scene.run(14)
    assert scene.repairs() == repairs
    assert ["no free addresses" in alert for alert in scene.alerts()] == [True] * (not repairs)


def test_the_repair_waits_until_a_pod_starts_on_another_node():
    scene = broken()
    scene.faults.others_start_pods = False
    # This start is too old by then: the plugin may have broken there since.
    scene.run(2)
    scene.faults.start_pods()
    scene.run(13)
    assert scene.all_repairs() == []
    assert "no pod was seen to start on another Node" in scene.alerts()[0]
    scene.faults.start_pods()
    scene.run(3)
    assert scene.repairs() == ["reboot"]


def test_a_plugin_that_is_broken_on_most_nodes_causes_no_repair():
    scene = Scene()
    for number in (1, 2, 3):
        scene.faults.break_plugin(machine(number))
    scene.run(15)
    assert scene.all_repairs() == []
    assert "probably share a cause" in scene.alerts()[0]


@pytest.mark.parametrize(("owners", "repairs"), [("ab", []), ("cd", ["reboot"])])
def test_pods_that_fail_on_any_node_do_not_take_the_reboot_with_them(owners, repairs):
    scene = Scene()
    scene.faults.break_plugin(ONE, owners="ab")
    scene.run(12)
    scene.faults.break_plugin(TWO, owners=owners)
    scene.run(14)
    assert (scene.repairs(ONE), scene.repairs(TWO)) == (["reboot"], repairs)


def test_the_condition_outlasts_the_events_of_its_pods():
    scene = broken(NO_RULE)
    scene.run(12)
    scene.world.warnings.clear()
    scene.run(2)
    (failure,) = scene.world.conditions.sandboxes
    assert BROKEN_PLUGIN in failure.condition.message
    assert not failure.is_over


@pytest.mark.parametrize("hours", [-3, 3])
def test_a_wrong_clock_does_not_change_the_wait(hours):
    scene, offset = broken(), timedelta(hours=hours)
    scene.world.clocks_off[ONE] = offset
    for uid, (warning,) in scene.world.warnings.items():
        at_node = warning.first_at + offset
        scene.world.warnings[uid] = (replace(warning, first_at=at_node, last_at=at_node),)
    node = scene.world.nodes[ONE]
    shifted = (replace(one, since=one.since and one.since + offset) for one in node.conditions)
    scene.world.nodes[ONE] = replace(node, conditions=tuple(shifted))
    scene.run(14)
    assert 10 <= scene.minutes["cordon"] <= 12


@pytest.mark.parametrize("mode", [Mode.OBSERVE, Mode.BY_GROUP])
def test_a_rule_in_an_observed_group_does_not_silence_the_alert(mode):
    scene = broken(settings=replace(SETTINGS, policy=replace(SETTINGS.policy, mode=mode)))
    scene.run(13)
    assert scene.all_repairs() == []
    assert "only observes this group" in scene.alerts()[0]


def test_status_shows_the_condition():
    scene = broken(NO_RULE)
    scene.run(13)
    assert "no subnet.env" in str(command(scene, do="explain"))


def test_a_quiet_sweep_reads_neither_events_nor_running_pods():
    scene = Scene()
    scene.faults.add_waiting_pod(ONE, "a")
    scene.run(12)
    asked = {call.method for call in scene.world.calls}
    assert "pending_pods" in asked
    assert asked.isdisjoint({"pods_on", "events_of", "may_list_events", "save_condition_record"})


@pytest.mark.slow
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer")], ids=repr)
def test_no_fault_at_any_new_call_loses_the_repair_or_leaves_a_cordon(fault):
    plain = broken()
    plain.run(14)
    methods = {"events_of", "pods_on", "condition_record", "save_condition_record", "node"}
    calls = [call for call in plain.world.calls if call.method in methods]
    for number in {call.method: call.number for call in calls[::-1]}.values():
        for moment in ("before", "after"):
            scene = broken()
            setattr(scene.world, moment, at(number, fault))
            scene.run(18)
            assert scene.repairs() == ["reboot"]
            assert not scene.world.nodes[ONE].has_regrow_marks


@pytest.mark.slow
def test_two_daemonsets_that_fail_on_every_node_cost_no_machine():
    scene = Scene({})
    workers = [machine(number) for number in range(1, 6)]
    for one in workers:
        for owner in ("ds-a", "ds-b"):
            scene.faults.add_waiting_pod(one, owner, message="OOM-killed", is_daemonset=True)
    scene.run(35, lambda: scene.faults.start_pods_on(*workers[1:]))
    assert scene.repairs() == []


@pytest.mark.slow
def test_wrong_pods_that_return_to_the_rebooted_node_do_not_get_it_terminated():
    scene = Scene({})
    world = scene.world

    def each():
        scene.faults.start_pods_on(TWO)
        node = world.nodes.get(ONE)
        if scene.done("reboot") and node and node.boot_id != "next":
            world.nodes[ONE] = replace(node, boot_id="next")
            scene.faults.start_pods_on(ONE)  # Its other pods start, so the Node works.
        if node and not node.unschedulable and not any(pod.lacks_sandbox for pod in world.pods):
            for owner in "ab":
                scene.faults.add_waiting_pod(ONE, owner, message="no such network attachment")

    world.unproven.add(ONE)
    scene.run(32, each)
    assert scene.repairs() == ["reboot"]


@pytest.mark.slow
@pytest.mark.parametrize(("workers", "broken"), [(20, 16), (60, 50)])
def test_a_plugin_that_is_broken_on_most_nodes_of_a_large_group_causes_no_repair(workers, broken):
    scene = Scene({}, workers=workers)
    for number in range(1, broken + 1):
        scene.faults.break_plugin(machine(number))
    scene.run(20)
    assert (len(scene.done("cordon")), len(scene.done("reboot"))) == (0, 0)


def test_calico_without_free_addresses_causes_no_repair():
    scene = Scene({})
    scene.faults.break_plugin(
        ONE,
        'plugin type="calico" failed (add): failed to request IPv4 addresses: Assigned 0 out of 1 '
        "requested IPv4 addresses; No more free affine blocks and strict affinity enabled",
    )
    scene.run(14)
    assert scene.all_repairs() == []


@pytest.mark.slow
def test_a_launch_during_the_drain_does_not_reopen_the_broken_node():
    scene = Scene({})
    world = scene.world
    scene.faults.break_plugin(ONE)
    world.budgeted.add("web-1-0")
    scene.run(13)
    assert world.nodes[ONE].unschedulable
    # The autoscaler adds a worker for the evicted pods. It needs three minutes to join.
    new = machine(0x77)
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=6)
    world.stuck.add(new)
    launch(world, new)
    scene.run(3)
    world.stuck.clear()
    world.budgeted.clear()
    scene.run(6)
    assert (scene.repairs(), len(scene.done("restore"))) == (["reboot"], 1)


@pytest.mark.slow
def test_unreadable_events_during_the_drain_leave_no_cordon():
    scene = Scene({})
    world = scene.world
    scene.faults.break_plugin(ONE)
    world.budgeted.add("web-1-0")
    scene.run(13)

    def fail(call):
        if call.method in ("pending_pods", "events_of"):
            raise RetryableError("no answer")

    world.before = fail
    scene.run(8)
    assert not world.nodes[ONE].has_regrow_marks
