"""Only the AWS notices that can still come true count for a machine, the most urgent first."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Unpack

import pytest

from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.interruptions import (
    MAINTENANCE_WINDOW,
    cordon_blocker,
    early_drain_blocker,
    effective_notice,
    is_last_schedulable,
    workers_that_can_take_pods,
)
from functions.domain.objects.notice import (
    REBALANCE_VALID_FOR,
    SPOT_NOTICE,
    Cause,
    Notice,
    ScheduledEvent,
)
from functions.domain.objects.resources import CORDONED_ANNOTATION, NOTICE_ANNOTATION, Taint
from functions.domain.policy.policy import Policy
from tests.model.builders import (
    NOW,
    ONE,
    THREE,
    TWO,
    facts,
    facts_but,
    fleet,
    group,
    instance,
    member,
    node,
)
from tests.model.changes import FactsChanges

POLICY = Policy()
SPOT = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
ADVICE = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + REBALANCE_VALID_FOR)
MAINTENANCE = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW)
LATEST = NOW + POLICY.maintenance_lead_time
SOON, LATE = (
    ScheduledEvent("instance-reboot", LATEST),
    ScheduledEvent("instance-stop", LATEST + timedelta(seconds=1)),
)


def of_spot(**changes: Unpack[FactsChanges]) -> Facts:
    return facts_but(changes, instance=instance(is_spot=True), other_workers=frozenset({TWO}))


@pytest.mark.parametrize(
    ("seen", "counts"),
    [
        (of_spot(announced=SPOT), SPOT),
        (of_spot(announced=SPOT, instance=instance(is_spot=True, launched_at=NOW)), SPOT),
        (
            of_spot(
                announced=SPOT,
                instance=instance(is_spot=True, launched_at=NOW + timedelta(seconds=1)),
            ),
            None,
        ),
        (
            of_spot(announced=SPOT, node=node(annotations={NOTICE_ANNOTATION: ADVICE.to_json()})),
            SPOT,
        ),
        (
            of_spot(announced=ADVICE, node=node(annotations={NOTICE_ANNOTATION: SPOT.to_json()})),
            SPOT,
        ),
        (facts(announced=SPOT), None),
        (
            facts(announced=MAINTENANCE, scheduled_events=(LATE, SOON)),
            replace(MAINTENANCE, until=LATEST),
        ),
        (facts(announced=MAINTENANCE, scheduled_events=(LATE,)), None),
        (
            facts(
                announced=MAINTENANCE, scheduled_events=(replace(SOON, description="[Canceled] x"),)
            ),
            None,
        ),
        (facts(announced=MAINTENANCE, scheduled_events=Unknown("no answer")), None),
        (
            facts(
                node=node(annotations={NOTICE_ANNOTATION: MAINTENANCE.to_json()}),
                scheduled_events=Unknown("no answer"),
            ),
            MAINTENANCE,
        ),
    ],
    ids=[
        "taken",
        "interrupted right after its launch",
        "interrupted before it was started again",
        "interrupted after a rebalance notice",
        "interrupted, and a rebalance notice arrives",
        "no Spot machine",
        "rebooted in time, and stopped later",
        "stopped later",
        "called off",
        "not known to EC2 for the moment",
        "begun, and not known to EC2 for the moment",
    ],
)
def test_only_a_notice_that_can_still_come_true_counts(seen: Facts, counts: Notice | None) -> None:
    assert effective_notice(seen, POLICY) == counts


def test_a_worker_can_take_pods_only_if_it_is_schedulable_and_has_no_maintenance_then() -> None:
    workers, own = (
        (group(member(ONE), member(TWO), member(THREE)),),
        {THREE: (ScheduledEvent("instance-reboot", NOW),)},
    )
    for after, there in (
        (MAINTENANCE_WINDOW, {ONE}),
        (MAINTENANCE_WINDOW + timedelta(seconds=1), {ONE, TWO}),
    ):
        events = own | {TWO: (ScheduledEvent("instance-reboot", NOW + after),)}
        assert workers_that_can_take_pods(THREE, workers, {ONE: True, TWO: True}, events) == there
    assert workers_that_can_take_pods(THREE, workers, {ONE: True}, {}) == {ONE}


def test_a_worker_that_the_operator_uncordoned_is_not_uncordoned_again() -> None:
    marks = {NOTICE_ANNOTATION: ADVICE.to_json(), CORDONED_ANNOTATION: NOW.isoformat()}
    for closed in (True, False):
        there = node(unschedulable=closed, annotations=marks)
        assert is_last_schedulable(of_spot(node=there, other_workers=frozenset())) is closed


def test_a_worker_that_the_operator_cordoned_is_not_uncordoned_when_it_is_needed() -> None:
    there = node(unschedulable=True, annotations={NOTICE_ANNOTATION: ADVICE.to_json()})
    assert not is_last_schedulable(of_spot(node=there, other_workers=frozenset()))


@pytest.mark.parametrize(
    ("closed_again", "ours"), [(None, True), (2, True), (600, True), (1200, False)]
)
def test_a_cordon_that_came_long_after_regrows_belongs_to_the_operator(
    closed_again: int | None, *, ours: bool
) -> None:
    """Regrow's annotation stays on the Node when the operator removes Regrow's cordon."""
    added = (
        None
        if closed_again is None
        else f"{NOW + timedelta(seconds=closed_again):%Y-%m-%dT%H:%M:%SZ}"
    )
    taint = Taint("node.kubernetes.io/unschedulable", "NoSchedule", time_added=added)
    marks = {CORDONED_ANNOTATION: NOW.isoformat()}
    assert node(unschedulable=True, taints=(taint,), annotations=marks).cordoned_by_regrow is ours


def test_a_rebalance_notice_cordons_no_worker_while_its_groups_are_unknown() -> None:
    assert cordon_blocker(facts(fleet=Unknown("no answer"), other_workers=frozenset()))


def test_a_rebalance_notice_ends_when_the_instance_is_started_again() -> None:
    restarted = instance(is_spot=True, launched_at=NOW + timedelta(seconds=1))
    assert effective_notice(of_spot(announced=ADVICE), POLICY) == ADVICE
    assert effective_notice(of_spot(announced=ADVICE, instance=restarted), POLICY) is None


def test_the_last_worker_stays_cordoned_if_aws_interrupts_it() -> None:
    marks = {NOTICE_ANNOTATION: SPOT.to_json(), CORDONED_ANNOTATION: NOW.isoformat()}
    cordoned = node(unschedulable=True, annotations=marks)
    assert not is_last_schedulable(of_spot(node=cordoned, other_workers=frozenset()))


def test_workers_that_ec2_also_stops_take_pods_only_if_they_are_at_least_half() -> None:
    workers = (group(member(ONE), member(TWO), member(THREE)),)
    schedulable = dict.fromkeys((ONE, TWO, THREE), True)
    stops = dict.fromkeys(schedulable, (ScheduledEvent("instance-stop", NOW),))
    assert workers_that_can_take_pods(ONE, workers, schedulable, stops) == {TWO, THREE}
    assert workers_that_can_take_pods(TWO, workers, schedulable, stops) == set()


def test_one_other_worker_is_enough_for_the_drain_before_a_stop() -> None:
    seen = facts(
        fleet=fleet(group(member(ONE), member(TWO), member(THREE))),
        notice=replace(MAINTENANCE, action="instance-stop"),
    )
    assert early_drain_blocker(replace(seen, other_workers=frozenset({TWO}))) is None
    assert early_drain_blocker(replace(seen, other_workers=frozenset())) == (
        "0 of 3 workers could take its pods, but a drain needs at least one worker"
    )
