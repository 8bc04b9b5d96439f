"""Output for the operator is plain data that fits into JSON, whatever types it came from."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given

from functions.admin.explain import Explanation
from functions.admin.history import case_report
from functions.admin.report import explained_report
from functions.admin.shown import to_json_data
from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import Absent, Facts, Unknown
from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import InstanceState
from functions.reconcile.decision import Decision
from functions.reconcile.guards import Refusal
from functions.reconcile.planner import make_plan
from tests.model.builders import NOW, ONE, SETTINGS, TWO, case, facts, instance, join
from tests.model.strategies import FACTS


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (VerdictKind.DEAD, "dead"),
        (NOW, "2026-11-21T12:00:00+00:00"),
        (timedelta(seconds=90), 90.0),
        (Absent(), "absent"),
        (Unknown("no answer"), {"reason": "no answer"}),
        ((1, (2,)), [1, [2]]),
        (frozenset({ONE}), [ONE]),
        ({ONE: None}, {ONE: None}),
        ("text", "text"),
    ],
)
def test_frozen_data_becomes_plain(value: Any, shown: Any) -> None:
    assert to_json_data(value) == shown


def decision(seen: Facts, refusal: Refusal | None = None) -> Decision:
    verdict = assess(seen)
    return Decision(seen, verdict, make_plan(verdict, seen, SETTINGS.policy), refusal)


@pytest.mark.slow
@given(FACTS)
def test_any_decision_can_be_shown(seen: Facts) -> None:
    shown = explained_report(Explanation(decision(seen)))
    assert json.loads(json.dumps(shown)) == shown


def test_a_decision_shows_its_verdict_steps_refusal_and_unreadable_facts() -> None:
    dead = facts(
        instance=instance(ONE, InstanceState.TERMINATED), stored=Unknown("DynamoDB does not answer")
    )
    shown = explained_report(Explanation(decision(dead, Refusal("the table cannot be read", None))))
    assert (shown["machine"], shown["verdict"], shown["refused"]) == (
        ONE,
        "dead",
        "the table cannot be read",
    )
    assert shown["unknown"] == ["DynamoDB does not answer"]
    assert shown["plan"][1] == {
        "step": "Fence",
        "node_name": ONE,
        "node_uid": f"uid-of-{ONE}",
        "reason": "EC2: terminated",
    }


def test_a_report_of_one_machine_shows_only_its_case() -> None:
    cases = (case(ONE), case(TWO))
    assert len(case_report(cases, (), None, (), cluster="drill")["open_cases"]) == 2
    shown = case_report(cases, (), ONE, [{"then": "x"}], cluster="drill")
    assert [one["instance"] for one in shown["open_cases"]] == [ONE]
    assert shown["history"] == [{"then": "x"}]


def test_a_report_lists_joining_machines_and_for_one_machine_also_ended_joins() -> None:
    joins = [join(ONE), join(TWO, JoinState.ENDED)]
    assert [
        one["instance"] for one in case_report((), joins, None, (), cluster="drill")["joining"]
    ] == [ONE]
    (ended,) = case_report((), joins, TWO, (), cluster="drill")["joining"]
    assert (ended["instance"], ended["state"]) == (TWO, "ended")
