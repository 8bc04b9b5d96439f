"""Data classes as JSON, with the names of their fields.

The reader ignores unknown fields, and a missing one gets its default. So a field that a later
version adds needs a default, and no field may change its name.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, is_dataclass
from datetime import datetime
from enum import Enum
from functools import cache
from types import UnionType
from typing import Any, TypeVar, Union, get_args, get_origin, get_type_hints

_Record = TypeVar("_Record")
_field_types = cache(get_type_hints)


def to_json(record: Any) -> str:
    def plain(value: Enum | datetime) -> object:
        return value.value if isinstance(value, Enum) else value.isoformat()

    return json.dumps(asdict(record), default=plain)


def from_json(kind: type[_Record], text: str) -> _Record:
    record: _Record = _read(kind, json.loads(text))
    return record


def _read(kind: Any, value: Any) -> Any:
    origin, arguments = get_origin(kind), get_args(kind)
    if value is None:
        return None
    if origin in (Union, UnionType):
        return _read(arguments[0], value)
    if origin is tuple:
        return tuple(_read(arguments[0], one) for one in value)
    if origin is Mapping:
        return {key: _read(arguments[1], one) for key, one in value.items()}
    if kind is datetime:
        return datetime.fromisoformat(value)
    if isinstance(kind, type) and is_dataclass(kind):
        types = _field_types(kind)
        return kind(**{name: _read(types[name], value[name]) for name in types if name in value})
    return kind(value) if isinstance(kind, type) and issubclass(kind, Enum) else value
