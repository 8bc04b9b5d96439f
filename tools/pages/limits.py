"""`python -m tools.pages.limits` writes the limits of limits.json into docs/monitoring.md."""

from __future__ import annotations

import re
from collections.abc import Iterator

from lab.paths import CHECKOUT
from regrow.deploy.monitoring.limits import Limit, LimitScope, read_limits
from regrow.deploy.monitoring.metrics import source_of

PAGE = CHECKOUT / "docs" / "monitoring.md"
HEADING = "## The thresholds\n"
_TITLES = {
    LimitScope.MACHINE: "Each machine",
    LimitScope.CONTROL_PLANE: "Each control plane",
    LimitScope.CLUSTER: "The cluster",
    LimitScope.REMEDIATOR: "Regrow itself",
}


def with_limits(page: str) -> str:
    """Return the page with new lists below HEADING.

    All text after that heading is replaced. Raises ValueError if the page does not have it.
    """
    heading_position = page.index(HEADING)
    introduction = page[:heading_position]
    lists = "\n".join(_lists())
    return introduction + HEADING + lists


def _lists() -> Iterator[str]:
    """Yield the lines of one Markdown list for each scope, with the default limits."""
    limits = read_limits()
    for scope, title in _TITLES.items():
        yield f"\n### {title} (`{scope}`)\n"
        for limit in limits:
            if limit.of is scope:
                yield _entry(limit)
    yield ""


def _entry(limit: Limit) -> str:
    """Return when a limit's alarm fires, what that means, and what to do.

    A command such as `regrow runbook docs/NAME.md` in the advice becomes a link.
    """
    # Links on the page are relative, and the run-books are in a folder beside it.
    advice = re.sub(r"`regrow runbook docs/(\S+)\.md`", r"[\1](\1.md)", limit.do)
    source = source_of(limit)
    heading = f"- **`{limit.name}`**: the alarm fires if it is {limit.text}. Source: {source}."
    return f"{heading}\n  {limit.because}\n  - {advice}"


def main() -> None:
    PAGE.write_text(with_limits(PAGE.read_text()))


if __name__ == "__main__":
    main()
