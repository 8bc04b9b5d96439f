"""Programs read the answers of `report` and `explain`.

Every field that is shown must therefore exist, and every step must be shown.
"""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from datetime import UTC, datetime, timedelta
from typing import get_args

import pytest

from functions.admin.shown import FACTS, STEPS, to_json_data
from functions.domain.machine.facts import Absent, Case, Phase, Unknown
from functions.domain.objects.resources import InstanceId, Role
from functions.reconcile import plan

SHOWN = {**FACTS, **STEPS}


def test_every_step_of_a_plan_can_be_shown() -> None:
    assert set(STEPS) == set(get_args(plan.Step))


@pytest.mark.parametrize("kind", SHOWN, ids=lambda kind: kind.__name__)
def test_every_field_that_is_shown_exists(kind: type) -> None:
    assert is_dataclass(kind)
    attributes = {field.name for field in fields(kind)} | set(dir(kind))
    assert {name.partition("=")[2] or name for name in SHOWN[kind].split()} <= attributes


def test_values_without_a_json_form_are_written_as_text_and_numbers() -> None:
    at = datetime(2026, 12, 24, tzinfo=UTC)
    case = Case(InstanceId("i-1"), at, Phase.CLEANING, None, None)
    assert to_json_data(
        {"case": case, "waited": timedelta(minutes=2), "of": ("a", "b"), "node": Absent()}
    ) == {
        "case": {
            "instance": "i-1",
            "opened_at": "2026-12-24T00:00:00+00:00",
            "phase": case.phase.value,
            "group": None,
            "node_name": None,
            "role": Role.WORKER.value,
        },
        "waited": 120.0,
        "of": ["a", "b"],
        "node": "absent",
    }
    assert to_json_data(Unknown("EC2 does not answer")) == {"reason": "EC2 does not answer"}
