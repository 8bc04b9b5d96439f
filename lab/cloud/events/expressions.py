"""EventBridge's schedule expressions, rate(…) and cron(…).

The functions of this module depend only on their arguments.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Protocol

_RATE = re.compile(r"rate\((\d+) (minute|hour|day)(s?)\)")
_UNIT_S = {"minute": 60, "hour": 3600, "day": 86400}
_MONTHS = ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"]
_WEEKDAYS = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"]
"""The names of months and weekdays, in order. The first one has the number 1."""
_FIVE_YEARS = timedelta(days=366 * 5)


class ExpressionError(ValueError):
    """The expression is invalid, or it uses L, W or #, which are not supported here."""


class Schedule(Protocol):
    """The times when a rule fires."""

    def after(self, moment: datetime) -> datetime:
        """Return the first time after `moment`."""
        ...


@dataclass(frozen=True)
class Rate:
    """A fixed interval, counted from the time when the rule was created or enabled."""

    period: timedelta

    def after(self, moment: datetime) -> datetime:
        return moment + self.period


@dataclass(frozen=True)
class Cron:
    """Fixed times, in UTC. Each field has all values that match. Sunday is weekday 1."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    years: frozenset[int]

    def after(self, moment: datetime) -> datetime:
        """Return the first time after `moment`.

        Raise ExpressionError if there is none within five years.
        """
        this_minute = moment.astimezone(UTC).replace(second=0, microsecond=0)
        at = this_minute + timedelta(minutes=1)
        end = at + _FIVE_YEARS
        while at < end:
            if not self._day_fits(at):
                at = at.replace(hour=0, minute=0) + timedelta(days=1)
            elif at.hour not in self.hours:
                at = at.replace(minute=0) + timedelta(hours=1)
            elif at.minute not in self.minutes:
                at += timedelta(minutes=1)
            else:
                return at
        raise ExpressionError("The cron expression names no time within five years.")

    def _day_fits(self, at: datetime) -> bool:
        """Return whether the year, the month, the day and the weekday all match."""
        # Python counts the weekdays from Monday, but the expression counts them from Sunday.
        weekday = at.isoweekday() % 7 + 1
        return (
            at.year in self.years
            and at.month in self.months
            and at.day in self.days
            and weekday in self.weekdays
        )


def parse(expression: str) -> Schedule:
    """Return the schedule for an expression.

    Raise ExpressionError, which says what is wrong, if the expression is invalid.
    """
    if rate := _RATE.fullmatch(expression):
        count = int(rate[1])
        is_plural = bool(rate[3])
        needs_plural = count != 1
        if count < 1 or is_plural != needs_plural:
            raise ExpressionError(
                f"{expression}: the value must be positive, and the unit singular for 1 alone."
            )
        unit_s = _UNIT_S[rate[2]]
        return Rate(timedelta(seconds=count * unit_s))
    if expression.startswith("cron(") and expression.endswith(")"):
        return _cron(expression)
    raise ExpressionError(f"{expression}: neither rate(value unit) nor cron(six fields).")


def _cron(expression: str) -> Cron:
    """Read an expression such as `cron(0/15 8-17 ? * MON-FRI *)`."""
    fields = expression.removeprefix("cron(").removesuffix(")").split()
    if len(fields) != 6:
        raise ExpressionError(f"{expression}: six fields are needed, minutes to year.")
    minutes, hours, days, months, weekdays, years = fields
    if (days == "?") == (weekdays == "?"):
        raise ExpressionError(
            f"{expression}: exactly one of day-of-month and day-of-week must be '?'."
        )
    return Cron(
        minutes=_values(minutes, 0, 59),
        hours=_values(hours, 0, 23),
        days=_values(days, 1, 31),
        months=_values(months, 1, 12, _MONTHS),
        weekdays=_values(weekdays, 1, 7, _WEEKDAYS),
        years=_values(years, 1970, 2199),
    )


def _values(field: str, first: int, last: int, names: Sequence[str] = ()) -> frozenset[int]:
    """Return the values of one cron field, such as `1-5`, `0/15` or `MON,FRI`.

    `first` and `last` are the lowest and the highest valid value. `names` may stand for the numbers
    from 1 upwards.
    """
    values: set[int] = set()
    for part in field.split(","):
        span, _, step = part.partition("/")
        if span in ("*", "?"):
            low, high = first, last
        else:
            begin, dash, end = span.partition("-")
            low = _number(begin, names, field)
            high = last if step else low
            if dash:
                high = _number(end, names, field)
        if not first <= low <= high <= last:
            raise ExpressionError(f"'{field}' is not within {first} to {last}.")
        step_size = _number(step, (), field) if step else 1
        if step_size == 0:
            raise ExpressionError(f"'{field}' has the step 0.")
        values.update(range(low, high + 1, step_size))
    return frozenset(values)


def _number(text: str, names: Sequence[str], field: str) -> int:
    """Return the number that digits or a name stand for. `field` appears only in the error."""
    if text.upper() in names:
        return names.index(text.upper()) + 1
    if not text.isdecimal():
        raise ExpressionError(
            f"'{field}' is not understood: only numbers, names, '*', '?', ',', '-' and '/' are."
        )
    return int(text)
