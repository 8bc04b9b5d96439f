"""Decide the state of an alarm from its values.

The functions of this module have no side effects.

Source: CloudWatch user guide, "Alarm evaluation" and "Configuring how CloudWatch alarms treat
missing data".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum

LOOKS_FURTHER_BACK = 2
"""An alarm reads this many periods more than it needs. If values are missing, it uses older ones,
as the guide says.
"""


class State(StrEnum):
    """The state of an alarm, with the values of CloudWatch's API."""

    OK = "OK"
    ALARM = "ALARM"
    UNKNOWN = "INSUFFICIENT_DATA"


@dataclass(frozen=True)
class Rule:
    """The settings of an alarm.

    `to_alarm` of the last `periods` values must breach the threshold. `missing` is the alarm's
    TreatMissingData.
    """

    periods: int
    to_alarm: int
    breaches: Callable[[float], bool]
    missing: str = "missing"


def evaluate(values: Sequence[float | None], rule: Rule, now: State) -> State:
    """Return the state that follows from the values of the last periods.

    The oldest value comes first. None stands for a period without data. `now` is the alarm's
    current state, which stays if the rule ignores missing data.
    """
    # Older values replace missing ones.
    existing = [value for value in values if value is not None]
    considered = existing[-rule.periods :]
    breaching = sum(rule.breaches(value) for value in considered)
    lacking = rule.periods - len(considered)
    if lacking > 0:
        if rule.missing == "breaching":
            breaching += lacking
        # No existing value contradicts an alarm, so the setting for missing data decides.
        elif rule.missing != "notBreaching" and breaching == len(existing):
            if rule.missing == "ignore":
                return now
            if not existing:
                return State.UNKNOWN
            periods_since_oldest = len(values) - values.index(existing[0])
            return State.ALARM if periods_since_oldest >= rule.to_alarm else State.OK
    return State.ALARM if breaching >= rule.to_alarm else State.OK
