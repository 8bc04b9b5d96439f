"""Decide which events a rule matches.

moto compares the values. However, it does not support arrays of objects. EventBridge treats such an
array as one object. Each of its fields has all values that the field has in any object of the
array.

Source: EventBridge user guide, "Comparison operators" and "Matching arrays".
"""

from __future__ import annotations

from typing import Any

from moto.events.models import EventPattern


def matches(pattern: EventPattern, event: dict[str, Any]) -> bool:
    """Return whether a rule with this pattern matches the event."""
    return bool(pattern.matches_event(_merged(event)))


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
