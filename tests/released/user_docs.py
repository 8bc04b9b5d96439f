"""Say which names the user docs of the newest release show, because only those are interfaces.

The user docs are the pages of mkdocs.yml, without the contributors' section and the benchmarks'
page. `commands.py` reads `--help`.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable, Mapping
from functools import cache
from pathlib import Path

from lab.releases import RELEASED

_JSON_REFERENCE = "docs/reference/json.md"


def user_pages(mkdocs: str) -> list[str]:
    navigation, _ = re.split("- (?:Develop|Contributing):", mkdocs)
    pages = {page.lstrip("/") for page in re.findall(r"[\w/.-]+\.md", navigation)}
    return sorted(pages - {"tools/bench/README.md"})


@cache
def _pages() -> dict[str, str]:
    return {page: _released(page) for page in user_pages(_released("mkdocs.yml"))}


@cache
def text() -> str:
    return "\n\n".join(_pages().values())


def _released(file: str) -> str:
    command = ["git", "show", f"{RELEASED}:{file}"]
    return subprocess.check_output(command, cwd=Path(__file__).parent, text=True)


def shows(name: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", text()) is not None


def shown(names: Iterable[str]) -> list[str]:
    return sorted(filter(shows, set(names)))


@cache
def json_fields() -> set[str]:
    return stable_fields(_pages())


def stable_fields(pages: Mapping[str, str]) -> set[str]:
    """Return the bold fields of the JSON reference.

    Without that page, they are those that stand as code in a paragraph or a list about JSON.
    """
    if _JSON_REFERENCE in pages:
        return set(re.findall(r"^\| \*\*`(\w+)`", pages[_JSON_REFERENCE], re.MULTILINE))
    every = "\n\n".join(pages.values()).split("\n\n")
    paragraphs = (one for one in every if re.search("JSON|-o json", one))
    spans = (span for one in paragraphs for span in re.findall("`([^`]+)`", one))
    return {name for span in spans if re.fullmatch(r"[a-z_.]+", span) for name in span.split(".")}


def shown_json(shape: Iterable[str]) -> list[str]:
    """Return the paths, such as `.alerts[]: string`, that have only documented fields."""
    return [path for path in shape if set(re.findall(r"\.([^.\[:]+)", path)) <= json_fields()]
