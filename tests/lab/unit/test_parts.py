"""`make test-all` runs every drill, and runs a part again after each change that matters to it."""

import ast
import json
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from importlib.util import resolve_name
from pathlib import Path

import pytest

from lab.drills import existing_kinds, kinds
from lab.versions import OFFERED
from tests.parts import CHECKOUT, TARGETS, files_of, key_of, parts_of

MAKEFILE = (CHECKOUT / "Makefile").read_text()
VERSIONS = ("1.34", "1.37")
ON_CLUSTERS = ("e2e", "rare_control_planes", "drill-renew")


@pytest.mark.parametrize(
    ("part", "page"),
    [
        ("unit", "docs/settings.md"),
        ("rare_faults", "docs/existing-cluster.md"),
        ("released", "docs/settings.md"),
        ("drill-recipes", "docs/workloads.md"),
        ("drill-own-no-survivor", "docs/runbooks/etcd.md"),
    ],
)
def test_a_part_depends_on_the_pages_that_its_tests_read(part, page):
    assert page in files_of(part)


@pytest.mark.parametrize("part", ["lint", "e2e", "upgrades"])
def test_a_changed_page_does_not_repeat_a_part_that_reads_no_pages(part):
    assert not [name for name in files_of(part) if name.endswith(".md")]


def test_the_unit_tests_depend_on_the_tests_that_this_module_reads():
    assert "tests/e2e/test_drills.py" in files_of("unit")


@pytest.mark.parametrize("part", ON_CLUSTERS)
def test_a_part_on_a_cluster_depends_on_the_command_but_not_on_fakes_or_pictures(part):
    changed = {"regrow/cli.py", "tests/model/world.py", "docs/pictures/drill.png"}
    assert changed.intersection(files_of(part)) == {"regrow/cli.py"}


@cache
def imported_by(file: str) -> set[str]:
    """Return the files of the checkout that this one imports, also inside its functions."""
    modules = set()
    for node in ast.walk(ast.parse((CHECKOUT / file).read_text())):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            package = ".".join(Path(file).parent.parts)
            module = resolve_name("." * node.level + (node.module or ""), package)
            modules |= {module, *(f"{module}.{alias.name}" for alias in node.names)}
    files = {one.replace(".", "/") + end for one in modules for end in (".py", "/__init__.py")}
    return {name for name in files if (CHECKOUT / name).is_file()}


@pytest.mark.parametrize("part", ON_CLUSTERS)
def test_a_part_on_a_cluster_imports_no_file_that_its_key_ignores(part):
    files = {name for name in files_of(part) if name.endswith(".py") and (CHECKOUT / name).exists()}
    # Some benchmarks import the fakes, so a benchmark counts only if something else imports it.
    reached = {name for name in files if not name.startswith(("bench/", "lab/bench/"))}
    while further := set().union(*map(imported_by, reached)) - reached:
        reached |= further
    assert reached - files == set()


@pytest.mark.parametrize(
    "variable", ["ETCD", "RELEASED", "PACKAGE", "REGROW_E2E_WORLD", "PYTEST_ADDOPTS"]
)
def test_a_pass_does_not_count_for_another_etcd_cluster_or_selection(variable):
    assert key_of("e2e", {variable: "other"}) != key_of("e2e", {})


@pytest.mark.parametrize("part", TARGETS)
def test_each_part_is_a_target_of_the_makefile(part):
    assert re.search(rf"^{part}:", MAKEFILE, re.MULTILINE)


@pytest.mark.parametrize("drill", [*kinds.KINDS, *existing_kinds.KINDS])
def test_every_drill_runs_in_a_part(drill):
    tests = "".join(file.read_text() for file in CHECKOUT.glob("tests/e2e*/test_*.py"))
    is_part = (f"drill-{drill}", "1.34") in parts_of(TARGETS, VERSIONS)
    assert is_part or f"drill {drill} " in MAKEFILE or f'"{drill}"' in tests


def test_of_the_drills_on_existing_clusters_only_one_runs_on_both_versions():
    parts = parts_of(["existing_clusters"], VERSIONS)
    assert ("drill-own-join", "1.34") in parts
    assert [name for name, version in parts if version == "1.37"] == ["drill-own-control-planes"]


