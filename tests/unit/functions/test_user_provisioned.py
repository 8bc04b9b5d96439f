"""A machine without a group joins by the operator's invitation and is never replaced."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Unpack

import pytest

from functions.domain.machine.assess import INVITATION_GRACE, VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, Phase
from functions.domain.objects.join_records import Invitation, JoinState
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG, STANDALONE, InstanceState
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import AlertLaunchFailed, AlertNotReplaced, CloseCase, RevokeJoinToken
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    TWO,
    case,
    facts_but,
    fleet,
    group,
    instance,
    join,
    member,
    memory,
    node,
    record,
    silent,
)
from tests.model.changes import FactsChanges

LAUNCHED_AT, UNTIL = NOW - timedelta(hours=1), NOW + timedelta(minutes=10)
OWN = {CLUSTER_TAG: CLUSTER, ROLE_TAG: "worker"}
INVITATION = Invitation(ONE, LAUNCHED_AT, UNTIL)
TOKEN, ENDED = join(launched_at=LAUNCHED_AT), join(state=JoinState.ENDED, launched_at=LAUNCHED_AT)


def own(state: InstanceState = InstanceState.RUNNING, **changes: Unpack[FactsChanges]) -> Facts:
    """Return the facts of a machine that the operator launched an hour ago and that has no Node."""
    ours = instance(ONE, state, tags=OWN, launched_at=LAUNCHED_AT)
    return facts_but(changes, instance=ours, fleet=fleet(group(member(TWO))), node=Absent())


@pytest.mark.parametrize(
    ("seen", "why"),
    [
        (own(invitation=INVITATION), "it was admitted by hand"),
        (
            own(
                invitation=replace(INVITATION, until=NOW - INVITATION_GRACE + timedelta(seconds=1))
            ),
            "it was admitted by hand",
        ),
        (own(invitation=replace(INVITATION, until=NOW - INVITATION_GRACE)), None),
        (own(invitation=replace(INVITATION, launched_at=NOW)), None),
        (own(invitation=INVITATION, node=node()), None),
        (own(invitation=INVITATION, instance=instance(launched_at=LAUNCHED_AT)), None),
        (own(), None),
        (
            own(stored=memory(joins=(TOKEN,))),
            "it was admitted by hand, and has not finished joining",
        ),
        (own(invitation=INVITATION, stored=memory(joins=(ENDED,))), None),
    ],
    ids=[
        "invited",
        "invited until lately",
        "invited once",
        "invited before it was started again",
        "invited, and there",
        "of a group lists it not list it",
        "not invited",
        "has its token",
        "already had a token",
    ],
)
def test_a_machine_may_join_only_while_its_invitation_is_valid_for_this_launch(
    seen: Facts, why: str | None
) -> None:
    verdict = assess(seen)
    assert (verdict.kind is VerdictKind.JOINING) is (why is not None)
    assert why in (None, verdict.reason)


def test_when_its_invitation_ends_a_machine_is_given_up_but_keeps_running() -> None:
    late = own(invitation=replace(INVITATION, until=NOW), stored=memory(joins=(TOKEN,)))
    revoke, give_up = make_plan(assess(late), late, Policy()).steps
    assert isinstance(revoke, RevokeJoinToken)
    assert give_up == AlertLaunchFailed(
        ONE,
        STANDALONE,
        ("it has its token, but has not asked for its certificate, 1 h after its launch"),
    )
    in_time = replace(late, invitation=INVITATION)
    assert not any(
        isinstance(step, AlertLaunchFailed)
        for step in make_plan(assess(in_time), in_time, Policy()).steps
    )


def test_after_its_cleanup_a_dead_machine_is_reported_and_its_case_is_closed() -> None:
    known = memory(
        case=case(phase=Phase.REPLACING, group=STANDALONE), record=record(group=STANDALONE)
    )
    dead = own(InstanceState.TERMINATED, stored=known)
    assert make_plan(assess(dead), dead, Policy()).steps == (
        AlertNotReplaced(ONE, "EC2: terminated"),
        CloseCase(ONE, "it was in no group, so nothing replaces it", archives_instance=True),
    )


def test_a_machine_with_a_silent_kubelet_is_unhealthy_also_without_a_group() -> None:
    seen = silent(600, instance=instance(tags=OWN), fleet=fleet(group(member(TWO))))
    assert assess(seen).kind is VerdictKind.UNHEALTHY


def test_an_invited_machine_goes_on_joining_despite_scheduled_maintenance() -> None:
    reboot = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, UNTIL)
    assert assess(own(invitation=INVITATION, notice=reboot)).kind is VerdictKind.JOINING
