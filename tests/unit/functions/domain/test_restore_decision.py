"""Regrow chooses the first remedy that fits, and each refusal is one fact away from a remedy."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.control_planes.restore.restore_decision import automatic_remedy, choose_remedy
from functions.domain.etcd.members import Versions
from functions.domain.etcd.restore import (
    Evidence,
    MachineState,
    Obstacle,
    Remedy,
    RemedyKind,
    RestoreRequest,
    Stage,
)
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import InstanceState
from functions.domain.policy.policy import Mode
from tests.model.builders import NOW
from tests.model.restores import (
    ALL,
    ASK,
    LOST_AT,
    MINUTE,
    NEW,
    PAUSE,
    SILENT,
    SNAPSHOT,
    SURVIVOR,
    VERSIONS,
    A,
    B,
    a_restore,
    evidence,
    replacement,
    survivor,
)

HOUR = timedelta(hours=1)
START = RemedyKind.START_INSTANCES
ALONE = evidence(survivor(A), replacement(state=SILENT))
ALL_LOST = evidence(replacement())
LEARNER = MachineState(True, False, True, VERSIONS)


def with_image(kubernetes, etcd):
    return evidence(
        replacement(state=MachineState(False, False, False, Versions(kubernetes, etcd)))
    )


def beside_survivor(*others, **changes):
    return evidence(survivor(A), *others, **changes)


def outcome(decision):
    return getattr(decision, "kind", None) or decision.obstacle


ASKED = {
    "one survivor, and a replacement that is silent": (ALONE, RemedyKind.SURVIVOR),
    "a pause": (replace(ALONE, pause=PAUSE), RemedyKind.SURVIVOR),
    "a quorum": (replace(ALONE, has_quorum=True), Obstacle.HAS_QUORUM),
    "EC2 is away": (Unknown("EC2 does not answer"), Obstacle.UNKNOWN),
    "never initialised": (replace(ALONE, is_initialised=False), Obstacle.NOT_CREATED),
    "another region": (replace(ALONE, groups=()), Obstacle.NOT_CREATED),
    "a silent machine": (beside_survivor(survivor(B, state=SILENT)), Obstacle.SILENT),
    "a silent replacement with a token": (
        beside_survivor(replacement(state=SILENT, was_admitted=True)),
        Obstacle.SILENT,
    ),
    "a silent machine in service without any record": (
        beside_survivor(survivor(B, state=SILENT, was_admitted=False)),
        Obstacle.SILENT,
    ),
    "one is shutting down": (
        beside_survivor(survivor(B, ec2=InstanceState.SHUTTING_DOWN)),
        Obstacle.SILENT,
    ),
    "EC2 does not know one": (
        beside_survivor(survivor(B, instance=None, state=SILENT)),
        Obstacle.SILENT,
    ),
    "two of three": (beside_survivor(survivor(B)), Obstacle.MAJORITY),
    "two of five": (beside_survivor(survivor(B), desired=5), RemedyKind.SURVIVOR),
    "one of one": (beside_survivor(desired=1), Obstacle.MAJORITY),
    "a learner is no majority": (beside_survivor(replacement(state=LEARNER)), RemedyKind.SURVIVOR),
    "a retired one is no majority": (
        beside_survivor(survivor(B, is_retired=True)),
        RemedyKind.SURVIVOR,
    ),
    "one is stopped": (beside_survivor(survivor(B, ec2=InstanceState.STOPPED)), START),
    "a failed host": (beside_survivor(survivor(B, state=SILENT, host_failed_since=NOW)), START),
    "a failed check of a machine that answers": (
        evidence(survivor(A, host_failed_since=NOW)),
        RemedyKind.SURVIVOR,
    ),
    "a failed host that was started during this loss": (
        evidence(survivor(B, state=SILENT, host_failed_since=NOW), lost_since=NOW - 48 * HOUR),
        Obstacle.SILENT,
    ),
    "no data": (ALL_LOST, RemedyKind.SNAPSHOT),
    "no snapshot": (replace(ALL_LOST, snapshot=None), Obstacle.NO_SNAPSHOT),
    "no saved keys": (
        replace(ALL_LOST, snapshot=replace(SNAPSHOT, authorities_saved=False)),
        Obstacle.NO_SNAPSHOT,
    ),
    "no saved configuration": (
        replace(ALL_LOST, snapshot=replace(SNAPSHOT, versions=None)),
        Obstacle.NO_SNAPSHOT,
    ),
    "no replacement answers": (evidence(replacement(state=SILENT)), Obstacle.NO_HOST),
    "other patch versions": (with_image("1.34.9", "3.6.1"), RemedyKind.SNAPSHOT),
    "another etcd": (with_image("1.34.3", "3.7.0"), Obstacle.NO_HOST),
    "another Kubernetes": (with_image("1.35.3", "3.6.8"), Obstacle.NO_HOST),
    "a damaged survivor needs no saved keys": (
        replace(
            ALONE,
            last=a_restore(Stage.FAILED, damaged=(A,)),
            snapshot=replace(SNAPSHOT, authorities_saved=False),
        ),
        RemedyKind.SNAPSHOT,
    ),
    "damage of an earlier loss": (
        replace(ALONE, last=a_restore(Stage.FAILED, damaged=(A,), lost_since=NOW - HOUR)),
        RemedyKind.SURVIVOR,
    ),
}


@pytest.mark.parametrize(("facts", "expected"), ASKED.values(), ids=ASKED)
def test_the_operator_gets_the_first_remedy_that_fits(facts, expected):
    assert outcome(choose_remedy(facts, ASK)) is expected


def taken(age):
    return replace(ALL_LOST, snapshot=replace(SNAPSHOT, at=LOST_AT - age))


def blocked_until(end):
    return replace(ALONE, last=a_restore(Stage.DONE, automatic_after=end))


GIVEN_UP = evidence(survivor(A, "Terminating:Wait", InstanceState.STOPPED))
BY_ITSELF = {
    "ask": (ALONE, ASK, Obstacle.SETTING),
    "ask starts nothing": (GIVEN_UP, ASK, Obstacle.SETTING),
    "survivor": (ALONE, SURVIVOR, RemedyKind.SURVIVOR),
    "observed": (ALONE, replace(SURVIVOR, mode=Mode.OBSERVE), Obstacle.OBSERVED),
    "a pause": (replace(ALONE, pause=PAUSE), ALL, Obstacle.PAUSED),
    "survivor takes no snapshot": (ALL_LOST, SURVIVOR, Obstacle.SETTING),
    "two intervals": (taken(2 * HOUR), ALL, RemedyKind.SNAPSHOT),
    "more than two intervals": (taken(2 * HOUR + MINUTE), ALL, Obstacle.OLD_SNAPSHOT),
    "within 24 hours": (blocked_until(NOW + MINUTE), ALL, Obstacle.TOO_SOON),
    "after 24 hours": (blocked_until(NOW), ALL, RemedyKind.SURVIVOR),
    "a start within 24 hours": (replace(GIVEN_UP, last=blocked_until(NOW + HOUR).last), ALL, START),
    "stopped in standby": (
        evidence(survivor(A, "Standby", InstanceState.STOPPED)),
        ALL,
        Obstacle.SILENT,
    ),
}


@pytest.mark.parametrize(("facts", "policy", "expected"), BY_ITSELF.values(), ids=BY_ITSELF)
def test_by_itself_regrow_does_only_what_the_setting_allows(facts, policy, expected):
    assert outcome(automatic_remedy(facts, policy, HOUR)) is expected


def asked_for(facts: Evidence) -> Remedy:
    remedy = choose_remedy(facts, ASK)
    assert isinstance(remedy, Remedy)
    return remedy


def test_only_the_setting_snapshot_lets_a_newer_snapshot_replace_the_survivors_data():
    assert automatic_remedy(ALONE, SURVIVOR, HOUR) == replace(asked_for(ALONE), snapshot=None)
    assert automatic_remedy(ALONE, ALL, HOUR) == replace(asked_for(ALONE), snapshot=SNAPSHOT)


def test_a_replacement_is_frozen_only_if_it_has_data_or_gets_the_snapshot():
    assert asked_for(ALONE).machines == (A,)
    assert asked_for(beside_survivor(replacement(state=LEARNER))).machines == (A, NEW)
    assert asked_for(ALL_LOST).machines == (NEW,)


def test_a_request_covers_no_remedy_that_loses_more():
    both = asked_for(beside_survivor(survivor(B), desired=5))
    one, snapshot = asked_for(ALONE), asked_for(ALL_LOST)
    older = asked_for(taken(HOUR))
    assert RestoreRequest.of(one, NOW).covers(both)
    assert not RestoreRequest.of(both, NOW).covers(one)
    assert not RestoreRequest.of(one, NOW).covers(snapshot)
    assert RestoreRequest.of(older, NOW).covers(snapshot)
    assert not RestoreRequest.of(snapshot, NOW).covers(older)
