"""The operator learns early which evictions cannot succeed, and why."""

from datetime import timedelta

import pytest

from functions.domain.policy.drain_policy import Obstacle, OnDeadline
from functions.errors import RetryableError
from tests.faults.helpers.drains import alert_about_pods, seconds, with_pod
from tests.faults.helpers.renewals import renew
from tests.faults.helpers.unhealthy_workers import Faulty
from tests.model.builders import NOW, ONE
from tests.model.worlds import interrupt, let_go, schedule

MINUTE = timedelta(minutes=1)
TWO_BUDGETS = ("it has two budgets: one, two\x1b[2J", Obstacle.SEVERAL_BUDGETS)
NAMED = "default/web: it has two budgets: one, two\\x1b[2J"
LONGER = "REGROW_DRAIN_DEADLINE_S"


def early_alerts(world):
    return [text for alert, text in world.alerts if alert == f"drain-blocked {ONE}"]


def maintain(world, one):
    schedule(world, one, NOW + 3 * MINUTE)


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        (let_go, "12:02:00 UTC at the latest. Then Auto Scaling terminates"),
        (interrupt, "12:01:50 UTC at the latest. Then AWS interrupts"),
        (maintain, "12:02:50 UTC at the latest. Then AWS interrupts"),
    ],
)
def test_both_alerts_name_the_reason_and_the_machine_ends_as_with_any_budget(begin, end):
    world, usual = with_pod(), with_pod()
    world.unevictable["web"] = TWO_BUDGETS
    usual.budgeted.add("web")
    for each in (world, usual):
        begin(each, ONE)
    drain = {"deadline": 2 * MINUTE, "on_deadline": OnDeadline.RELEASE}
    assert seconds(world, 3, **drain) == seconds(usual, 3, **drain)
    (early,) = early_alerts(world)
    assert NAMED in early
    assert end in early
    assert NAMED in alert_about_pods(world)
    assert LONGER not in alert_about_pods(world)
    assert early_alerts(usual) == []
    assert "default/web: the budget allows none" in alert_about_pods(usual)
    assert (LONGER in alert_about_pods(usual)) == (begin is let_go)


def test_a_renewal_reports_its_own_longer_deadline():
    world = with_pod()
    world.unevictable["web"] = TWO_BUDGETS
    renew(world, ONE)
    assert "complete hook" not in seconds(world, 2, deadline=MINUTE)
    (early,) = early_alerts(world)
    assert "Then Auto Scaling terminates" in early
    assert f"{NOW:%Y-%m-%d} 12:01" not in early


def test_a_blocked_repair_announces_no_termination():
    faulty = Faulty()
    faulty.world.unevictable["web-1-0"] = TWO_BUDGETS
    assert "reboot" not in faulty.run(2)
    (early,) = early_alerts(faulty.world)
    assert "No time is set" in early


@pytest.mark.parametrize("obstacle", [Obstacle.STRICT_BUDGET, Obstacle.ADMISSION])
@pytest.mark.parametrize(("minutes", "alerts"), [(4, 0), (6, 1)])
def test_a_refusal_that_a_controller_may_lift_gets_five_minutes(obstacle, minutes, alerts):
    world = with_pod()
    world.unevictable["web"] = ("no", obstacle)
    let_go(world, ONE)
    seconds(world, minutes)
    assert len(early_alerts(world)) == alerts
    is_failing = any(alert == f"keeps-failing {ONE}" for alert, _ in world.alerts)
    assert is_failing == (bool(alerts) and obstacle is Obstacle.ADMISSION)


def test_waiting_may_help_the_pod_of_a_job():
    world = with_pod(may_finish=True)
    world.unevictable["web"] = TWO_BUDGETS
    let_go(world, ONE)
    seconds(world, 2, deadline=MINUTE, on_deadline=OnDeadline.RELEASE)
    assert early_alerts(world) == []
    assert LONGER in alert_about_pods(world)


def test_the_last_alert_has_the_error_of_an_eviction_that_fails():
    def fail(call):
        if call.method == "evict_pod":
            raise RetryableError('failed calling webhook "keep.example.com"')

    world = with_pod()
    world.before = fail
    let_go(world, ONE)
    assert "complete hook" in seconds(world, 2, deadline=MINUTE)
    assert "keep.example.com" in alert_about_pods(world)
    assert LONGER not in alert_about_pods(world)
