"""Say which names the user docs of the newest release show, because only those are interfaces.

The user docs are the pages of mkdocs.yml, without the section "Develop" and the benchmarks' page.
`commands.py` reads `--help`.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from lab.releases import RELEASED


@cache
def text() -> str:
    navigation = _released("mkdocs.yml").partition("- Develop:")[0]
    pages = set(re.findall(r"[\w/.-]+\.md", navigation)) - {"tools/bench/README.md"}
    return "\n\n".join(_released(page.lstrip("/")) for page in sorted(pages))


def _released(file: str) -> str:
    command = ["git", "show", f"{RELEASED}:{file}"]
    return subprocess.check_output(command, cwd=Path(__file__).parent, text=True)


def shows(name: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", text()) is not None


def shown(names: Iterable[str]) -> list[str]:
    return sorted(filter(shows, set(names)))


@cache
def json_fields() -> set[str]:
    """Return the fields that stand as code in a paragraph or a list about JSON."""
    paragraphs = (one for one in text().split("\n\n") if re.search("JSON|-o json", one))
    spans = (span for one in paragraphs for span in re.findall("`([^`]+)`", one))
    return {name for span in spans if re.fullmatch(r"[a-z_.]+", span) for name in span.split(".")}


def shown_json(shape: Iterable[str]) -> list[str]:
    """Return the paths, such as `.alerts[]: string`, that have only documented fields."""
    return [path for path in shape if set(re.findall(r"\.([^.\[:]+)", path)) <= json_fields()]
