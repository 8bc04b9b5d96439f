"""A restore begins after its wait or on request, and is cancelled if the facts change."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.control_planes.restore.restore_opening import next_record
from functions.domain.etcd.restore import NoRemedy, Phase, RemedyKind, RestoreRequest, Stage
from functions.domain.objects.resources import InstanceState
from tests.model.builders import NOW
from tests.model.restores import (
    ALL,
    ASK,
    LOST_AT,
    MINUTE,
    NUMBER,
    PAUSE,
    SILENT,
    A,
    B,
    a_restore,
    evidence,
    in_phase,
    replacement,
    survivor,
)

SECOND = timedelta(seconds=1)
ALONE = evidence(survivor(A))
REQUEST = RestoreRequest(NOW, RemedyKind.SURVIVOR, (A,))


def decided(facts, request=None, policy=ALL, **changes):
    return next_record(replace(facts, **changes), request, policy, 60 * MINUTE)


def test_an_automatic_restore_waits_two_minutes_and_then_counts_for_a_day():
    assert isinstance(decided(ALONE, lost_since=NOW - 9 * SECOND), NoRemedy)
    opened = decided(ALONE, lost_since=NOW - 10 * SECOND)
    due = NOW + 2 * MINUTE
    assert decided(ALONE, last=opened, at=due - SECOND).stage is Stage.WAITING
    begun = decided(ALONE, last=opened, at=due)
    assert (begun.stage, begun.automatic_after) == (Stage.FREEZING, due + timedelta(days=1))


@pytest.mark.parametrize(
    ("changes", "stage"),
    [
        ({"pause": PAUSE}, Stage.CANCELLED),
        ({"machines": (replacement(),)}, Stage.CANCELLED),
        ({"machines": (survivor(A), survivor(B))}, Stage.CANCELLED),
        ({"machines": (survivor(A, state=SILENT),)}, Stage.WAITING),
    ],
)
def test_the_conditions_are_checked_again_after_the_wait(changes, stage):
    restore = decided(ALONE, last=decided(ALONE), at=NOW + 2 * MINUTE, **changes)
    assert (restore.stage, restore.automatic_after) == (stage, None)


def test_the_number_is_higher_than_that_of_the_table_and_of_every_machine():
    assert decided(ALONE).number == 1
    assert decided(ALONE, last=a_restore(Stage.DONE)).number == NUMBER + 1
    assert decided(evidence(in_phase(survivor(A), Phase.THAWED, number=9))).number == 10


def test_a_request_begins_at_once_even_in_a_pause_or_during_the_wait():
    begun = decided(ALONE, REQUEST, ASK, pause=PAUSE)
    assert (begun.stage, begun.requested_at, begun.automatic_after) == (Stage.FREEZING, NOW, None)
    assert decided(ALONE, REQUEST, last=decided(ALONE)).stage is Stage.FREEZING


def test_a_request_is_used_only_once_and_only_for_two_minutes():
    failed = decided(ALONE, REQUEST, ASK).entering(Stage.FAILED, "a test", NOW)
    assert isinstance(decided(ALONE, REQUEST, ASK, last=failed), NoRemedy)
    assert isinstance(decided(ALONE, REQUEST, ASK, at=NOW + 2 * MINUTE), NoRemedy)
    again = replace(REQUEST, at=NOW + SECOND)
    assert decided(ALONE, again, ASK, last=failed, at=NOW + 2 * MINUTE).stage is Stage.FREEZING


def test_a_request_for_a_survivor_that_has_died_is_cancelled_with_the_reason():
    restore = decided(evidence(replacement()), REQUEST, ASK)
    assert (restore.stage, restore.requested_at) == (Stage.CANCELLED, NOW)
    assert "no control plane with etcd's data is left" in restore.steps[-1].text


def test_a_request_for_a_snapshot_waits_30_seconds_for_its_new_machine_to_answer():
    request = RestoreRequest.of(decided(evidence(replacement())).remedy, NOW)
    silent = evidence(replacement(state=SILENT))
    assert isinstance(decided(silent, request, ASK, at=NOW + 29 * SECOND), NoRemedy)
    assert decided(silent, request, ASK, at=NOW + 30 * SECOND).stage is Stage.CANCELLED
    assert decided(silent, REQUEST, ASK).stage is Stage.CANCELLED
    answered = decided(evidence(replacement()), request, ASK, at=NOW + 29 * SECOND)
    assert answered.stage is Stage.FREEZING


def test_an_announced_restore_from_a_snapshot_waits_for_its_new_machine_to_answer():
    opened = decided(evidence(replacement()))
    silent = evidence(replacement(state=SILENT))
    late = opened.begins_at + 10 * MINUTE
    assert decided(silent, last=opened, at=late - SECOND).stage is Stage.WAITING
    assert decided(silent, last=opened, at=late).stage is Stage.CANCELLED
    assert decided(silent, last=decided(ALONE)).stage is Stage.CANCELLED


def test_each_host_is_left_only_after_it_has_failed_for_five_minutes():
    facts = evidence(
        survivor(A, state=SILENT, host_failed_since=NOW),
        survivor(B, state=SILENT, host_failed_since=NOW + MINUTE),
    )
    opened = decided(facts)
    assert decided(facts, last=opened, at=NOW + 5 * MINUTE - SECOND).stage is Stage.WAITING
    begun = decided(facts, last=opened, at=NOW + 5 * MINUTE)
    assert (begun.stage, begun.remedy.broken_hosts) == (Stage.STARTING_INSTANCES, (A,))
    assert decided(facts, last=begun, at=NOW + 6 * MINUTE).remedy.broken_hosts == (A, B)


@pytest.mark.parametrize(
    ("machine", "minutes", "stage"),
    [
        (survivor(A, state=SILENT), 9, Stage.STARTING_INSTANCES),
        (survivor(A, state=SILENT), 10, Stage.FAILED),
        (survivor(A), 1, Stage.CANCELLED),
    ],
)
def test_started_instances_get_ten_minutes_unless_they_are_too_few(machine, minutes, stage):
    facts = evidence(survivor(A, "Terminating:Wait", InstanceState.STOPPED))
    due = LOST_AT + 2 * MINUTE
    assert decided(facts, at=due - SECOND).stage is Stage.WAITING
    begun = decided(facts, at=due)
    assert decided(evidence(machine), last=begun, at=due + minutes * MINUTE).stage is stage


@pytest.mark.parametrize(
    ("minutes", "stage"), [(119, Stage.STARTING_INSTANCES), (120, Stage.FAILED)]
)
def test_an_instance_that_ec2_does_not_start_is_given_up_after_two_hours(minutes, stage):
    facts = evidence(survivor(A, "Terminating:Wait", InstanceState.STOPPED), at=NOW + MINUTE)
    assert decided(facts, last=decided(facts), at=facts.at + minutes * MINUTE).stage is stage


def test_a_pause_ends_only_an_automatic_start_of_instances():
    facts = evidence(survivor(A, "Terminating:Wait", InstanceState.STOPPED), at=NOW + MINUTE)
    begun = decided(facts)
    assert decided(facts, last=begun, pause=PAUSE).steps[-1].text == str(PAUSE)
    asked = replace(begun, requested_at=NOW)
    assert decided(facts, last=asked, pause=PAUSE).stage is Stage.STARTING_INSTANCES


@pytest.mark.parametrize(("asked_at", "begins"), [(NOW, False), (NOW + SECOND, True)])
def test_a_request_from_before_the_end_of_a_restore_begins_no_other(asked_at, begins):
    request = RestoreRequest(asked_at, RemedyKind.SURVIVOR, (A,))
    result = decided(ALONE, request, ASK, last=a_restore(Stage.FAILED), at=NOW + SECOND)
    assert isinstance(result, NoRemedy) is not begins
