"""The run-books, and what the manual says about each alert."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Mapping, Sequence
from pathlib import Path

from regrow import PROJECT

_LINK = re.compile(r"\[([^]]*)]\(([^)]*)\)")
_HOW_TO_READ = """\
To read one: regrow runbook NAME
To read a page of the manual, give its path: regrow runbook docs/index.md"""


def runbooks() -> dict[str, Path]:
    return {file.stem: file for file in sorted((PROJECT / "docs/runbooks").glob("*.md"))}


def pages() -> dict[str, Path]:
    """Return the files that messages name, by their paths in the project."""
    files = [*(PROJECT / "docs").rglob("*.md"), PROJECT / "infra/cluster/example.toml"]
    return {file.relative_to(PROJECT).as_posix(): file for file in files}


def alerts() -> dict[str, list[str]]:
    """Return for each alert when it is sent, its urgency and the next step."""
    table = (PROJECT / "docs/reference/alerts.md").read_text().partition("## All alerts")[2]
    rows = re.findall(r"^\| `([a-z-]+)` \| (.*) \|$", table, re.MULTILINE)
    return {name: cells.split(" | ") for name, cells in rows if name != "alert"}


def listing(names: Mapping[str, Sequence[str]]) -> str:
    """Return the names below their headings."""
    wrapper = textwrap.TextWrapper(100, "  ", "  ", break_on_hyphens=False)
    lists = (f"{heading}:\n{wrapper.fill('  '.join(some))}" for heading, some in names.items())
    return "\n\n".join([*lists, _HOW_TO_READ])


def about_alert(name: str) -> str:
    when, urgency, step = alerts()[name]
    lines = [f"Regrow sends it when {when}.", f"Urgency: {urgency}", f"Next step: {step}"]
    return entry(name, lines, "docs/reference/alerts.md")


def entry(name: str, lines: Sequence[str], page: str) -> str:
    """Return the lines about an alert or an alarm, and its anchor on the manual's page.

    If the lines lead to a runbook or to a section of one, that follows.
    """
    text = "\n".join([f"# {name}\n", *lines, f"In the manual: {page}#{name}"])
    found = re.search(r"\(runbooks/([a-z-]+)\.md#?([a-z0-9-]*)\)", text)
    section = _section(runbooks()[found[1]].read_text(), found[2]) if found else ""
    return "\n\n".join([_LINK.sub(r"\1 (docs/\2)", text), section]).rstrip()


def _section(page: str, anchor: str) -> str:
    """Without an anchor, return the whole page. A section needs the commands at the page's top."""
    introduction, *sections = re.split(r"^(?=## )", page, flags=re.MULTILINE)
    for section in sections:
        heading = section.partition("\n")[0].removeprefix("## ").lower()
        if re.sub(r"[^a-z0-9 -]", "", heading).replace(" ", "-") == anchor:
            return introduction + section
    return page
