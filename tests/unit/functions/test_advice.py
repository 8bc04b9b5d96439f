"""Rebalance recommendations never cordon so many Nodes that pods cannot be scheduled."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.machine.assess import assess
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.interruptions import cordon_blocker, workers_that_can_take_pods
from functions.domain.objects.notice import (
    REBALANCE_VALID_FOR,
    SPOT_NOTICE,
    Cause,
    Notice,
    ScheduledEvent,
)
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    NOTICE_ANNOTATION,
    InstanceId,
    Node,
)
from functions.domain.policy.policy import Policy, Rebalance
from functions.reconcile.plan import Cordon, RecordRebalanceNotice, Step
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    NOW,
    ONE,
    THREE,
    TWO,
    facts,
    fleet,
    group,
    instance,
    machine,
    member,
    node,
)

ADVICE = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + REBALANCE_VALID_FOR)
TAKEN = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
NOTED = {NOTICE_ANNOTATION: ADVICE.to_json()}


def one_of(workers: int, others: int | Unknown) -> Facts:
    """Return the facts of a worker with a rebalance recommendation.

    Its group has `workers` machines in service. `others` is the number of other workers that accept
    pods.
    """
    members = [member(machine(number)) for number in range(1, workers + 1)]
    elsewhere = (
        others
        if isinstance(others, Unknown)
        else frozenset(there.id for there in members[1 : others + 1])
    )
    return facts(
        instance=instance(is_spot=True),
        fleet=fleet(group(*members)),
        node=node(annotations=NOTED),
        other_workers=elsewhere,
    )


@pytest.mark.parametrize(
    ("workers", "others", "closes"),
    [
        *(
            (1, 0, False),
            (2, 0, False),
            (2, 1, True),
            (3, 1, False),
            (3, 2, True),
            (4, 1, False),
            (4, 2, True),
        ),
        *((50, 24, False), (50, 25, True), (51, 25, False)),
    ],
)
def test_a_rebalance_notice_cordons_a_worker_only_if_half_of_all_stay_schedulable(
    workers: int, others: int, closes: bool
) -> None:
    assert (cordon_blocker(one_of(workers, others)) is None) == closes


def test_a_user_provisioned_worker_without_other_workers_stays_schedulable() -> None:
    assert cordon_blocker(facts(fleet=fleet(group()), other_workers=frozenset()))


@pytest.mark.parametrize(
    ("others", "why"),
    [
        (
            1,
            (
                "1 of 4 workers accept pods and have no such recommendation, but "
                "a drain needs at least half of the workers"
            ),
        ),
        (
            Unknown("no answer"),
            "Regrow cannot tell whether other workers accept its pods (no answer)",
        ),
    ],
)
def test_the_reason_says_why_a_worker_stays_schedulable_despite_a_rebalance_notice(
    others: int | Unknown, why: str
) -> None:
    seen = replace(one_of(4, others), notice=ADVICE)
    assert assess(seen).reason == f"{ADVICE}. Its Node stays schedulable: {why}"
    closed = node(unschedulable=True, annotations=NOTED | {CORDONED_ANNOTATION: NOW.isoformat()})
    assert assess(replace(seen, node=closed)).reason == str(ADVICE)


def test_workers_that_ec2_will_reboot_do_not_count_as_able_to_take_pods() -> None:
    workers = (group(member(ONE), member(TWO), member(THREE)),)
    open_nodes: dict[InstanceId, bool] = dict.fromkeys((ONE, TWO, THREE), True)
    rebooted = {THREE: (ScheduledEvent("instance-reboot", NOW),)}
    assert workers_that_can_take_pods(ONE, workers, open_nodes, rebooted) == {TWO}


@pytest.mark.parametrize(
    ("there", "may_close"),
    [
        (node(annotations=NOTED), True),
        (node(), False),
        (node(annotations=NOTED, unschedulable=True), False),
        (node(annotations=NOTED | {CORDONED_ANNOTATION: NOW.isoformat()}), False),
        (
            node(
                annotations={
                    NOTICE_ANNOTATION: replace(
                        ADVICE, cause=Cause.SPOT, until=NOW + SPOT_NOTICE
                    ).to_json()
                }
            ),
            False,
        ),
    ],
    ids=[
        "advised",
        "not advised",
        "cordoned by the operator",
        "uncordoned by the operator",
        "interrupted by AWS",
    ],
)
def test_only_a_rebalance_notice_without_consequences_may_cordon_a_worker(
    there: Node, may_close: bool
) -> None:
    assert there.has_rebalance_notice_only == may_close


def steps_of(there: Node) -> tuple[Step, ...]:
    """Return the steps for a worker with this Node and a rebalance recommendation.

    The only other worker accepts pods.
    """
    seen = replace(one_of(2, 1), node=there, notice=ADVICE)
    return make_plan(assess(seen), seen, Policy(rebalance=Rebalance.CORDON)).steps


def test_a_rebalance_notice_is_recorded_first_and_cordons_a_worker_once_without_a_drain() -> None:
    noted, *_ = steps_of(node())
    assert noted == RecordRebalanceNotice(ONE, node().uid, str(ADVICE), ADVICE)
    cordon = Cordon(ONE, node().uid, str(ADVICE), ADVICE, starts_drain=False)
    assert steps_of(node(annotations=NOTED)) == (cordon,)
    closed = NOTED | {CORDONED_ANNOTATION: NOW.isoformat()}
    assert steps_of(node(annotations=closed, unschedulable=True)) == ()
    # The operator has uncordoned the Node.
    assert steps_of(node(annotations=closed)) == ()
    # So far, this Node is cordoned for another reason.
    drains = {DRAINING_ANNOTATION: NOW.isoformat(), NOTICE_ANNOTATION: TAKEN.to_json()}
    assert steps_of(node(annotations=drains, unschedulable=True)) == (cordon,)
