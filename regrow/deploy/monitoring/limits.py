"""Reads the limits of infra/node/limits.json, with the changes of a deployment."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, printable, quoted
from regrow import PROJECT
from regrow.basics.errors import DeploymentError
from regrow.basics.typed_files import first_problems, read_json

# The file is in infra/node, because every machine has a copy and checks its own values.
FILE = PROJECT / "infra" / "node" / "limits.json"
# An alarm on a Metrics Insights query sees the last three hours (CloudWatch user guide, "Limits").
LONGEST_MIN = 180
MACHINES_REPORT_EACH_MIN = 5
"""How often a machine reports its values. The minutes of its limits must be a multiple of this."""
# No metric has a larger value (CloudWatch API reference, MetricDatum).
_LARGEST_BOUND = 2**360
_BOUNDS = ("above", "below")
_TIMES = ("for_minutes", "within_minutes")
"""The names of fields in the file. `Limit.below` indexes _BOUNDS, and `Limit.summed` _TIMES."""


class LimitScope(StrEnum):
    """The sections of the file: what a limit applies to."""

    MACHINE = "machine"
    CONTROL_PLANE = "control-plane"
    CLUSTER = "cluster"
    REMEDIATOR = "remediator"

    @property
    def reported_by_machines(self) -> bool:
        """Whether the agents on the machines send these values, and not the functions or AWS."""
        return self in (LimitScope.MACHINE, LimitScope.CONTROL_PLANE)


@dataclass(frozen=True)
class Limit:
    """A limit of the file. Each limit gets one alarm.

    - `of`: the section of the file that has the limit
    - `below`: whether the alarm fires below `bound`; otherwise it fires above `bound`
    - `summed`: whether the sum within `minutes` is compared with `bound`; otherwise the value must
      stay beyond `bound` for that long
    - `because`: what the alarm means, in sentences for the operator
    - `do`: what the operator must do
    """

    of: LimitScope
    name: str
    bound: float
    below: bool
    minutes: int
    summed: bool
    because: str
    do: str

    @property
    def words(self) -> tuple[str, str]:
        """The words before its bound and before its minutes."""
        return "below" if self.below else "above", "within" if self.summed else "for"

    @property
    def text(self) -> str:
        """The alarm's condition as text, such as `above 85 for 5 min`."""
        side, period = self.words
        return f"{side} {self.bound:g} {period} {self.minutes} min"


def read_limits(changes: Path | None = None) -> tuple[Limit, ...]:
    """Return all limits, changed by the JSON file `changes` as `limits_with` describes.

    Without a file, return the defaults. Raises DeploymentError if the file is unreadable or
    invalid.
    """
    if changes is None:
        return _defaults()
    name = printable(str(changes))
    try:
        content = read_json(changes)
    except OSError as error:
        raise DeploymentError(f"{name} cannot be read as JSON: {error.strerror}") from error
    try:
        return limits_with(content)
    except DeploymentError as error:
        raise DeploymentError(f"{name}: {error}") from error


def limits_with(changes: object) -> tuple[Limit, ...]:
    """Return all limits, changed by `changes`.

    `changes` has the form of the file, with the changed values only:

        {"machine": {"DiskUsedPercent": {"above": 90}}}

    null or false in place of a limit removes its alarm. No limit can be added. DeploymentError
    names every field that is not valid.
    """
    if not isinstance(changes, Mapping):
        raise DeploymentError('it must be an object such as {"machine": {…}}')
    sections = {}
    wrong = []
    for scope, section in changes.items():
        if isinstance(section, Mapping):
            sections[scope] = section
        else:
            wrong.append(f"{excerpt(scope)}: must be an object of limits")
    limits = {(limit.of, limit.name): limit for limit in _defaults()}
    for scope, section in sections.items():
        for name, change in section.items():
            limit = limits.get((scope, name))
            if limit is None:
                message = _no_such_limit(scope, name, limits.values())
                wrong.append(message)
            elif change is None or change is False:
                del limits[limit.of, name]
            else:
                limits[limit.of, name] = _changed(limit, change, wrong)
    if wrong:
        raise DeploymentError("; ".join(first_problems(wrong)))
    return tuple(limits.values())


