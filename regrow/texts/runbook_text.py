"""Find the runbooks, the pages of the manual, and the entry of each alert."""

from __future__ import annotations

import posixpath
import re
import textwrap
import tomllib
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

from functions.domain.alerts.urgency import urgency_of
from regrow import PROJECT

_REFERENCE = "docs/reference"
_LINK = re.compile(r"\[([^]]*)]\(([^)]*)\)")
_HOW_TO_READ = """\
To read one: regrow runbook NAME
To read a page of the manual, give its path: regrow runbook docs/index.md"""


class AlertEntry(NamedTuple):
    when: str
    next_step: str


def runbooks() -> dict[str, Path]:
    return {file.stem: file for file in sorted((PROJECT / "docs/runbooks").glob("*.md"))}


def page_at(path: str, project: Path = PROJECT) -> Path | None:
    """Return the file that a message names by its path in the project.

    Stored alerts outlast the manual's layout, so a page in another folder is found by its name.
    """
    files = [*sorted((project / "docs").rglob("*.md")), project / "infra/cluster/example.toml"]
    named = [file for file in files if file.name == posixpath.basename(path)]
    for_contributors = project / "docs/contributing"
    return min(
        named,
        key=lambda file: (file != project / path, file.is_relative_to(for_contributors)),
        default=None,
    )


@cache
def alerts() -> Mapping[str, AlertEntry]:
    entries = tomllib.loads(Path(__file__).with_name("alerts.toml").read_text(encoding="utf-8"))
    return {name: AlertEntry(**entries[name]) for name in sorted(entries)}


def listing(names: Mapping[str, Sequence[str]]) -> str:
    """Return the names below their headings."""
    wrapper = textwrap.TextWrapper(100, "  ", "  ", break_on_hyphens=False)
    lists = (f"{heading}:\n{wrapper.fill('  '.join(some))}" for heading, some in names.items())
    return "\n\n".join([*lists, _HOW_TO_READ])


def about_alert(name: str) -> str:
    when, next_step = alerts()[name]
    return entry(name, f"Regrow sends it when {when}.", next_step, "alerts.md")


def entry(name: str, meaning: str, next_step: str, page: str) -> str:
    """Return the text about an alert or an alarm, and its anchor on a page of the reference.

    If the text leads to a runbook or to a section of one, that follows.
    """
    text = (
        f"# {name}\n\n{meaning}\nUrgency: {urgency_of(name).value}\nNext step: {next_step}\n"
        f"In the manual: {_REFERENCE}/{page}#{name}"
    )
    text = _LINK.sub(_with_path, text)
    found = re.search(r"\(docs/runbooks/([a-z-]+)\.md#?([a-z0-9-]*)\)", text)
    section = _section(runbooks()[found[1]].read_text(), found[2]) if found else ""
    return f"{text}\n\n{section}".rstrip()


def _with_path(link: re.Match[str]) -> str:
    return f"{link[1]} ({posixpath.normpath(f'{_REFERENCE}/{link[2]}')})"


def _section(page: str, anchor: str) -> str:
    """Without an anchor, return the whole page. A section needs the commands at the page's top."""
    introduction, *sections = re.split(r"^(?=## )", page, flags=re.MULTILINE)
    for section in sections:
        heading = section.partition("\n")[0].removeprefix("## ").lower()
        if re.sub(r"[^a-z0-9 -]", "", heading).replace(" ", "-") == anchor:
            return introduction + section
    return page
