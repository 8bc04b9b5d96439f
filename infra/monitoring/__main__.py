"""`python -m infra.monitoring` writes the limits of limits.json into docs/monitoring.md."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from infra.monitoring.limits import Limit, LimitScope, read_limits
from infra.monitoring.metrics import source_of

PAGE = Path(__file__).parents[2] / "docs" / "monitoring.md"
HEADING = "## The limits\n"
_TITLES = {
    LimitScope.MACHINE: "Each machine",
    LimitScope.CONTROL_PLANE: "Each control plane",
    LimitScope.CLUSTER: "The cluster",
    LimitScope.REMEDIATOR: "Regrow itself",
}


def with_limits(page: str) -> str:
    """Return the page with new tables below HEADING, which must be its last heading.

    All text after that heading is replaced. Raises ValueError if the page does not have it.
    """
    heading_position = page.index(HEADING)
    introduction = page[:heading_position]
    tables = "\n".join(_tables())
    return introduction + HEADING + tables


def _tables() -> Iterator[str]:
    """Yield the lines of one Markdown table for each scope, with the default limits."""
    limits = read_limits()
    for scope, title in _TITLES.items():
        yield f"\n**{title}** (`{scope}`)\n"
        yield "| limit | alarm when | measured by | what it means | what to do |"
        yield "|---|---|---|---|---|"
        for limit in limits:
            if limit.of is scope:
                yield _row(limit)
    yield ""


def _row(limit: Limit) -> str:
    """Return a limit's row. A path such as docs/NAME.md in its advice becomes a link."""
    # Links on the page are relative, and the run-books are in a folder beside it.
    advice = re.sub(r"docs/(\S+)\.md", r"[\1](\1.md)", limit.do)
    cells = [f"`{limit.name}`", limit.text, source_of(limit), limit.because, advice]
    joined_cells = " | ".join(cells)
    return f"| {joined_cells} |"


if __name__ == "__main__":
    new_page = with_limits(PAGE.read_text())
    PAGE.write_text(new_page)
