"""Draw the timed lines of a command as an SVG that plays them like a terminal, without scripts.

It begins with a full screen. A viewer without animations, or one that prefers reduced motion,
shows the last screen.
"""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from html import escape

_COLUMNS, _ROWS = 118, 20
_CHARACTER, _LINE, _MARGIN = 7.3, 17, 14
_FIRST_WAIT_S, _SHORTEST_WAIT_S, _LONGEST_WAIT_S, _LAST_WAIT_S = 5.0, 0.15, 1.2, 6.0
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
    screens = [at for at, _ in rows[min(_ROWS, len(rows)) - 1 :]]
    times = [0.0, *(_FIRST_WAIT_S + at - screens[0] for at in screens[1:])]
    total_s = times[-1] + _LAST_WAIT_S
    steps = "".join(
        f"{100 * at / total_s:.2f}%{{transform:translateY({-scrolled * _LINE}px)}}"
        for scrolled, at in enumerate(times)
    )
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
        f"@keyframes scroll{{{steps}}}\n"
        f".scroll{{transform:translateY({(1 - len(times)) * _LINE}px);"
        f"animation:scroll {total_s:.1f}s step-end infinite}}\n"
        "@media (prefers-reduced-motion){.scroll{animation:none}}\n</style>\n"
        f'<rect width="100%" height="100%" rx="8" fill="{_BACKGROUND}"/>\n'
        f'<svg x="{_MARGIN}" y="{_MARGIN}" width="{width}" height="{height}"><g class="scroll">\n'
        f"{texts}</g></svg></svg>\n"
    )


def _colour(text: str) -> str:
    if text.startswith("Healed"):
        return "#56d364"
    return "#79c0ff" if text[:1].isdigit() or text.lstrip().startswith("$") else "#d5d9de"
