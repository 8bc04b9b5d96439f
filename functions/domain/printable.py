"""Make texts from untrusted sources safe for a terminal and for a shell."""

from __future__ import annotations

import shlex


def printable(text: str) -> str:
    """Return the text with escapes in place of control characters.

    Root on a machine can write them into its Node. A terminal would obey them.
    """
    if text.isprintable():
        return text
    characters = (char if char.isprintable() else ascii(char)[1:-1] for char in text)
    return "".join(characters)


def command_line(*words: str) -> str:
    """Return a command that the reader can copy into a shell, whatever its words contain.

    For example, the group `web (spot)` gives: regrow heal 'web (spot)'
    """
    return printable(shlex.join(words))
