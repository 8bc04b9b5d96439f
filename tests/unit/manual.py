"""The commands that the manual shows."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

CHECKOUT = Path(__file__).parents[2]
PAGES = sorted(
    [
        *CHECKOUT.glob("*.md"),
        *(CHECKOUT / "docs").rglob("*.md"),
        *(CHECKOUT / "events").glob("*.md"),
        *(CHECKOUT / "tools" / "bench").glob("*.md"),
    ]
)


def prose(page):
    return re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)


def commands(page, program="regrow"):
    """Return each command line of this program, from code blocks and from sentences."""
    joined = page.read_text().replace("\\\n", " ")
    blocks = re.findall(r"```.*?\n(.*?)```", joined, re.DOTALL)
    lines = [line for block in blocks for line in block.splitlines()]
    lines += re.findall(r"`([^`\n]+)`", prose(page))
    lines = [line.strip().removeprefix(".venv/bin/") for line in lines]
    return [line for line in lines if re.match(rf"{program} [a-z-]", line)]


def arguments_in_manual(program):
    """Return the arguments of each different command line of this program, from all pages."""
    lines = {line for page in PAGES for line in commands(page, program)}
    assert lines, program
    return [shlex.split(line.removeprefix(program), comments=True) for line in sorted(lines)]
