"""Decide which events a rule matches.

moto compares the values. However, it does not support arrays of objects. EventBridge treats such an
array as one object. Each of its fields has all values that the field has in any object of the
array.

If a pattern names a field twice, also beside `$or` and inside it, only the last one counts.

Source: EventBridge user guide, "Comparison operators", "Matching arrays" and "Considerations when
creating event patterns".
"""

from __future__ import annotations

from typing import Any

from moto.events.models import EventPattern

_Pattern = dict[str, Any]


def matches(pattern: EventPattern, event: dict[str, Any]) -> bool:
    """Return whether a rule with this pattern matches the event."""
    merged = _merged(event)
    alternatives = _alternatives(pattern.get_pattern(), "", [{}])
    return any(EventPattern(None, one).matches_event(merged) for one in alternatives)


def _alternatives(pattern: _Pattern, prefix: str, found: list[_Pattern]) -> list[_Pattern]:
    """Return patterns without `$or`, whose keys are paths such as `detail.state`."""
    for name, value in pattern.items():
        if name == "$or":
            found = [one for branch in value for one in _alternatives(branch, prefix, found)]
        elif isinstance(value, dict):
            found = _alternatives(value, f"{prefix}{name}.", found)
        else:
            found = [one | {prefix + name: value} for one in found]
    return found


def _merged(value: Any) -> Any:
    """Return the value with each array of objects replaced by one object.

    Example: `[{"a": 1}, {"a": 2}]` becomes `{"a": [1, 2]}`.
    """
    if isinstance(value, dict):
        return {name: _merged(inner) for name, inner in value.items()}
    if not isinstance(value, list):
        return value
    objects = [item for item in value if isinstance(item, dict)]
    if not objects:
        return value
    fields: dict[str, list[Any]] = {}
    for item in objects:
        for name, inner in item.items():
            inner_values = inner if isinstance(inner, list) else [inner]
            fields.setdefault(name, []).extend(inner_values)
    return {name: _merged(values) for name, values in fields.items()}