def test_a_single_drill_runs_on_the_chosen_version():
    assert parts_of(["drill-renew"], ["1.37"]) == [("drill-renew", "1.37")]


def run_unit_in(project, recipe):
    """Return the exit code of `make test-all PARTS=unit`, and whether the part has run."""
    (project / "tests").mkdir(parents=True, exist_ok=True)
    shutil.copy(CHECKOUT / "tests/parts.py", project / "tests")
    (project / "Makefile").write_text(f"unit:\n\t{recipe}\n")
    subprocess.run(["git", "init", "--quiet"], cwd=project, check=True)
    variables = os.environ | {"PYTHONPATH": str(CHECKOUT), "REGROW_CACHE": f"{project}-cache"}
    variables["REGROW_STATE"] = f"{project}-state"
    command = [sys.executable, "tests/parts.py", "unit"]
    done = subprocess.run(command, cwd=project, env=variables, capture_output=True, text=True)
    return done.returncode, "part 1 of 1" in done.stdout


def test_a_pass_counts_on_another_machine_but_only_for_the_same_code(tmp_path):
    assert run_unit_in(tmp_path / "one", "true") == (0, True)
    other = shutil.copytree(tmp_path / "one", tmp_path / "other")
    assert run_unit_in(other, "true") == (0, False)
    assert run_unit_in(other, "false") == run_unit_in(other, "false") == (1, True)


def test_a_part_whose_files_change_while_it_runs_has_passed_on_neither_version(tmp_path):
    for _ in range(2):
        (tmp_path / "app.py").unlink(missing_ok=True)
        assert run_unit_in(tmp_path, "touch app.py") == (1, True)
    assert run_unit_in(tmp_path, "touch app.py") == (0, True)


@pytest.mark.parametrize(("end", "kept"), [("false", ["new"]), ("true", [])])
def test_a_failed_part_keeps_the_logs_of_its_own_worlds(tmp_path, end, kept):
    older = tmp_path / "one-state" / "worlds" / "older"
    (older / "log").mkdir(parents=True)
    (older / "log" / "aws.log").touch()
    (older / "world.json").touch()
    new = older.with_name("new")
    run_unit_in(tmp_path / "one", f"sleep 0.1; cp -r {older} {new}; {end}")
    logs = tmp_path.glob("one/build/logs/*/log/aws.log")
    assert [file.parents[1].name for file in logs] == kept


@pytest.mark.parametrize(
    ("second_test", "repeated"),
    [
        ("assert False", "1 failed, 1 skipped"),
        ("request.addfinalizer(lambda: 1 / 0)", "2 passed, 1 error"),
    ],
)
def test_a_passed_test_is_repeated_only_after_a_failed_teardown(tmp_path, second_test, repeated):
    tests = f"def test_first(): pass\ndef test_second(request): {second_test}\n"
    (tmp_path / "test_two.py").write_text(tests)
    command = [sys.executable, "-m", "pytest", "-p", "tests.e2e.passes"]
    variables = os.environ | {
        "PYTHONPATH": str(CHECKOUT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "REGROW_E2E_PASSED": str(tmp_path / "passed"),
    }
    for _ in range(2):
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert repeated in done.stdout


def test_no_module_imports_a_module_of_tests() -> None:
    """A pass of a drill does not depend on other tests, so it would miss their changes."""
    search = ["git", "grep", "-lE", r"^(from tests[a-z0-9_.]*(\.| import )|    )test_\w+(,| )"]
    found = subprocess.run(search, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert (found.stdout, found.stderr) == ("", "")


def test_the_workflow_gets_every_part_from_a_python_without_packages():
    command = [sys.executable, "-S", str(CHECKOUT / "tests/parts.py"), "--list"]
    listed = json.loads(subprocess.check_output(command, env={}))
    found = [(one["part"], one["kubernetes"]) for one in listed]
    assert found == parts_of(TARGETS, [one.minor for one in OFFERED])
    assert len(found) <= 256  # GitHub's limit for a matrix
