"""A host that three witnesses call dead is replaced at once, if the operator allows that."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.policy.repair_policy import (
    FAST_REPLACE_TAG,
    IMPAIRED_AFTER_TAG,
    REPAIR_IMPAIRED_TAG,
    RepairPolicy,
)
from functions.domain.policy.stage_tags import tags_to_heal
from functions.errors import ConfigurationError, RetryableError
from tests.faults.helpers.driving import at
from tests.faults.helpers.unhealthy_workers import MINUTE, SECOND, cut_off, started
from tests.model.builders import ONE, TWO, WORKERS, pause
from tests.model.world import Crash

REPAIR = tags_to_heal(repair=True)
DISABLED = REPAIR | {FAST_REPLACE_TAG: "no"}
REPLACED, TERMINATED = ("replace", ONE), ("terminate", ONE)


def dying(tags=REPAIR, *, checks_fail_after=82 * SECOND, prepare=lambda _: None, **policy):
    """Return a cluster in which ONE has died, at the moment before its status checks fail."""
    world, drive = started(tags=tags, **policy)
    prepare(world)
    cut_off(world, ONE)
    drive.run(checks_fail_after)
    assert REPLACED not in world.effects
    world.impaired[ONE] = world.now
    return world, drive


def seconds_until(effect, world, drive):
    began = world.now
    while effect not in world.effects:
        assert world.now - began < 10 * MINUTE, f"{effect} has not happened"
        drive.step()
    return (world.now - began).total_seconds()


def change_group(world, **changes):
    world.groups[WORKERS] = replace(world.groups[WORKERS], **changes)


@pytest.mark.parametrize("checks_fail_after_s", [45, 119, 160])
@pytest.mark.parametrize("clock_off", [-60 * MINUTE, 0 * MINUTE, 60 * MINUTE])
def test_a_dead_host_ends_within_five_seconds_of_its_failed_checks(checks_fail_after_s, clock_off):
    world, drive = dying(
        checks_fail_after=checks_fail_after_s * SECOND,
        prepare=lambda world: world.clocks_off.update({ONE: clock_off}),
    )

    assert seconds_until(TERMINATED, world, drive) <= 5

    assert world.effects[-2:] == [REPLACED, TERMINATED]
    assert world.attachments["csi-1"] == ONE
    drive.run(10 * SECOND)
    assert "csi-1" not in world.attachments
    assert world.violations == []


def test_a_node_with_volumes_is_kept_before_a_cloud_controller_can_delete_it():
    world, drive = dying()
    world.nodes[ONE] = replace(world.nodes[ONE], has_volumes_attached=True)
    seconds_until(TERMINATED, world, drive)
    assert world.nodes[ONE].has_volumes_finalizer


def test_the_tag_allows_it_although_the_setting_does_not():
    tags = REPAIR | {FAST_REPLACE_TAG: "yes"}
    world, drive = dying(tags, repair=RepairPolicy(fast_replace=False))
    assert seconds_until(TERMINATED, world, drive) <= 5


@pytest.mark.parametrize(
    ("tags", "repair", "skips_shutdown"),
    [
        (REPAIR, RepairPolicy(fast_replace=False), False),
        (DISABLED, RepairPolicy(), False),
        (REPAIR | {IMPAIRED_AFTER_TAG: "120"}, RepairPolicy(), True),
        (REPAIR, RepairPolicy(is_impaired_after_set=True), True),
    ],
)
def test_the_wait_stays_if_the_operator_chose_it(tags, repair, skips_shutdown):
    world, drive = dying(tags, repair=repair)
    assert 120 <= seconds_until(REPLACED, world, drive) <= 135
    assert (TERMINATED in world.effects) == skips_shutdown


def test_a_reboot_that_the_operator_put_first_keeps_the_wait():
    world, drive = dying(REPAIR | {REPAIR_IMPAIRED_TAG: "reboot replace"})
    assert seconds_until(("reboot", ONE), world, drive) >= 120


def test_failed_checks_and_a_silent_kubelet_are_not_enough():
    world, drive = started(tags=REPAIR, moves_pods=False)
    cut_off(world, ONE)
    world.impaired[ONE] = world.now
    assert seconds_until(REPLACED, world, drive) >= 120
    assert TERMINATED not in world.effects


def test_a_host_that_answers_the_last_probe_may_finish_its_boot():
    world, drive = dying()
    world.answers_probes = lambda _: True
    drive.run(50 * SECOND)
    world.silent.clear()
    world.impaired.clear()
    drive.run(5 * MINUTE)
    assert REPLACED not in world.effects
    assert not world.nodes[ONE].has_regrow_marks


STOPS = {
    "a plain heal": lambda world: change_group(world, tags=tags_to_heal(repair=False)),
    "an invalid tag": lambda world: change_group(world, tags=REPAIR | {FAST_REPLACE_TAG: "true"}),
    "a pause": lambda world: world.pauses.update({WORKERS: pause(WORKERS)}),
    "a second silent host": lambda world: cut_off(world, TWO),
    "suspended launches": lambda world: change_group(
        world, suspended_processes=frozenset({"Launch"})
    ),
    "an instance refresh": lambda world: world.refreshing.add(WORKERS),
    "a cordon by someone else": lambda world: world.nodes.update(
        {ONE: replace(world.nodes[ONE], unschedulable=True)}
    ),
    "bare metal": lambda world: world.instances.update(
        {ONE: replace(world.instances[ONE], instance_type="m5.metal")}
    ),
}


@pytest.mark.parametrize("stop", STOPS)
def test_what_stops_a_repair_stops_it_for_a_dead_host_too(stop):
    world, drive = dying(prepare=STOPS[stop])
    drive.run(5 * MINUTE)
    assert {REPLACED, TERMINATED}.isdisjoint(world.effects)


def test_the_hook_of_another_program_keeps_the_instance():
    world, drive = dying(prepare=lambda world: world.held_by_others.add(ONE))
    assert seconds_until(REPLACED, world, drive) <= 5
    drive.run(MINUTE)
    assert TERMINATED not in world.effects


@pytest.mark.parametrize("method", ["other_hooks", "terminate"])
@pytest.mark.parametrize("error", [ConfigurationError, RetryableError])
def test_auto_scaling_ends_the_instance_if_the_shutdown_cannot_be_skipped(method, error):
    def refuse(call):
        if call.method == method:
            raise error("refused")

    world, drive = dying()
    world.before = refuse

    assert seconds_until(("complete hook", ONE), world, drive) <= 30

    assert TERMINATED not in world.effects
    assert world.violations == []


@pytest.mark.parametrize(("tags", "is_quick"), [(REPAIR, True), (DISABLED, False)])
def test_status_checks_are_read_often_only_if_allowed_and_only_for_minutes(tags, is_quick):
    world, drive = started(tags=tags | {"regrow:repair-silent": "none"})

    def reads_within(duration):
        before = len(world.calls)
        drive.run(duration)
        return sum(call.method == "failed_status_checks" for call in world.calls[before:])

    cut_off(world, ONE)
    drive.run(100 * SECOND)
    assert (reads_within(MINUTE) >= 12) == is_quick
    drive.run(6 * MINUTE)
    assert reads_within(5 * MINUTE) <= 2 * 5 + 2


@pytest.mark.slow
def test_a_crash_at_any_call_of_the_replacement_still_replaces_the_host_once():
    world, drive = dying()
    seconds_until(TERMINATED, world, drive)
    last_guard = max(call.number for call in world.calls if call.method == "is_refreshing")
    for number in range(last_guard, len(world.calls) + 1):
        world, drive = dying()
        world.after = at(number, Crash())
        seconds_until(("fence", f"uid-of-{ONE}"), world, drive)
        assert world.effects.count(REPLACED) == 1, number
        assert world.violations == [], number
