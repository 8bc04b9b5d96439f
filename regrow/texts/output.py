"""Prints the answers of commands, and makes the tables that they share."""

from __future__ import annotations

import json
import re
import sys
from dataclasses import dataclass
from functools import partial
from textwrap import indent

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from functions.domain.objects.printable import printable_lines
from regrow.basics.advice import COMMAND, for_this_cluster

NOT_INSTALLED = "Regrow is not installed here. Your own credentials were used."

_WIDTH_OF_A_PIPE = 10_000
"""The width for a program that reads the text, so that it gets each row in one line."""
_TO_COPY = ("MACHINE", "CONTROL PLANE", "ID")
"""Columns that stay in one piece on a narrow terminal."""
_GAP = "  "
"""The space between two columns, as rich pads them."""
_COLOURS = {"healthy": "green", "dead": "red", "unhealthy": "yellow", "undecided": "yellow"}
_WORD = re.compile(r" *(?:`[^`]*`|[^ ])+")
"""A word with the spaces before it. What stands in backticks counts as one word."""
_WITH_OPTION = re.compile(r"(?:^ *|: +)(?:[a-z/][^`:]* )?--?[a-z]")
"""A command of any program, which shows by its option."""

_console = partial(Console, highlight=False, markup=False, emoji=False)
"""Prints texts from a cluster as they are."""


@dataclass(frozen=True)
class _Escaped:
    """Renders a text without its control characters. Its own colours are styles, so they stay."""

    text: RenderableType

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for segment in console.render(self.text, options):
            yield Segment(printable_lines(segment.text), segment.style)


def show(answer: object, text: RenderableType, output: str) -> None:
    """Print the answer as JSON, or the text that was made from it.

    On a terminal, the text fits the window. In a pipe, each row stays in one line and has no spaces
    at its end. Control characters are shown as escapes.
    """
    if output == "json":
        print(json.dumps(answer, indent=2, default=str), flush=True)
        return
    if sys.stdout.isatty():
        console = _console()
        console.print(_Escaped(_fitted(text, console.width)), crop=False)
        return
    console = _console(width=_WIDTH_OF_A_PIPE)
    with console.capture() as captured:
        console.print(_Escaped(text))
    lines = captured.get().splitlines()
    print("\n".join(line.rstrip() for line in lines), flush=True)


def _fitted(text: RenderableType, width: int) -> RenderableType:
    """Break long lines between words. Tables and styled texts are left to rich."""
    if isinstance(text, Group):
        return Group(*(_fitted(part, width) for part in text.renderables))
    if isinstance(text, Text) and not (text.spans or text.style):
        text = text.plain
    if not isinstance(text, str):
        return text
    lines = (_broken(line, width) for line in for_this_cluster(text).split("\n"))
    return Text("\n".join(lines), overflow="ignore", no_wrap=True)


def _broken(line: str, width: int) -> str:
    """Break a line between words, but not inside a command, so that it can be copied."""
    commands = (found for pattern in (COMMAND, _WITH_OPTION) for found in pattern.finditer(line))
    starts = (found.start() + found[0].startswith(":") for found in commands if found[0][0] != "`")
    start = min(starts, default=len(line))
    margin = line[: len(line) - len(line.lstrip(" "))]
    lines = [""]
    for word in filter(None, (*_WORD.findall(line[:start]), line[start:])):
        alone = margin + word.lstrip(" ")
        if len(alone) <= width < len(lines[-1] + word):
            lines.append(alone)
        else:
            lines[-1] += word
    return "\n".join(lines)


def indented(text: str) -> Text:
    """Return lines below a heading."""
    return Text(indent(text, "    "), overflow="ignore", no_wrap=True)


class _QuickTable(Table):
    """Writes its rows itself if no cell must be wrapped. rich needs a second for 1,000 rows."""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        columns = [[Text(str(one.header), "bold"), *one.cells] for one in self.columns]
        texts = [list(map(str, cells)) for cells in columns]
        widths = [max(map(cell_len, cells)) for cells in texts]
        fits = sum(widths) + len(_GAP) * (len(widths) - 1) <= options.max_width
        if not fits or not all(_is_plain(cell) for cells in columns for cell in cells):
            yield from super().__rich_console__(console, options)
            return
        for row in zip(*columns, strict=True):
            for number, (cell, width) in enumerate(zip(row, widths, strict=True)):
                text = str(cell)
                style = console.get_style(cell.style) if isinstance(cell, Text) else None
                yield Segment(text + " " * (width - cell_len(text)), style)
                yield Segment(_GAP if number + 1 < len(widths) else "\n")


def _is_plain(cell: RenderableType) -> bool:
    """Return whether the cell has one line and one style."""
    has_one_style = isinstance(cell, str) or (isinstance(cell, Text) and not cell.spans)
    return has_one_style and str(cell).isprintable()


def table(*columns: str) -> Table:
    """Return an empty table with these columns."""
    empty = _QuickTable(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        stays_whole = column in _TO_COPY
        empty.add_column(column, overflow="fold", no_wrap=stays_whole)
    return empty


def state_of(verdict: str) -> Text:
    """Return a machine's state in words and in its colour."""
    colour = _COLOURS.get(verdict, "")
    return Text(verdict, style=colour)


def waits(*, installed: bool) -> str:
    """Return the beginning of a sentence about a wait."""
    return "Regrow waits" if installed else "Regrow would wait"
