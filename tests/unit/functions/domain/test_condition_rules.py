"""Tags of a group give a condition its own wait and its own steps."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects.resources import NO_SANDBOX, Condition, Role
from functions.domain.policy.condition_rules import rule_applies, rule_errors, rule_for
from functions.domain.policy.repair_policy import (
    ConditionRule,
    RepairPolicy,
    parse_repair_steps,
    repair_policy_of,
)
from tests.model.builders import group

FAULT = Condition("example.com/GpuFault", "True", "Xid79")
TYPE, REASON = f"regrow:condition:{FAULT.type}", f"regrow:condition:{FAULT.type}:Xid79"
LISTED = {"regrow:signs": f"KernelDeadlock {FAULT.type}"}
REPLACE = parse_repair_steps("replace")


@pytest.mark.parametrize(
    ("tags", "rule"),
    [
        ({}, None),
        (LISTED, ConditionRule()),
        ({TYPE: "after=0 replace"}, ConditionRule(timedelta(0), REPLACE)),
        ({TYPE: "  after=86400 "}, ConditionRule(timedelta(days=1))),
        (LISTED | {TYPE: "replace"}, ConditionRule(steps=REPLACE)),
        ({TYPE: "reboot", REASON: "replace"}, ConditionRule(steps=REPLACE)),
        (LISTED | {REASON: "none"}, None),
        ({f"{TYPE}:Xid13": "replace"}, None),
        ({f"{TYPE}s": "replace"}, None),
    ],
)
def test_the_most_specific_tag_counts(tags, rule):
    assert rule_for(FAULT, group(tags=tags)) == rule
    assert rule_errors(tags) == ()


@pytest.mark.parametrize(
    "text", ["", "after=", "after=86401", "after=5m", "after=0replace", "replace reboot", "drain"]
)
def test_an_invalid_rule_repairs_nothing_and_says_why(text):
    tags = LISTED | {TYPE: text}
    policy = RepairPolicy().with_rule(rule_for(FAULT, group(tags=tags)))
    assert policy.silent == ()
    assert policy.errors == rule_errors(tags)
    assert f"{TYPE} has the invalid value {text!r}" in policy.errors[0]


def test_a_rule_gives_no_steps_to_a_group_with_an_invalid_repair_tag():
    broken = RepairPolicy(silent=(), errors=("an invalid tag",))
    assert broken.with_rule(ConditionRule(steps=REPLACE)).silent == ()
    assert RepairPolicy(silent=()).with_rule(ConditionRule(steps=REPLACE)).silent == REPLACE


@pytest.mark.parametrize(
    ("tags", "steps"),
    [
        ({}, "reboot=600 replace"),
        ({"regrow:repair-silent": "restart reboot"}, "reboot=600"),
        ({"regrow:repair-silent": "restart"}, None),
        ({"regrow:repair-silent": "none"}, None),
        ({"regrow:condition:NoPodSandbox": "none"}, None),
        ({"regrow:condition:NoPodSandbox": "replace", "regrow:repair-silent": "none"}, "replace"),
    ],
)
def test_a_worker_that_starts_no_pods_gets_only_the_steps_that_its_group_allows(tags, steps):
    condition, workers = Condition(NO_SANDBOX, "True"), group(tags=tags)
    assert rule_applies(condition, workers, RepairPolicy()) == bool(steps)
    if steps:
        policy = repair_policy_of(workers, RepairPolicy()).with_rule(rule_for(condition, workers))
        assert policy.silent == parse_repair_steps(steps)


def test_the_default_rule_is_for_workers_whose_repair_no_setting_has_disabled():
    condition = Condition(NO_SANDBOX, "True")
    assert rule_applies(condition, group(), RepairPolicy())
    assert not rule_applies(condition, group(), RepairPolicy(silent=()))
    assert not rule_applies(condition, replace(group(), role=Role.CONTROL_PLANE), RepairPolicy())
