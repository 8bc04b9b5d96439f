"""Find the line of each field of a TOML file, which tomllib does not report."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

KeyPath = tuple[str, ...]
"""The keys from the top of a file down to a table or a field."""
# Each attempt parses all lines of a value again, so a longer value ends the search.
_MOST_LINES_OF_A_VALUE = 500


def lines_of(text: str) -> dict[KeyPath, int]:
    """Return the line in which each table and each field of a valid file first appears."""
    found: dict[KeyPath, int] = {}
    table: KeyPath = ()
    for number, statement, content in _statements(text):
        paths = list(_paths(content))
        is_heading = statement.lstrip().startswith("[")
        for path in paths:
            found.setdefault(path if is_heading else table + path, number)
        if is_heading:
            table = paths[-1]
    return found


def _statements(text: str) -> Iterator[tuple[int, str, Mapping[str, Any]]]:
    """Yield each run of lines that is valid by itself, with its first line and its content."""
    pending: list[str] = []
    for number, line in enumerate(text.split("\n"), start=1):
        pending.append(line)
        statement = "\n".join(pending)
        try:
            content = tomllib.loads(statement)
        except tomllib.TOMLDecodeError:
            if len(pending) > _MOST_LINES_OF_A_VALUE:
                return
            continue
        yield number - len(pending) + 1, statement, content
        pending = []


def _paths(content: Mapping[str, Any]) -> Iterator[KeyPath]:
    for name, value in content.items():
        yield (name,)
        if isinstance(value, dict):
            yield from ((name, *rest) for rest in _paths(value))
