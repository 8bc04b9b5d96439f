"""Links, paths and commands in the manual exist."""

from __future__ import annotations

import importlib.util
import re
import shlex

import botocore.session
import click
import pytest
from botocore import xform_name

from lab.drills import existing_kinds, kinds
from regrow.cli import main
from tests.suites import PARTS
from tests.unit.manual import CHECKOUT, PAGES, arguments_in_manual, commands, prose
from tools.bench.__main__ import _parser as bench_parser

SOURCES = sorted(
    source for folder in ("functions", "regrow") for source in (CHECKOUT / folder).rglob("*.py")
)
"""The messages in these source files also name commands."""
PATH = re.compile(r"(?:app\.py|(?:docs|events|functions|infra|lab|regrow|tests)/[\w./*-]+)")
COMMANDS_IN_TEXTS = ("functions/domain/alerts/alert_texts.py", "infra/node/limits.json")
DRILLS = {*kinds.KINDS, *existing_kinds.KINDS}
PARTS_AND_GROUPS = {name for part in PARTS.values() for name in (part.name, part.group)}
AWS_CLI_OPTIONS = {"query", "output", "max-items", "cli-binary-format"}
"""Options of the AWS CLI itself, which the APIs do not have."""


def relative(page):
    return str(page.relative_to(CHECKOUT))


def anchors(page):
    headings = re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE)
    plain = [re.sub(r"\[(.*?)\]\(.*?\)|[`*]", r"\1", heading).lower() for heading in headings]
    entries = re.findall(r'<a id="(.*?)">', page.read_text())
    return {*entries, *(re.sub(r"[^\w\- ]", "", heading).replace(" ", "-") for heading in plain)}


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
        # git ignores the file of passes.
        if PATH.fullmatch(quoted) and quoted != "tests/passed.json":
            assert any(CHECKOUT.glob(quoted.rstrip("/"))), quoted


def test_the_index_and_the_site_list_every_page():
    index = CHECKOUT / "docs" / "index.md"
    notes = CHECKOUT / "docs/contributing/design/index.md"
    linked = {
        (page.parent / link).resolve()
        for page in (index, notes)
        for link in re.findall(r"\]\((.*?)\)", prose(page))
    }
    listed = re.findall(r"\S+\.md$", (CHECKOUT / "mkdocs.yml").read_text(), re.MULTILINE)
    pages = set(PAGES) - {CHECKOUT / "README.md"}
    assert pages - linked == {index}
    assert {page.parent for page in pages - {CHECKOUT / page for page in listed}} == {notes.parent}


NAME = re.compile(r"\bREGROW_[A-Z_]*[A-Z]|(?<=[`=])regrow(?::|\.dev/)[a-z][a-z-]*")


def test_every_setting_tag_and_annotation_is_in_the_code():
    folders = ("functions", "infra", "lab", "regrow")
    files = [
        file
        for folder in folders
        for pattern in ("*.py", "*.yaml", "*.service")
        for file in (CHECKOUT / folder).rglob(pattern)
    ]
    code = "".join(file.read_text() for file in files)
    named = {name for page in PAGES for name in NAME.findall(page.read_text())}
    assert {"REGROW_MODE", "regrow:mode", "regrow.dev/pause-until"} <= named
    assert {name for name in named if name not in code} == set()


@pytest.mark.parametrize("page", [*PAGES, *SOURCES], ids=relative)
def test_every_command_has_its_options(page):
    for line in commands(page):
        name, *arguments = shlex.split(line.replace("…", ""), comments=True)[1:]
        if name in ("--help", "--version", "help"):
            continue
        command = main.get_command(click.Context(main), name)
        assert command is not None, line
        if isinstance(command, click.Group) and arguments and arguments[0][0] != "-":
            command = command.commands[arguments[0]]
        known = {option for one in command.params for option in (*one.opts, *one.secondary_opts)}
        given = {argument for argument in arguments if argument.startswith("-")}
        passed_on = command.context_settings.get("ignore_unknown_options", False)
        assert passed_on or given <= known | {"--help"}, line


@pytest.mark.parametrize("arguments", arguments_in_manual("make"), ids=" ".join)
def test_every_make_command_has_its_target_and_its_drill(arguments):
    target, *assignments = arguments
    makefile = (CHECKOUT / "Makefile").read_text()
    parts = makefile.partition("PART_TARGETS :=")[2].partition("\n\n")[0].split()
    is_drill = target.startswith("drill-") and target in PARTS_AND_GROUPS
    assert f"\n{target}:" in makefile or target in parts or is_drill
    for assignment in assignments:
        variable, value = assignment.split("=")
        assert f"$({variable})" in makefile or f"export {variable}" in makefile
        assert variable != "DRILL" or value in DRILLS or f"drill-{value}" in PARTS_AND_GROUPS


def test_the_page_of_drills_lists_every_drill_and_no_other():
    page = (CHECKOUT / "docs/contributing/drills.md").read_text()
    assert set(re.findall(r"^\| `([a-z-]+)` \|", page, re.MULTILINE)) == DRILLS


@pytest.mark.parametrize("arguments", arguments_in_manual("python"), ids=" ".join)
def test_every_python_module_exists_and_the_benchmark_has_its_options(arguments):
    _, module, *options = arguments
    assert importlib.util.find_spec(module)
    if module == "bench":
        _, unknown = bench_parser().parse_known_args(options)
        assert not unknown


@pytest.mark.parametrize("arguments", arguments_in_manual("pytest"), ids=" ".join)
def test_every_pytest_command_selects_tests(arguments):
    paths = [CHECKOUT / argument for argument in arguments if argument.startswith("tests/")]
    assert paths
    assert all(path.exists() for path in paths)
    if "-k" in arguments:
        keyword = arguments[arguments.index("-k") + 1]
        assert re.search(rf"def test_\w*{keyword}", paths[0].read_text())


API_CALLS = [one for one in arguments_in_manual("aws") if one[0] not in ("s3", "sso", "configure")]
"""The others are commands of the AWS CLI itself, and not operations of an API."""


@pytest.mark.parametrize("arguments", API_CALLS, ids=lambda arguments: " ".join(arguments[:2]))
def test_every_aws_command_agrees_with_the_api(arguments):
    service, command, *rest = arguments
    session = botocore.session.get_session()
    model = session.get_service_model({"s3api": "s3"}.get(service, service))
    operations = {xform_name(name, "-"): name for name in model.operation_names}
    if command == "wait":
        waiters = session.get_waiter_model(service)
        operations = {
            xform_name(name, "-"): waiters.get_waiter(name).operation
            for name in waiters.waiter_names
        }
        command, *rest = rest
    parameters = model.operation_model(operations[command]).input_shape.members
    known = {xform_name(name, "-") for name in parameters} | AWS_CLI_OPTIONS
    options = [argument for argument in rest if argument.startswith("--")]
    assert {re.sub("^--(no-)?", "", option) for option in options} <= known


@pytest.mark.parametrize("file", COMMANDS_IN_TEXTS)
def test_every_alert_names_a_command_and_a_run_book_that_exist(file):
    text = (CHECKOUT / file).read_text()
    named = set(re.findall(r"regrow ([a-z]+)\b(?: ([a-z-]+))?", text))
    used = {(name, book) for name, book in named if name in main.commands}
    assert used
    for name, book in used:
        if name == "runbook" and book != "docs":
            assert (CHECKOUT / "docs" / "runbooks" / f"{book}.md").exists(), book
