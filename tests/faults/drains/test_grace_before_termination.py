"""With `delete-in-time`, a pod that its budget holds still gets its grace period."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.lifecycle_hooks import TERMINATE_HOOK, LifecycleHook, longest_drain
from functions.domain.objects.notice import ScheduledEvent
from functions.domain.objects.resources import Transition
from functions.domain.policy.drain_policy import OnDeadline
from functions.errors import RetryableError
from tests.faults.helpers.drains import alert_about_pods, seconds, with_pod
from tests.faults.helpers.renewals import renew
from tests.faults.helpers.unhealthy_workers import Faulty
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS
from tests.model.worlds import interrupt, let_go

MINUTE = timedelta(minutes=1)
IN_TIME = OnDeadline.DELETE_IN_TIME


def held(grace=5 * MINUTE):
    world = with_pod(grace_period=grace)
    world.budgeted.add("web")
    return world


@pytest.mark.parametrize(
    ("on_deadline", "grace", "deleted_at"),
    [
        (IN_TIME, 5 * MINUTE, 885),
        (IN_TIME, 60 * MINUTE, 600),
        (OnDeadline.DELETE, 5 * MINUTE, 1155),
        (OnDeadline.RELEASE, 5 * MINUTE, None),
    ],
)
def test_the_setting_decides_when_a_scale_in_deletes_a_held_pod(on_deadline, grace, deleted_at):
    world = held(grace)
    let_go(world, ONE)
    at = seconds(world, 20.05, on_deadline=on_deadline, deadline=20 * MINUTE)
    assert at.get("delete pod") == (deleted_at and pytest.approx(deleted_at + 5, abs=5))
    assert ("has deleted them" in (alert_about_pods(world) or "")) is (on_deadline is IN_TIME)
    assert bool(alert_about_pods(world)) is (on_deadline is not OnDeadline.DELETE)


def test_each_pod_keeps_its_budget_until_its_own_grace_period_must_begin():
    world = held()
    (web,) = (pod for pod in world.pods if pod.name == "web")
    quick = replace(web, name="quick", uid="uid-of-quick", grace_period=MINUTE / 2)
    world.pods[quick] = ONE
    world.budgeted.add("quick")
    let_go(world, ONE)
    seconds(world, 19, on_deadline=IN_TIME, deadline=20 * MINUTE)
    assert (web in world.pods, quick in world.pods) == (False, True)


def test_a_spot_interruption_deletes_a_held_pod_in_time():
    world = held(MINUTE / 2)
    interrupt(world, ONE)
    assert 65 <= seconds(world, 2, on_deadline=IN_TIME)["delete pod"] <= 70
    assert "default/web" in alert_about_pods(world)


@pytest.mark.parametrize(("code", "ends"), [("instance-stop", True), ("system-reboot", False)])
def test_maintenance_deletes_a_held_pod_only_if_the_machine_does_not_come_back(code, ends):
    world = held(MINUTE)
    world.scheduled[ONE] = (ScheduledEvent(code, NOW + 5 * MINUTE, "scheduled"),)
    assert ("delete pod" in seconds(world, 5, on_deadline=IN_TIME)) is ends


def test_a_renewal_keeps_the_budget_for_as_long_as_its_hook_can_wait():
    world = held()
    renew(world, ONE)
    world.hooks[WORKERS] = (LifecycleHook(TERMINATE_HOOK, Transition.TERMINATING, 30, False),)
    assert longest_drain(world.hooks[WORKERS]) == 40 * MINUTE
    at = seconds(world, 36, on_deadline=IN_TIME, deadline=10 * MINUTE)
    assert 2085 <= at["delete pod"] <= 2095


def test_a_reboot_by_regrow_can_wait_so_it_keeps_the_budget():
    faulty = Faulty()
    drain = replace(SETTINGS.drain, deadline=5 * MINUTE, on_deadline=IN_TIME)
    faulty.settings = replace(SETTINGS, policy=replace(SETTINGS.policy, drain=drain))
    faulty.world.budgeted.add("web-1-0")
    assert {"delete pod", "reboot"}.isdisjoint(faulty.run(8))
    assert faulty.alerts == ["drain-stopped"]


@pytest.mark.parametrize("ec2", ["confirms it", "does not answer", "knows none", "has no request"])
def test_a_spot_notice_overrides_a_pdb_only_if_ec2_confirms_it_or_cannot_be_asked(ec2):
    def fail(call):
        if call.method == "spot_interruptions" and ec2 == "does not answer":
            raise RetryableError("EC2: Unavailable")

    def forget_notice(world):
        if ec2 in ("knows none", "has no request") and world.nodes[ONE].notice:
            world.interrupted.clear()
            world.violations.clear()

    world = with_pod()
    world.budgeted.add("web")
    world.before = fail
    # With a terminate hook, the group would take the machine at the notice.
    world.hooks[WORKERS] = ()
    interrupt(world, ONE)
    in_reservation = ec2 == "has no request"
    world.instances[ONE] = replace(world.instances[ONE], in_capacity_reservation=in_reservation)
    seconds(world, 1.8, forget_notice)
    is_deleted = any(what == "delete pod" for what, _ in world.effects)
    assert is_deleted is (ec2 != "knows none")
    assert is_deleted is ("has deleted them" in (alert_about_pods(world) or ""))
