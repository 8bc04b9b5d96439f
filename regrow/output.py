"""Prints the answers of commands, and makes the tables that they share."""

from __future__ import annotations

import json
import sys
from functools import partial

from rich.console import Console, RenderableType
from rich.table import Table
from rich.text import Text

from regrow.words import VERDICTS

NOT_INSTALLED = "Regrow is not installed here. Your own rights were used."

_WIDTH_OF_A_PIPE = 10_000
"""The width for a program that reads the text, so that it gets each row in one line."""
_TO_COPY = ("MACHINE", "ID")
"""Columns that stay in one piece on a narrow terminal."""
_COLOURS = {"healthy": "green", "dead": "red", "doubtful": "yellow", "held": "yellow"}

_console = partial(Console, highlight=False, markup=False, emoji=False)
"""Prints texts from a cluster as they are."""


def show(answer: object, text: RenderableType, output: str) -> None:
    """Print the answer as JSON, or the text that was made from it.

    On a terminal, the text fits the window. In a pipe, each row stays in one line and has no spaces
    at its end.
    """
    if output == "json":
        print(json.dumps(answer, indent=2, default=str))
        return
    if sys.stdout.isatty():
        _console().print(text)
        return
    console = _console(width=_WIDTH_OF_A_PIPE)
    with console.capture() as captured:
        console.print(text)
    lines = captured.get().splitlines()
    print("\n".join(line.rstrip() for line in lines))


def table(*columns: str) -> Table:
    """Return an empty table with these columns."""
    empty = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        stays_whole = column in _TO_COPY
        empty.add_column(column, overflow="fold", no_wrap=stays_whole)
    return empty


def state_of(verdict: str) -> Text:
    """Return a machine's state in words and in its colour."""
    colour = _COLOURS.get(verdict, "")
    return Text(VERDICTS[verdict], style=colour)


def waits(*, installed: bool) -> str:
    """Return the beginning of a sentence about a wait."""
    return "Regrow waits" if installed else "Regrow would wait"
