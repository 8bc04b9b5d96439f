"""Links, paths and commands in the manual exist."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import click
import pytest

from regrow.cli import main

CHECKOUT = Path(__file__).parents[2]
PAGES = sorted(
    [
        *CHECKOUT.glob("*.md"),
        *(CHECKOUT / "docs").rglob("*.md"),
        *(CHECKOUT / "events").glob("*.md"),
        *(CHECKOUT / "lab" / "bench").glob("*.md"),
    ]
)
SOURCES = sorted(
    source for folder in ("functions", "regrow") for source in (CHECKOUT / folder).rglob("*.py")
)
"""The messages in these source files also name commands."""
PATH = re.compile(r"(?:app\.py|(?:docs|events|functions|infra|lab|regrow|tests)/[\w./*-]+)")
COMMANDS_IN_TEXTS = ("functions/domain/alert_texts.py", "infra/node/limits.json")


def relative(page):
    return str(page.relative_to(CHECKOUT))


def prose(page):
    return re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)


def anchors(page):
    headings = re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE)
    plain = [re.sub(r"\[(.*?)\]\(.*?\)|[`*]", r"\1", heading).lower() for heading in headings]
    return {re.sub(r"[^\w\- ]", "", heading).replace(" ", "-") for heading in plain}


@pytest.mark.parametrize("page", PAGES, ids=relative)
def test_every_link_leads_to_a_page_and_a_heading(page):
    for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if link.startswith("http"):
            continue
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        assert target.exists(), link
        assert not anchor or target.suffix != ".md" or anchor in anchors(target), link


@pytest.mark.parametrize("page", PAGES, ids=relative)
def test_every_path_exists(page):
    for quoted in re.findall(r"`([^`\n]+)`", prose(page)):
        if PATH.fullmatch(quoted):
            assert any(CHECKOUT.glob(quoted.rstrip("/"))), quoted


def commands(page):
    """Return each command line that begins with `regrow`, from code blocks and from sentences."""
    blocks = re.findall(r"```.*?\n(.*?)```", page.read_text(), re.DOTALL)
    lines = [line for block in blocks for line in block.splitlines()]
    lines += re.findall(r"`([^`\n]+)`", prose(page))
    return [line.strip() for line in lines if re.match(r"\s*regrow [a-z]", line)]


@pytest.mark.parametrize("page", [*PAGES, *SOURCES], ids=relative)
def test_every_command_has_its_options(page):
    for line in commands(page):
        name, *arguments = shlex.split(line.replace("…", ""), comments=True)[1:]
        command = main.get_command(click.Context(main), name)
        assert command is not None, line
        known = {option for parameter in command.params for option in parameter.opts}
        given = {argument for argument in arguments if argument.startswith("-")}
        passed_on = command.context_settings.get("ignore_unknown_options", False)
        assert passed_on or given <= known | {"--help"}, line


@pytest.mark.parametrize("file", COMMANDS_IN_TEXTS)
def test_every_alert_names_a_command_and_a_run_book_that_exist(file):
    text = (CHECKOUT / file).read_text()
    named = set(re.findall(r"regrow ([a-z]+)\b(?: ([a-z-]+))?", text))
    used = {(name, book) for name, book in named if name in main.commands}
    assert used
    for name, book in used:
        if name == "runbook":
            assert (CHECKOUT / "docs" / "runbooks" / f"{book}.md").exists(), book
