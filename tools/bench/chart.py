"""Draw figures as horizontal bars in an SVG picture.

The picture has no background, and its colours have enough contrast on white and on black. A page
can be dark while the reader's system is light, so a media query would not do.
"""

from __future__ import annotations

from collections.abc import Mapping
from html import escape

REGROW = "Regrow"

_WIDTH = 720
_BARS_FROM = 200
_LONGEST_BAR = 420
_LINE = 24
_TEXT = "#737b85"
_OWN = "#2a9451"
_OTHER = "#8c959f"


def seconds(value: float) -> str:
    """Return a time with two significant digits, or in whole seconds if it has more."""
    decimals = 0 if value >= 10 else 1 if value >= 1 else 2
    return f"{value:.{decimals}f}"


def chart(groups: Mapping[str, Mapping[str, float]], units: Mapping[str, str] | None = None) -> str:
    """Return the picture. `groups` has the figure of each contender, by the title of the group.

    Each group has its own linear scale, which begins at zero. `units` names the unit of each group
    that does not have seconds.
    """
    shapes = []
    y = 0
    for title, bars in groups.items():
        unit = (units or {}).get(title, "s")
        y += _LINE
        shapes.append(f'<text x="0" y="{y}" font-weight="600">{escape(title)}</text>')
        for name, value in bars.items():
            y += _LINE
            length = max(1, round(_LONGEST_BAR * value / max(bars.values())))
            colour = _OWN if name == REGROW else _OTHER
            shapes += [
                f'<text x="{_BARS_FROM - 10}" y="{y}" text-anchor="end">{escape(name)}</text>',
                f'<rect x="{_BARS_FROM}" y="{y - 13}" width="{length}" height="16" rx="2" '
                f'fill="{colour}"/>',
                f'<text x="{_BARS_FROM + length + 8}" y="{y}">{seconds(value)} {unit}</text>',
            ]
        y += _LINE // 2
    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{y}" '
        f'viewBox="0 0 {_WIDTH} {y}" font-family="system-ui, sans-serif" font-size="14" '
        f'fill="{_TEXT}">'
    )
    return "\n".join([opening, *shapes, "</svg>\n"])
