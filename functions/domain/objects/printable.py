"""Make texts from untrusted sources safe for a terminal and for a shell."""

from __future__ import annotations

import reprlib
import shlex
from collections.abc import Iterable

EXCERPT_LENGTH = 80
_LISTED = 3


def printable(text: str) -> str:
    """Return the text with escapes in place of control characters.

    Root on a machine can write them into its Node. A terminal would obey them.
    """
    if text.isprintable():
        return text
    characters = (char if char.isprintable() else ascii(char)[1:-1] for char in text)
    return "".join(characters)


def printable_lines(text: str) -> str:
    return "\n".join(map(printable, text.split("\n")))


def excerpt(text: str, length: int = EXCERPT_LENGTH) -> str:
    """Return the beginning of a text, escaped, for a message that repeats its input."""
    beginning = printable(text[: length + 1])
    return beginning if len(beginning) <= length else beginning[:length] + "..."


def quoted(value: object) -> str:
    """Return `repr(value)`, or its beginning if the value is long or deeply nested."""
    if isinstance(value, str):
        return excerpt(repr(value[:EXCERPT_LENGTH]))
    return excerpt(reprlib.repr(value))


def command_line(*words: str) -> str:
    """Return a command that the reader can copy into a shell, whatever its words contain.

    For example, the group `web (spot)` gives: regrow heal 'web (spot)'
    """
    return printable(shlex.join(words))


def names(machines: Iterable[str]) -> str:
    return ", ".join(machines)


def listed(texts: Iterable[str]) -> str:
    """Return the first three in sorted order, and how many more there are."""
    ordered = sorted(texts)
    more = f" and {len(ordered) - _LISTED} more" if len(ordered) > _LISTED else ""
    return ", ".join(ordered[:_LISTED]) + more