def _no_such_limit(scope: str, name: str, limits: Iterable[Limit]) -> str:
    """Return the error for a limit that does not exist, with the names that the scope does have.

    If the scope itself is unknown, the message lists no names.
    """
    message = f"{excerpt(scope)}.{excerpt(name)}: there is no such limit"
    known = [limit.name for limit in limits if limit.of == scope]
    if known:
        names = ", ".join(known)
        message += f"; there are {names}"
    return message


def changed_of_machines(limits: Iterable[Limit], *, minimal: bool = False) -> list[str]:
    """Return the names of the limits of the scope `machine` that are changed or removed.

    Each machine checks its own values against its copy of limits.json. For these names, the alarm
    differs from that copy, or there is no alarm. The sweep sends no alert about them.

    With `minimal`, only removed limits count, because no alarm would report the changed ones.
    """
    limits = tuple(limits)
    changed = set(_defaults()).difference(limits)
    if minimal:
        kept = {limit.name for limit in limits}
        changed = {limit for limit in changed if limit.name not in kept}
    names = [limit.name for limit in changed if limit.of is LimitScope.MACHINE]
    return sorted(names)


def _defaults() -> tuple[Limit, ...]:
    """Return the limits of limits.json without changes, in the order of the file."""
    sections = json.loads(FILE.read_text())
    limits = []
    for section_name, section in sections.items():
        for name, fields in section.items():
            limit = _limit(LimitScope(section_name), name, fields)
            limits.append(limit)
    return tuple(limits)


def _limit(scope: LimitScope, name: str, fields: Mapping[str, Any]) -> Limit:
    """Convert one entry of limits.json into a Limit.

    The entry has its bound as `above` or `below`. It has its time as `for_minutes`, or as
    `within_minutes` for a sum.
    """
    below = "below" in fields
    summed = "within_minutes" in fields
    bound_field = _BOUNDS[below]
    time_field = _TIMES[summed]
    return Limit(
        of=scope,
        name=name,
        bound=fields[bound_field],
        below=below,
        minutes=fields[time_field],
        summed=summed,
        because=fields["because"],
        do=fields["do"],
    )


def _is_number(value: object) -> bool:
    """Python alone would count true, false, NaN and infinity too."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return False
    return abs(value) <= _LARGEST_BOUND


def _changed(limit: Limit, change: Any, wrong: list[str]) -> Limit:
    """Return the limit with the given changes, and add each invalid value to `wrong`.

    Only the bound and the minutes can change. For example, an `above` cannot become a `below`. The
    minutes must be a multiple of the interval of the values, and at most LONGEST_MIN.

    The result may contain the invalid values, so the caller must check `wrong` before using it.
    """
    path = f"{limit.of}.{limit.name}"
    bound_field = _BOUNDS[limit.below]
    time_field = _TIMES[limit.summed]
    changeable = {bound_field, time_field}
    if not isinstance(change, Mapping) or set(change) - changeable:
        wrong.append(f"{path}: must be an object with {bound_field} or {time_field}, or null")
        return limit
    bound = change.get(bound_field, limit.bound)
    if not _is_number(bound):
        wrong.append(
            f"{path}.{bound_field}: {quoted(bound)} is not a number such as {limit.bound:g}"
        )
    elif isinstance(bound, float):
        bound = float(bound)  # A template needs 1000.5 where the file has 1_000.5.
    minutes = change.get(time_field, limit.minutes)
    step = MACHINES_REPORT_EACH_MIN if limit.of.reported_by_machines else 1
    valid_minutes = range(step, LONGEST_MIN + 1, step)
    if type(minutes) is not int or minutes not in valid_minutes:
        allowed = f"from {step} to {LONGEST_MIN}"
        if step > 1:
            allowed += f" in steps of {step}"
        wrong.append(f"{path}.{time_field}: {quoted(minutes)} is not a whole number {allowed}")
    return replace(limit, bound=bound, minutes=minutes)
