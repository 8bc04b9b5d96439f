"""Tests of which lifecycle hooks get heartbeats so that they do not time out."""

from __future__ import annotations

import pytest

from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import Absent, ManagedGroups
from functions.domain.objects.resources import Transition
from functions.reconcile.plan import Heartbeat
from functions.reconcile.planner import plan_waiting
from functions.reconcile.plans.hooks import heartbeats
from tests.model.builders import ONE, facts, fleet, group, member


@pytest.mark.parametrize(
    ("listed", "control_plane", "others_known", "kept"),
    [
        ("Terminating:Wait", False, True, []),
        ("Terminating:Wait", True, True, [Transition.TERMINATING]),
        ("Pending:Wait", True, True, []),
        ("Terminating:Wait", False, False, [Transition.TERMINATING]),
        ("Pending:Wait", False, False, [Transition.LAUNCHING]),
    ],
)
def test_of_forgotten_machines_only_a_leaving_control_plane_keeps_its_lifecycle_hook(
    listed: str, control_plane: bool, others_known: bool, kept: list[Transition]
) -> None:
    there = member(ONE, listed)
    ours = group(there)
    verdict = Verdict(VerdictKind.UNDECIDED, "a test", ours, there, is_control_plane=control_plane)
    forgotten = facts(
        instance=Absent(), fleet=ManagedGroups((ours,), ec2_knows_others=others_known)
    )
    assert [beat.transition for beat in heartbeats(verdict, forgotten)] == kept


def test_the_plan_of_heartbeats_only_extends_the_hook_that_holds_the_machine() -> None:
    seen = facts(fleet=fleet(group(member(ONE, "Terminating:Wait"))))
    (heartbeat,) = plan_waiting(assess(seen), seen).steps
    assert isinstance(heartbeat, Heartbeat)
    assert (heartbeat.instance, heartbeat.transition) == (ONE, Transition.TERMINATING)
