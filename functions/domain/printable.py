"""Make texts from untrusted sources safe for a terminal."""

from __future__ import annotations


def printable(text: str) -> str:
    """Return the text with escapes in place of control characters.

    Root on a machine can write them into its Node. A terminal would obey them.
    """
    if text.isprintable():
        return text
    characters = (char if char.isprintable() else ascii(char)[1:-1] for char in text)
    return "".join(characters)
