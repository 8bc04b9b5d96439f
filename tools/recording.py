"""Draw the timed lines of a command as an SVG that plays them like a terminal, without scripts.

A viewer without animations, or one that prefers reduced motion, shows the last screen.
"""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from html import escape

_COLUMNS, _ROWS = 118, 20
_CHARACTER, _LINE, _MARGIN = 7.3, 17, 14
_SHORTEST_WAIT_S, _LONGEST_WAIT_S, _LAST_WAIT_S = 0.15, 1.2, 6.0
_BACKGROUND = "#16181c"


def recording(title: str, lines: Sequence[tuple[float, str]]) -> str:
    """Return the picture. Each line comes with the second in which it was printed."""
    rows: list[tuple[float, str]] = []
    shown_at = printed_before = 0.0
    for printed_at, line in lines:
        shown_at += min(max(printed_at - printed_before, _SHORTEST_WAIT_S), _LONGEST_WAIT_S)
        printed_before = printed_at
        parts = textwrap.wrap(line, _COLUMNS, subsequent_indent=" " * 14) or [""]
        rows += [(shown_at, part) for part in parts]
    total_s = shown_at + _LAST_WAIT_S

    def moved(name: str, offsets: Sequence[int]) -> str:
        steps = "".join(
            f"{100 * (at if index else 0) / total_s:.2f}%{{transform:translateY({offset}px)}}"
            for index, ((at, _), offset) in enumerate(zip(rows, offsets, strict=True))
        )
        return (
            f"@keyframes {name}{{{steps}}}\n.{name}{{transform:translateY({offsets[-1]}px);"
            f"animation:{name} {total_s:.1f}s step-end infinite}}\n"
        )

    counts = range(1, len(rows) + 1)
    width, height = round(_COLUMNS * _CHARACTER), _ROWS * _LINE
    outer_width, outer_height = width + 2 * _MARGIN, height + 2 * _MARGIN
    texts = "".join(
        f'<text y="{count * _LINE - 4}" fill="{_colour(text)}">{escape(text)}</text>\n'
        for count, (_, text) in enumerate(rows, 1)
    )
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" xml:space="preserve"'
        f' width="{outer_width}" viewBox="0 0 {outer_width} {outer_height}">\n'
        f"<title>{escape(title)}</title>\n<style>\n"
        "text{font:12px ui-monospace,Menlo,Consolas,monospace;white-space:pre}\n"
        + moved("scroll", [-max(0, count - _ROWS) * _LINE for count in counts])
        + moved("cover", [count * _LINE for count in counts])
        + "@media (prefers-reduced-motion){.scroll,.cover{animation:none}}\n</style>\n"
        f'<rect width="100%" height="100%" rx="8" fill="{_BACKGROUND}"/>\n'
        f'<svg x="{_MARGIN}" y="{_MARGIN}" width="{width}" height="{height}"><g class="scroll">\n'
        f'{texts}<rect class="cover" width="{width}" height="{height}" fill="{_BACKGROUND}"/>\n'
        "</g></svg></svg>\n"
    )


def _colour(text: str) -> str:
    if text.startswith("Healed"):
        return "#56d364"
    return "#79c0ff" if text[:1].isdigit() or text.lstrip().startswith("$") else "#d5d9de"
