"""Takes out of a report all that names an account or a person, or that is secret."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

_ALIASES = {
    "ARN": r"arn:aws[\w-]*:[^\s\"'`]*[^\s\"'`.,;:)]",
    "URL": r"\b[a-z][a-z0-9+]*://[^\s\"'`]*[^\s\"'`.,;:)]",
    "EMAIL": r"(?<![\w.+-])[\w.+-]+@[\w-]+(?:\.[\w-]+)+",
    "HOST": r"(?<![\w.-])[\w.-]+\.(?:elb\.[\w.-]+|internal|invalid)\b"
    r"|\b(?:ip|ec2)(?:-\d{1,3}){4}\b",
    "ADDRESS": r"(?<![\w.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)"
    r"|(?<![\w:])(?:(?:[0-9a-f]{1,4}:){7}[0-9a-f]{1,4}"
    r"|(?:[0-9a-f]{1,4}:){1,6}(?::[0-9a-f]{1,4}){1,6})(?![\w:])",
    "ACCOUNT": r"(?<![0-9a-f])\d{12}(?![0-9a-f])",
}
_ALIASED = re.compile("|".join(f"(?P<{kind}>{one})" for kind, one in _ALIASES.items()), re.I)
_SECRET = re.compile(
    r"-----BEGIN|\b(?:AKIA|ASIA|AROA|AIDA)[A-Z0-9]{12,}|\beyJ[\w-]{10,}"
    r"|\b[a-z0-9]{6}\.[a-z0-9]{16}\b"
    r"|[0-9a-f]{40,}|(?<![\w+/])(?=[\w+/]*\d)(?=[\w+/]*[A-Z])(?=[\w+/]*[a-z])[A-Za-z0-9+/]{40,}"
)
"""Keys as PEM, ids of logins, tokens of service accounts and of kubeadm, and long random texts."""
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
        return "\n".join(DROPPED if _SECRET.search(line) else line for line in aliased.split("\n"))

    def _alias(self, found: re.Match[str]) -> str:
        known = self._aliases.setdefault(str(found.lastgroup), {})
        return known.setdefault(found[0], f"{found.lastgroup}-{len(known) + 1}")
