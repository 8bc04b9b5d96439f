"""A machine that fails briefly but often causes an alert, and a repair if that is allowed."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.clients.table.items import repair_record_attributes, repair_record_of, without_none
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.objects.resources import Condition, Pod
from functions.domain.policy.repair_policy import (
    REPAIR_FLAPPING_TAG,
    REPAIR_SILENT_TAG,
    Flapping,
    RepairRecord,
)
from functions.domain.policy.stage_tags import tags_to_heal
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.renewals import IMAGE, OLD
from tests.faults.helpers.restores import DEFAULTS, settings_with
from tests.faults.helpers.unhealthy_workers import MINUTE, SECOND, flap, not_ready
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS, machine, pause
from tests.model.worlds import CONTROL_PLANE, CONTROL_PLANES, a_cluster, serve

ALLOWED = {REPAIR_FLAPPING_TAG: "yes"}
GPU_RULE = {"regrow:condition:GpuReady:Xid": "after=600 reboot=900"}
INIT = settings_with("snapshot", **DEFAULTS)
NOT_REPAIRED = settings_with("ask", REGROW_REPAIR_FLAPPING="no")


def silent(world, one, is_down, since):
    world.silent.pop(one, None)
    if is_down:
        world.silent[one] = since


def gpu_fault(world, one, is_down, since):
    gpu = Condition("GpuReady", str(not is_down), "Xid" if is_down else "", "", since, world.now)
    world.nodes[one] = replace(world.nodes[one], conditions=(gpu,))


def cluster(tags=(), workers=5, control_planes=1):
    world = a_cluster(workers, volumes=False, control_planes=control_planes)
    for name in (WORKERS, CONTROL_PLANES):
        world.groups[name] = replace(world.groups[name], tags=dict(tags))
    return world


def run(world, fault, minutes, *, machines=(ONE,), settings=SETTINGS, leases=False, **rhythm):
    """Return the repair steps that Regrow has taken."""
    world.before = lambda _: [flap(world, one, fault, **rhythm) for one in machines]
    Drive(world, settings, next_sweep=world.now, checks_leases=leases).run(minutes * MINUTE)
    return [one.action.value for record in world.repair_records.values() for one in record.attempts]


def alerts(world):
    return [name.split()[0] for name, _ in world.alerts]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "rhythm"),
    [(not_ready, {}), (silent, {}), (silent, {"down_s": 175, "up_s": 1}), (gpu_fault, {})],
)
def test_without_the_setting_flapping_causes_one_alert_and_no_change(fault, rhythm):
    world = cluster(GPU_RULE)
    run(world, fault, 60, **rhythm)
    assert (alerts(world), world.effects) == (["node-flapping"], [])
    assert REPAIR_FLAPPING_TAG in world.alerts[0][1]


@pytest.mark.parametrize(("times", "told"), [(1, []), (2, []), (3, ["node-flapping"])])
def test_a_few_short_failures_cause_no_repair_and_are_forgotten(times, told):
    world = cluster(ALLOWED)
    run(world, not_ready, 25, times=times)
    assert (alerts(world), world.effects, world.repair_records) == (told, [], {})


def test_failures_with_a_long_calm_between_them_are_no_flapping():
    world = cluster(ALLOWED)
    assert (run(world, not_ready, 75, up_s=720), world.alerts) == ([], [])


@pytest.mark.parametrize("fault", [not_ready, silent])
def test_one_long_failure_is_no_flapping(fault):
    world = cluster({REPAIR_SILENT_TAG: "none"})
    run(world, fault, 15, down_s=3600)
    assert alerts(world) == ["repair-exhausted"]


@pytest.mark.slow
@pytest.mark.parametrize("fault", [not_ready, silent])
def test_a_cluster_of_init_takes_one_repair_step_after_another(fault):
    world = cluster()
    assert run(world, fault, 11, settings=INIT) == []
    assert run(world, fault, 50, settings=INIT) == ["restart", "reboot", "replace"]


def test_a_host_that_is_unreachable_again_and_again_counts_each_failure_once():
    def unreachable(world, one, is_down, since):
        silent(world, one, is_down, since)
        world.unreachable = {one} if is_down else set()

    world = cluster()
    run(world, unreachable, 15, leases=True, settings=NOT_REPAIRED)
    assert world.repair_records[ONE].flapping.failures == 4
    assert alerts(world) == ["node-flapping"]


def test_an_installed_cluster_takes_its_own_steps():
    world = cluster(tags_to_heal(repair=True) | ALLOWED)
    assert run(world, not_ready, 45) == ["reboot", "replace"]


def test_a_group_without_repair_steps_only_gets_the_alert():
    world = cluster(tags_to_heal(repair=False) | ALLOWED)
    assert (run(world, not_ready, 30), alerts(world)) == ([], ["node-flapping"])


def test_the_wait_of_a_rule_counts_from_the_first_failure():
    world = cluster(ALLOWED | {"regrow:condition:GpuReady": "after=1800 replace"})
    assert run(world, gpu_fault, 29) == []
    assert run(world, gpu_fault, 4) == ["replace"]


def test_a_short_recovery_does_not_cancel_the_drain_for_the_reboot():
    world = cluster(ALLOWED | GPU_RULE)
    world.requests_take = 5 * MINUTE
    assert run(world, gpu_fault, 20) == ["reboot"]
    assert [what for what, _ in world.effects].count("cordon") == 1
    record = world.repair_records[ONE]
    assert record.reboot.until == record.attempts[-1].at + 900 * SECOND


def keep_a_pod(world):
    pod = Pod("default", "job", "job", False, owner="job", opt_out_annotation="do-not-evict")
    world.pods[pod] = ONE


def acts(world):
    return [what for what, _ in world.effects if what in ("evict pod", "reboot", "replace")]


def test_a_blocked_drain_ends_when_the_flapping_is_over():
    world = cluster(ALLOWED | GPU_RULE)
    keep_a_pod(world)
    run(world, gpu_fault, 20, times=4)
    assert world.nodes[ONE].unschedulable
    assert run(world, gpu_fault, 6, times=4) == []
    assert not world.nodes[ONE].unschedulable


@pytest.mark.slow
def test_a_blocked_drain_is_given_up_with_an_alert_and_not_tried_again_for_hours():
    world = cluster(ALLOWED | GPU_RULE)
    keep_a_pod(world)
    assert run(world, gpu_fault, 80) == []
    assert [what for what, _ in world.effects].count("cordon") == 1
    assert not world.nodes[ONE].unschedulable
    assert alerts(world) == ["node-flapping", "repair-exhausted"]


@pytest.mark.slow
@pytest.mark.parametrize("fault", [not_ready, silent])
@pytest.mark.parametrize("step", ["reboot", "replace"])
def test_a_flapping_worker_is_drained_and_repaired_only_while_its_kubelet_answers(fault, step):
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: step})
    was_down = []

    def note(call):
        if call.method in ("evict_pod", "reboot", "terminate_for_replacement"):
            was_down.append(ONE in world.silent or not world.nodes[ONE].ready)

    world.after = note
    run(world, fault, 17)
    assert (acts(world), any(was_down)) == (["evict pod", "evict pod", step], False)
    assert world.violations == []


@pytest.mark.slow
@pytest.mark.parametrize("fault", [not_ready, silent])
def test_a_pdb_at_zero_keeps_a_flapping_worker_and_an_alert_names_it(fault):
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "reboot replace"})
    world.budgeted.add("web-1-0")
    assert run(world, fault, 45, down_s=100, up_s=130) == []
    (text,) = (text for name, text in world.alerts if name.startswith("repair-exhausted"))
    assert ("default/web-1-0" in text, world.nodes[ONE].unschedulable) == (True, False)


@pytest.mark.slow
def test_a_pdb_that_opens_at_the_cordon_lets_a_flapping_worker_be_rebooted():
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "reboot replace"})
    world.budgeted.add("web-1-0")
    assert run(world, silent, 25, down_s=100, up_s=130) == []
    assert world.nodes[ONE].unschedulable
    world.budgeted.clear()
    assert run(world, silent, 5, down_s=100, up_s=130) == ["reboot"]


@pytest.mark.parametrize(
    ("workers", "types", "steps"),
    [(1, ["small", "large"], []), (1, [""], ["replace"]), (2, ["small", "large"], ["replace"])],
)
def test_the_only_worker_is_replaced_for_flapping_only_if_its_successor_is_known(
    workers, types, steps
):
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "replace"}, workers=workers)
    world.launches[WORKERS] = Launches(tuple(Launch(OLD, IMAGE, one) for one in types))
    members = tuple(replace(one, template=OLD) for one in world.groups[WORKERS].members)
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members)
    serve(world)
    assert run(world, silent, 17) == steps
    assert ("repair-exhausted" in alerts(world)) is (not steps)


def test_a_flapping_worker_that_stays_down_is_repaired_in_spite_of_its_pdb():
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "reboot"})
    world.budgeted.add("web-1-0")
    assert run(world, silent, 20) == []
    assert run(world, silent, 5, down_s=3600) == ["reboot"]


@pytest.mark.slow
@pytest.mark.parametrize(("steps", "taken"), [("replace", ["replace"]), ("none", [])])
def test_a_step_that_was_due_is_not_taken_after_the_operator_has_removed_it(steps, taken):
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "replace"})
    world.pauses[ONE] = replace(pause(ONE), until=NOW + 20 * MINUTE)
    run(world, not_ready, 19)
    tags = ALLOWED | {REPAIR_SILENT_TAG: steps}
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags)
    assert run(world, not_ready, 6) == taken


def test_a_recovery_of_ten_seconds_is_enough_to_begin_the_repair():
    world = cluster(ALLOWED | {REPAIR_SILENT_TAG: "reboot"})
    assert run(world, not_ready, 15, down_s=170, up_s=10) == ["reboot"]


def test_a_pause_stops_the_repair_but_not_the_count():
    world = cluster(ALLOWED)
    world.pauses[ONE] = replace(pause(ONE), until=NOW + 40 * MINUTE)
    assert run(world, not_ready, 39) == []
    assert run(world, not_ready, 4) == ["restart"]


def test_planned_reboots_are_no_flapping():
    world = cluster(ALLOWED)
    world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=True)
    assert (run(world, silent, 30), world.alerts) == ([], [])


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_flapping_control_plane_is_only_reported(control_planes):
    world = cluster(ALLOWED, control_planes=control_planes)
    assert run(world, not_ready, 30, machines=(CONTROL_PLANE,)) == []
    assert alerts(world) == ["node-flapping"]


@pytest.mark.slow
@pytest.mark.parametrize("leases", [False, True])
@pytest.mark.parametrize("count", [2, 5])
def test_a_cause_of_many_machines_gives_one_alert_and_no_repair(count, leases):
    world = cluster(ALLOWED)
    machines = [machine(number + 1) for number in range(count)]
    assert run(world, silent, 40, machines=machines, leases=leases) == []
    assert alerts(world) == ["repair-paused"]


def test_several_flapping_machines_share_one_alert():
    world = cluster(workers=10)
    run(world, not_ready, 20, machines=(ONE, machine(2)))
    assert alerts(world) == ["node-flapping"]
    assert machine(2) in world.alerts[0][1]


@pytest.mark.parametrize(
    "flapping", [None, Flapping(NOW, 2), Flapping(NOW, 4, 7 * MINUTE, True, NOW + MINUTE, "hash")]
)
def test_the_table_keeps_the_count(flapping):
    record = RepairRecord(ONE, WORKERS, NOW, flapping=flapping)
    assert repair_record_of({"sk": ONE, **without_none(repair_record_attributes(record))}) == record


@pytest.mark.slow
@pytest.mark.parametrize(("count", "is_repaired"), [(1, True), (3, False)])
def test_machines_that_flap_in_turn_are_not_repaired(count, is_repaired):
    def in_turn(world, one, *_):
        elapsed = (world.now - NOW - machines.index(one) * 180 * SECOND) % (540 * SECOND)
        not_ready(world, one, elapsed < 130 * SECOND, world.now - elapsed)

    world = cluster(ALLOWED)
    machines = [machine(number + 1) for number in range(count)]
    assert bool(run(world, in_turn, 45, machines=machines)) is is_repaired
    assert set(alerts(world)) == {"node-flapping"}
