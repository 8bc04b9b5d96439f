"""The operator gets one alert for each problem that matters.

A single machine gets its own alert. Many problems at once are reported together.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.alerts.messages import AlertAttributes, AlertKind, AlertMessage, Severity
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import Condition, InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import (
    ALERT_WINDOW,
    MAX_SINGLE_ALERTS,
    notify,
    notify_if_lasting,
    notify_or_raise,
    send_pending_alerts,
)
from functions.settings import AlertLevel
from functions.sweep.sweep import run_sweep
from tests.faults.helpers.driving import Drive, at, run_for, run_to_end
from tests.model.builders import ONE, SETTINGS, TWO, WORKERS, control_plane_node, machine
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, interrupt, kill, let_go, listed_as, schedule

DAY = timedelta(days=1)
HUNDRED = [machine(number) for number in range(100)]


def tell_of(world: World, *machines: InstanceId) -> None:
    for one in machines:
        about = AlertAttributes(AlertKind.REFUSED, one, "blue")
        notify_or_raise(
            outside_of(world),
            AlertMessage(f"action-postponed#{one}", f"{one} is left alone", "why", DAY, about),
            now=world.now,
        )


def test_many_alerts_at_once_are_sent_as_a_few_messages_and_one_summary() -> None:
    world = World()
    tell_of(world, *HUNDRED)
    assert [subject for subject, _ in world.alerts_in_words] == [
        f"{one} is left alone" for one in HUNDRED[:MAX_SINGLE_ALERTS]
    ]

    send_pending_alerts(outside_of(world), now=world.now)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS + 1
    subject, text = world.alerts_in_words[-1]
    assert (
        subject
        == f"{100 - MAX_SINGLE_ALERTS} more, such as: {HUNDRED[MAX_SINGLE_ALERTS]} is left alone"
    )
    assert f"{HUNDRED[MAX_SINGLE_ALERTS]} is left alone: why" in text
    assert "and 45 more" in text
    assert (world.alerts_about[-1], world.alerts_about[-1].severity) == (
        AlertAttributes(AlertKind.REFUSED, "", "blue"),
        Severity.WARNING,
    )

    send_pending_alerts(outside_of(world), now=world.now)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS + 1, "nothing is told twice"


def test_the_summary_of_many_alerts_does_not_cut_off_commands() -> None:
    world = World()
    what_to_do = f"To replace it, run: regrow replace {ONE}"
    for one in HUNDRED[: MAX_SINGLE_ALERTS + 1]:
        about = AlertAttributes(AlertKind.FAILED, one)
        text = f"{what_to_do}\n{'why ' * 150}\n{what_to_do}"
        message = AlertMessage(f"launch-failed#{one}", "a launch failed", text, DAY, about)
        notify(outside_of(world), message, now=world.now)
    send_pending_alerts(outside_of(world), now=world.now)
    _, together = world.alerts_in_words[-1]
    commands = [line for line in together.splitlines() if "regrow" in line]
    assert commands
    assert all(line.endswith(what_to_do) for line in commands)


def test_a_later_pass_sends_the_alert_that_a_killed_pass_did_not_send() -> None:
    """A killed function cannot handle its failure. An uncaught exception imitates this."""

    class KilledError(BaseException):
        pass

    def killed(call: Call) -> None:
        if call.method == "send":
            raise KilledError

    world = World()
    world.before = killed
    with pytest.raises(KilledError):
        tell_of(world, ONE)
    world.before = lambda _: None
    tell_of(world, ONE)
    assert world.alerts_in_words == [], "that pass may still be at it"
    for _ in range(2):
        # SQS delivers the message again.
        world.now += timedelta(seconds=40)
        tell_of(world, ONE)
    assert [subject for subject, _ in world.alerts_in_words] == [f"{ONE} is left alone"]


def test_further_alerts_of_the_same_kind_wait_for_the_next_summary() -> None:
    world = World()
    tell_of(world, *HUNDRED[:50])
    send_pending_alerts(outside_of(world), now=world.now)
    tell_of(world, *HUNDRED[50:])
    send_pending_alerts(outside_of(world), now=world.now)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS + 1
    send_pending_alerts(outside_of(world), now=world.now + ALERT_WINDOW)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS + 2


def test_a_summary_that_could_not_be_sent_is_sent_later() -> None:
    world = World()
    tell_of(world, *HUNDRED)
    silent = [True]

    def before(call: Call) -> None:
        if silent and call.method == "send":
            silent.pop()
            raise RetryableError("SNS does not answer")

    world.before = before
    send_pending_alerts(outside_of(world), now=world.now)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS
    send_pending_alerts(outside_of(world), now=world.now + ALERT_WINDOW)
    assert len(world.alerts_in_words) == MAX_SINGLE_ALERTS + 1


def healed(tell: AlertLevel) -> World:
    """Return a world in which a worker has died and its case is closed."""
    world = a_cluster()
    kill(world, machine(1))
    world.passes.append(ReconcileRequest(machine(1), "it died"))
    run_to_end(world, settings=replace(SETTINGS, alert_level=tell))
    return world


def test_alert_level_trouble_sends_nothing_about_a_successful_clean_up() -> None:
    assert healed(AlertLevel.TROUBLE).alerts == []


def test_alert_level_outcome_reports_the_steps_and_the_duration_of_a_clean_up() -> None:
    world = healed(AlertLevel.OUTCOME)
    ((alert, text),) = world.alerts
    assert alert == f"cleanup-finished {machine(1)}"
    assert "is complete" in text
    assert "was closed after " in text
    assert "Steps taken:\n- taint the Node out of service\n- delete its pods" in text
    assert "Fence" not in text
    assert [about.kind for about in world.alerts_about] == [AlertKind.SUCCEEDED]


def test_alert_level_all_also_reports_the_start_of_a_clean_up() -> None:
    kinds = [about.kind for about in healed(AlertLevel.ALL).alerts_about]
    assert kinds == [AlertKind.STARTED, AlertKind.SUCCEEDED]


def planned(world: World, one: InstanceId) -> ReconcileRequest:
    return ReconcileRequest(
        one, "Health", notice=schedule(world, one, world.now + timedelta(minutes=30))
    )


def interrupted(world: World, one: InstanceId) -> ReconcileRequest:
    return ReconcileRequest(one, "Spot", notice=interrupt(world, one))


def scaled_in(world: World, one: InstanceId) -> ReconcileRequest:
    let_go(world, one)
    return ReconcileRequest(one, "its group terminates it")


def drained(
    tell: AlertLevel,
    announce: Callable[[World, InstanceId], ReconcileRequest],
    *machines: InstanceId,
) -> World:
    """Announce an event for each machine, and run the world within the Spot notice period.

    The sweep runs every minute.
    """
    world = a_cluster(max(3, len(machines)), volumes=False)
    world.passes += [announce(world, one) for one in machines]
    settings, next_sweep = replace(SETTINGS, alert_level=tell), world.now + timedelta(seconds=1)
    Drive(world, settings, next_sweep=next_sweep).run(timedelta(seconds=90))
    return world


def of_drains(world: World) -> list[tuple[str, AlertAttributes]]:
    return [
        (alert, about)
        for (alert, _), about in zip(world.alerts, world.alerts_about, strict=True)
        if alert.startswith("drain-")
    ]


@pytest.mark.parametrize(
    ("announce", "why"),
    [(planned, "EC2 has scheduled"), (interrupted, "AWS will"), (scaled_in, "Terminating")],
)
def test_alert_level_all_reports_the_start_of_a_drain_once_with_its_reason(
    announce: Callable[[World, InstanceId], ReconcileRequest], why: str
) -> None:
    world = drained(AlertLevel.ALL, announce, ONE)
    begun = AlertAttributes(AlertKind.STARTED, ONE, WORKERS)
    assert of_drains(world) == [(f"drain-started {ONE}", begun)]
    assert why in world.alerts_in_words[0][1]
    for quieter in (AlertLevel.TROUBLE, AlertLevel.OUTCOME):
        assert of_drains(drained(quieter, announce, ONE)) == []


@pytest.mark.parametrize(
    ("tell", "told"), [(AlertLevel.TROUBLE, 0), (AlertLevel.OUTCOME, 1), (AlertLevel.ALL, 2)]
)
def test_a_cancelled_drain_is_reported_as_an_outcome(tell: AlertLevel, told: int) -> None:
    world = drained(tell, planned, ONE)
    schedule(world, ONE, world.now + timedelta(minutes=30), "[Canceled] ")
    run_for(world, timedelta(minutes=3), settings=replace(SETTINGS, alert_level=tell))
    assert not world.nodes[ONE].unschedulable
    assert len(of_drains(world)) == told
    if told:
        undone = AlertAttributes(AlertKind.SUCCEEDED, ONE, WORKERS)
        assert of_drains(world)[-1] == (f"drain-cancelled {ONE}", undone)


def test_many_drains_at_once_are_reported_in_a_few_messages_and_one_summary() -> None:
    world = drained(AlertLevel.ALL, interrupted, *(machine(number) for number in range(1, 31)))
    assert len(of_drains(world)) == MAX_SINGLE_ALERTS + 1
    last, _ = world.alerts_in_words[-1]
    assert last.startswith(f"{30 - MAX_SINGLE_ALERTS} more, such as: ")


def test_events_of_a_node_say_what_was_done_to_its_machine() -> None:
    world = a_cluster(3)
    kill(world, machine(1))
    let_go(world, machine(2))
    world.passes += [
        ReconcileRequest(machine(1), "it died"),
        ReconcileRequest(machine(2), "scale-in"),
    ]
    run_to_end(world)
    assert [reason for name, reason in world.events if name == machine(1)] == ["Fenced"]
    assert [reason for name, reason in world.events if name == machine(2)] == [
        "Draining",
        "Drained",
        "Fenced",
    ]


def test_healing_continues_although_node_events_cannot_be_created() -> None:
    world = a_cluster()
    kill(world, machine(1))
    world.passes.append(ReconcileRequest(machine(1), "it died"))

    def before(call: Call) -> None:
        if call.method == "create_event":
            raise RetryableError("403 Forbidden")

    world.before = before
    run_to_end(world)
    assert (world.alerts_in_words, world.cases, machine(1) in world.nodes) == ([], {}, False)


def denying(method: str) -> Callable[[Call], None]:
    def deny(call: Call) -> None:
        if call.method == method:
            raise ConfigurationError(f"{method} is denied")

    return deny


def test_a_later_sweep_sends_alerts_that_sns_refused_once_with_their_severity() -> None:
    world = a_cluster()
    messages = [
        AlertMessage(
            f"launch-failed#{one}",
            f"{one} is lost",
            "why",
            DAY,
            AlertAttributes(AlertKind.FAILED, one, WORKERS, critical=one == TWO),
        )
        for one in (ONE, TWO)
    ]
    world.before = denying("send")
    for message in messages:
        notify(outside_of(world), message, now=world.now)
    world.before = lambda _: None
    for minutes in range(1, 12):
        world.now += timedelta(minutes=1)
        run_sweep(outside_of(world), SETTINGS, now=world.now)
        notify(outside_of(world), messages[0], now=world.now)
        assert len(world.alerts_in_words) == 1, f"after {minutes} minutes"
    assert all(f"{one} is lost: why" in world.alerts_in_words[0][1] for one in (ONE, TWO))
    assert world.alerts_about[0].severity is Severity.CRITICAL


def in_vain(world: World) -> list[str]:
    return [text for alert, text in world.alerts if alert.startswith("keeps-failing")]


RARE = [
    pytest.param(method, marks=pytest.mark.before_release)
    for method in ("fence", "delete_node", "pods_on", "attachments_of")
]


@pytest.mark.slow
@pytest.mark.parametrize("method", ["open_case", "complete_hooks", *RARE])
def test_a_call_that_keeps_failing_is_reported_once_for_all_machines(method: str) -> None:
    world = a_cluster(12)
    kill(world, *HUNDRED[1:9])
    world.before = denying(method)
    run_for(world, timedelta(minutes=4.5))
    assert in_vain(world) == []
    run_for(world, timedelta(minutes=3))
    (text,) = in_vain(world)
    assert f"{method} is denied" in text
    assert " failed: " not in text, "that would name the step as programs do"
    run_for(world, timedelta(minutes=45))
    assert len(in_vain(world)) == 1


@pytest.mark.parametrize("method", ["fence", "pods_on"])
def test_a_failure_that_ends_within_minutes_causes_no_alert(method: str) -> None:
    world = a_cluster()
    kill(world, ONE)
    world.before = denying(method)
    run_for(world, timedelta(minutes=4))
    world.before = lambda _: None
    run_for(world, timedelta(minutes=10))
    assert (world.alerts_in_words, world.cases, ONE in world.nodes) == ([], {}, False)


def test_two_short_failures_with_a_success_between_them_cause_no_alert() -> None:
    world = a_cluster()
    world.budgeted |= {pod.name for pod, on in world.pods.items() if on == ONE}
    listed_as(world, ONE, "Terminating:Wait")
    world.passes.append(ReconcileRequest(ONE, "its group terminates it"))
    for _ in range(2):
        world.before = denying("node")
        run_for(world, timedelta(seconds=20))
        world.before = lambda _: None
        run_for(world, timedelta(minutes=6))
    assert in_vain(world) == []


@pytest.mark.before_release
def test_more_dead_machines_than_passes_can_handle_are_reported_as_a_backlog() -> None:
    world = a_cluster(160, volumes=False, pods_each=0)
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    kill(world, *(machine(number) for number in range(1, 151)))
    world.before = denying("open_case")
    run_for(world, timedelta(minutes=12))
    assert len(in_vain(world)) == 1


@pytest.mark.slow
def test_a_node_with_conflicting_data_causes_no_other_alert() -> None:
    world = a_cluster(2, volumes=False, control_planes=3)
    stray = machine(0xEE)
    world.nodes[stray] = control_plane_node(stray)
    run_for(world, timedelta(hours=1.5))
    assert [alert for alert, _ in world.alerts if stray in alert] == [f"conflicting-data {stray}"]


def test_an_alert_is_not_sent_again_because_dynamodb_fails_once() -> None:
    world = a_cluster()
    message = AlertMessage(
        "launch-failed#one",
        "One is lost",
        "why",
        DAY,
        AlertAttributes(AlertKind.FAILED, ONE, WORKERS),
    )
    assert notify(outside_of(world), message, now=world.now)
    world.before = denying("acquire_once")
    assert not notify(outside_of(world), message, now=world.now)
    world.before = lambda _: None
    run_for(world, timedelta(minutes=3))
    assert [subject for subject, _ in world.alerts_in_words] == ["One is lost"]


def test_a_summary_that_sns_refuses_does_not_block_alerts_of_another_kind() -> None:
    world = World()
    for kind in ("join-refused", "launch-failed"):
        for one in HUNDRED[: MAX_SINGLE_ALERTS + 2]:
            about = AlertAttributes(AlertKind.FAILED, one, "blue")
            notify_or_raise(
                outside_of(world),
                AlertMessage(f"{kind}#{one}", f"{kind}: {one}", "why", DAY, about),
                now=world.now,
            )
    refused: list[str] = []

    def refuse_the_first(call: Call) -> None:
        if call.method == "send" and not refused:
            refused.append(call.method)
            raise RetryableError("Invalid parameter: Subject")

    world.alerts_in_words.clear()
    world.before = refuse_the_first
    send_pending_alerts(outside_of(world), now=world.now)
    assert [subject[:16] for subject, _ in world.alerts_in_words] == ["2 more, such as:"]


def test_a_node_with_ever_new_problem_conditions_causes_at_most_twenty_alerts() -> None:
    world = a_cluster(3, volumes=False)
    for minute in range(10):
        since = world.now - timedelta(minutes=10)
        invented = tuple(
            Condition(f"K{minute}x{n}", "True", since=since, heartbeat_at=world.now)
            for n in range(20)
        )
        world.nodes[ONE] = replace(world.nodes[ONE], conditions=invented)
        run_for(world, timedelta(minutes=1))
    assert len(world.alerts_in_words) == 20


@pytest.mark.parametrize("side", ["before", "after"])
@pytest.mark.parametrize("number", [1, 2, 3])
def test_a_failed_call_sends_no_alert_before_its_problem_has_lasted(side, number):
    world = a_cluster(1)
    message = AlertMessage(
        "snapshot-overdue", "it is overdue", "why", DAY, AlertAttributes(AlertKind.REFUSED)
    )
    setattr(world, side, at(number, RetryableError("the table does not answer")))
    sent = []
    for _ in range(7):
        notify_if_lasting(outside_of(world), message, now=world.now, lasting=timedelta(minutes=5))
        sent.append(len(world.alerts))
        world.now += timedelta(minutes=1)
    assert (sent[4], sent[6]) == (0, 1)
