"""Takes out of a report all that names an account or a person, or that is secret."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from functions.domain.machine.known_lines import without_secrets

_ALIASES = {
    "ARN": r"arn:aws[\w-]*:[^\s\"'`]*[^\s\"'`.,;:)]",
    "URL": r"\b[a-z][a-z0-9+]*://[^\s\"'`]*[^\s\"'`.,;:)]",
    "EMAIL": r"(?<![\w.+-])[\w.+-]+@[\w-]+(?:\.[\w-]+)+",
    "HOST": r"(?<![\w.-])[\w.-]+\.(?:elb\.[\w.-]+|internal|invalid)\b"
    r"|\b(?:ip|ec2)(?:-\d{1,3}){4}\b",
    "ADDRESS": r"(?<![\w.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)"
    r"|(?<![\w:])(?:(?:[0-9a-f]{1,4}:){7}[0-9a-f]{1,4}"
    r"|(?:[0-9a-f]{1,4}:){1,6}(?::[0-9a-f]{1,4}){1,6})(?![\w:])",
    "HEX": r"[0-9a-f]{40,}",
    "ACCOUNT": r"(?<![0-9a-f])\d{12}(?![0-9a-f])",
}
_ALIASED = re.compile("|".join(f"(?P<{kind}>{one})" for kind, one in _ALIASES.items()), re.I)
DROPPED = "(left out, because it may have a token or a key)"
_LONGEST = 20_000


class Redactor:
    """The same value gets the same alias, such as ADDRESS-1. `private` are the user's names."""

    def __init__(self, private: Iterable[str]) -> None:
        words = sorted(set(filter(None, private)), key=len, reverse=True)
        self._private = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, words)) or '(?!)'})(?!\w)")
        self._aliases: dict[str, dict[str, str]] = {}

    def data(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self.data(one) for name, one in value.items()}
        if isinstance(value, (list, tuple)):
            return [self.data(one) for one in value]
        return self.text(value) if isinstance(value, str) else value

    def text(self, text: str) -> str:
        """A secret takes its whole line with it, and a key the whole text."""
        if "-----BEGIN" in text:
            return DROPPED
        aliased = self._private.sub("LOGIN", _ALIASED.sub(self._alias, text[:_LONGEST]))
        lines = aliased.split("\n")
        return "\n".join(line if without_secrets(line) == line else DROPPED for line in lines)

    def _alias(self, found: re.Match[str]) -> str:
        known = self._aliases.setdefault(str(found.lastgroup), {})
        return known.setdefault(found[0], f"{found.lastgroup}-{len(known) + 1}")
