"""The run-books, and what the manual says about each alert."""

from __future__ import annotations

import re
from pathlib import Path

from regrow import PROJECT

_LINK = re.compile(r"\[([^]]*)]\(([^)]*)\)")


def runbooks() -> dict[str, Path]:
    return {file.stem: file for file in sorted((PROJECT / "docs/runbooks").glob("*.md"))}


def alerts() -> dict[str, list[str]]:
    """Return for each alert when it is sent, its urgency and the next step."""
    table = (PROJECT / "docs/alerts.md").read_text().partition("## All alerts")[2]
    rows = re.findall(r"^\| `([a-z-]+)` \| (.*) \|$", table, re.MULTILINE)
    return {name: cells.split(" | ") for name, cells in rows if name != "alert"}


def about_alert(name: str) -> str:
    """If the next step leads to a section of a run-book, that section follows."""
    when, urgency, step = alerts()[name]
    lines = f"# {name}\n\nRegrow sends it when {when}.\nUrgency: {urgency}\nNext step: {step}"
    found = re.search(r"\(runbooks/([a-z-]+)\.md#?([a-z0-9-]*)\)", step)
    section = _section(runbooks()[found[1]].read_text(), found[2]) if found else ""
    return "\n\n".join([_LINK.sub(r"\1 (docs/\2)", lines), section]).rstrip()


def _section(page: str, anchor: str) -> str:
    """Without an anchor, return the whole page. A section needs the commands at the page's top."""
    introduction, *sections = re.split(r"^(?=## )", page, flags=re.MULTILINE)
    for section in sections:
        heading = section.partition("\n")[0].removeprefix("## ").lower()
        if re.sub(r"[^a-z0-9 -]", "", heading).replace(" ", "-") == anchor:
            return introduction + section
    return page
