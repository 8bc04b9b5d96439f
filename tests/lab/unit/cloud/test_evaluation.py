"""Alarms change their state as CloudWatch's do."""

from __future__ import annotations

import pytest

from lab.cloud.watching.evaluation import Rule, State, evaluate

OK, ALARM, UNKNOWN = State.OK, State.ALARM, State.UNKNOWN
STAYS = None

# These tables are from the CloudWatch user guide, "Configuring how CloudWatch alarms treat missing
# data". In the data points, 0 is within the limit, X is beyond it, and - is missing. The columns
# after them give the states for missing, ignore, breaching and notBreaching.
THREE_OF_THREE = [
    ("0-X-X", OK, OK, OK, OK),
    ("0XX-X", ALARM, ALARM, ALARM, ALARM),
    ("----0", OK, OK, OK, OK),
    ("-----", UNKNOWN, STAYS, ALARM, OK),
    ("--X--", ALARM, STAYS, ALARM, OK),
]
TWO_OF_THREE = [
    ("0-X-X", ALARM, ALARM, ALARM, ALARM),
    ("00X0X", ALARM, ALARM, ALARM, ALARM),
    ("0-X--", OK, OK, ALARM, OK),
    ("----0", OK, OK, ALARM, OK),
    ("---X-", ALARM, STAYS, ALARM, OK),
]
CASES = [
    (seen, to_alarm, missing, state)
    for to_alarm, table in ((3, THREE_OF_THREE), (2, TWO_OF_THREE))
    for seen, *states in table
    for missing, state in zip(
        ("missing", "ignore", "breaching", "notBreaching"), states, strict=True
    )
]


@pytest.mark.parametrize(("seen", "to_alarm", "missing", "expected"), CASES)
@pytest.mark.parametrize("now", list(State))
def test_missing_data_is_treated_as_the_cloudwatch_guide_describes(
    seen: str, to_alarm: int, missing: str, expected: State | None, now: State
) -> None:
    values = [{"0": 0.0, "X": 1.0, "-": None}[one] for one in seen]
    rule = Rule(3, to_alarm, lambda value: value > 0, missing)
    assert evaluate(values, rule, now) is (now if expected is STAYS else expected)
